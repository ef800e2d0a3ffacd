//! The plan of a seed: rounds of outages, with changes to the logs in between.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::TopicPartition;

use crate::plan::{BROKERS, CONTROLLERS};

/// `retention.ms` of [`Topic::Expiring`].
pub(super) const RETENTION: Duration = Duration::from_secs(3);
const ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Retained,
    Expiring,
}

/// A partition. Each broker is the preferred leader of one partition of each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) topic: Topic,
    pub(super) index: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Duration),
    /// SIGKILL.
    Kill(u32),
    /// Controlled shutdown.
    Stop(u32),
    Start(u32),
    /// SIGSTOP.
    Pause(u32),
    /// SIGCONT.
    Resume(u32),
    StallDisk(u32),
    ResumeDisk(u32),
    /// Deletes the records below a percentage of each partition's end offset.
    DeleteRecords {
        topic: Topic,
        percent: i64,
    },
    Recreate(Topic),
    /// Elects the only running broker for every offline partition.
    ElectUnclean,
    /// Checks the log of every replica.
    Verify,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Plan {
    seed: u64,
    /// The properties of all nodes.
    pub(super) properties: Vec<(&'static str, u64)>,
    pub(super) steps: Vec<Step>,
}

impl Topic {
    pub(super) const ALL: [Self; 2] = [Self::Retained, Self::Expiring];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Retained => "retained",
            Self::Expiring => "expiring",
        }
    }

    pub(super) fn partitions(self) -> impl Iterator<Item = Partition> {
        (0..BROKERS.len()).map(move |index| Partition { topic: self, index })
    }
}

impl Partition {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Topic::ALL.into_iter().flat_map(Topic::partitions)
    }

    pub(super) fn id(self) -> TopicPartition {
        TopicPartition::new(self.topic.name(), self.index as i32)
    }
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let mut draw = Generator {
            rng: Rng::with_seed(seed),
            steps: Vec::new(),
        };
        (0..ROUNDS).for_each(|_| draw.round());
        Self {
            seed,
            properties: properties(&mut draw.rng),
            steps: draw.steps,
        }
    }
}

fn properties(rng: &mut Rng) -> Vec<(&'static str, u64)> {
    let session = rng.u64(2_000..4_000);
    // Kafka's default interval of a minute leaves a checkpoint stale for the whole run.
    let mut interval = || {
        if rng.bool() {
            60_000
        } else {
            rng.u64(50..3_000)
        }
    };
    vec![
        ("log.flush.start.offset.checkpoint.interval.ms", interval()),
        ("log.flush.offset.checkpoint.interval.ms", interval()),
        ("replica.high.watermark.checkpoint.interval.ms", interval()),
        ("broker.session.timeout.ms", session),
        ("broker.heartbeat.interval.ms", session / 8),
        ("replica.lag.time.max.ms", rng.u64(1_000..3_000)),
        ("log.roll.ms", rng.u64(200..2_000)),
        ("log.retention.check.interval.ms", 100),
        ("min.insync.replicas", 2),
    ]
}

struct Generator {
    rng: Rng,
    steps: Vec<Step>,
}

impl Generator {
    /// Takes brokers down one after another, restarts them in any order, and verifies the logs.
    fn round(&mut self) {
        let mut brokers = BROKERS.to_vec();
        self.rng.shuffle(&mut brokers);
        brokers.truncate(self.rng.usize(1..=5));
        let is_full_outage = brokers.len() == BROKERS.len();
        if self.rng.u8(..4) == 0 {
            let controller = CONTROLLERS[self.rng.usize(..CONTROLLERS.len())];
            self.steps.push(Step::StallDisk(controller));
            self.wait(3_000);
            self.steps.push(Step::ResumeDisk(controller));
        }
        for &broker in &brokers {
            self.change_logs();
            self.take_down(broker);
        }
        // The broker that went down first has the shortest logs.
        let is_unclean = is_full_outage && self.rng.bool();
        let keeps_first = is_unclean && self.rng.u8(..3) > 0;
        self.rng.shuffle(&mut brokers[usize::from(keeps_first)..]);
        for (position, &broker) in brokers.iter().enumerate() {
            self.steps.push(Step::Start(broker));
            if is_unclean && position == 0 {
                self.steps.push(Step::ElectUnclean);
            }
            self.wait(300);
        }
        self.steps.push(Step::Verify);
    }

    fn change_logs(&mut self) {
        self.wait(600);
        for topic in Topic::ALL {
            match self.rng.u8(..8) {
                0..=2 => {
                    let percent = self.rng.i64(50..=150).min(100);
                    self.steps.push(Step::DeleteRecords { topic, percent });
                }
                3 => self.steps.push(Step::Recreate(topic)),
                _ => continue,
            }
            self.wait(600);
        }
    }

    /// A broker that hangs before it goes down leaves unacknowledged batches on the leaders.
    fn take_down(&mut self, broker: u32) {
        let (hang, resume) = match self.rng.u8(..4) {
            0 => return self.steps.push(Step::Kill(broker)),
            1 => return self.steps.push(Step::Stop(broker)),
            2 => (Step::Pause(broker), Step::Resume(broker)),
            _ => (Step::StallDisk(broker), Step::ResumeDisk(broker)),
        };
        self.steps.push(hang);
        let longest = if self.rng.u8(..4) == 0 { 5_000 } else { 500 };
        self.wait(longest);
        if self.rng.u8(..4) == 0 {
            self.steps.push(resume);
            self.wait(600);
            self.steps.push(Step::Stop(broker));
        } else {
            self.steps.extend([Step::Kill(broker), resume]);
        }
    }

    fn wait(&mut self, longest_ms: u64) {
        let duration = Duration::from_millis(self.rng.u64(50..longest_ms));
        self.steps.push(Step::Wait(duration));
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id().fmt(f)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        for (key, value) in &self.properties {
            writeln!(f, "  {key}={value}")?;
        }
        for step in &self.steps {
            writeln!(f, "  {step:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_step_has_the_brokers_that_it_needs() {
        for seed in 0..1_000 {
            let plan = Plan::new(seed);
            assert_eq!(plan, Plan::new(seed));
            assert_eq!(plan.steps.last(), Some(&Step::Verify));
            let mut running = BTreeSet::from(BROKERS);
            let mut hung = BTreeSet::new();
            for step in &plan.steps {
                let is_possible = match *step {
                    Step::Wait(_) => true,
                    Step::Kill(broker) | Step::Stop(broker) => running.remove(&broker),
                    Step::Start(broker) => hung.is_empty() && running.insert(broker),
                    Step::Pause(node) | Step::StallDisk(node) => hung.insert(node),
                    Step::Resume(node) | Step::ResumeDisk(node) => hung.remove(&node),
                    // A hung broker could apply these after their completion was recorded.
                    Step::DeleteRecords { .. } | Step::Recreate(_) => {
                        hung.is_empty() && !running.is_empty()
                    }
                    Step::ElectUnclean => running.len() == 1,
                    Step::Verify => hung.is_empty() && running.len() == BROKERS.len(),
                };
                assert!(
                    is_possible,
                    "{step:?} is invalid for the brokers' state in {plan}"
                );
            }
        }
    }
}
