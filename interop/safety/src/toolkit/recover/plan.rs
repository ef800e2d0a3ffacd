//! The histories of a seed. They share a sequence of broker outages, and differ in their replica
//! lists, writes and kinds of log.

use std::collections::BTreeSet;
use std::fmt;

use fastrand::Rng;
use klamm_client::{NewTopic, TopicPartition};
use klamm_harness::new_topic;

use crate::toolkit::BROKERS;
use crate::toolkit::cluster::VISIBLE_PREFIX;

#[derive(Debug)]
pub(super) struct Plan {
    /// Whether the tool connects as the user with limited ACLs.
    pub(super) is_secured: bool,
    /// Whether all replicas fail in some phases, so that later ones begin with unclean elections.
    pub(super) has_unclean_elections: bool,
    /// The running brokers in each phase. The last phase has only [`Self::lost`].
    pub(super) phases: Vec<BTreeSet<u32>>,
    /// The last leader of all partitions, which never returns.
    pub(super) lost: u32,
    /// The brokers that return by a restart. The others were only frozen.
    pub(super) restarted: Vec<u32>,
    pub(super) bootstrap: u32,
    pub(super) histories: Vec<History>,
}

#[derive(Debug)]
pub(super) struct History {
    pub(super) kind: LogKind,
    /// The partition index in the topics of its kind.
    index: usize,
    pub(super) replicas: Vec<u32>,
    /// The writes of each phase.
    pub(super) writes: Vec<Writes>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Writes {
    /// The number of records written with `acks=all`.
    pub(super) replicated: u32,
    /// The number of records that the leader appends just before it fails, if it does.
    pub(super) unreplicated: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogKind {
    Plain,
    Compacted,
    Transactional,
    /// Writes begin late or never, so that some or all replicas have no records.
    Empty,
    /// The first phase's records are deleted, so that empty logs end at an offset above 0.
    Deleted,
}

impl Plan {
    pub(super) fn new(seed: u64, cases: u64, supports_acls: bool) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let has_unclean_elections = seed % 4 < 2;
        let (phases, lost) = phases(has_unclean_elections, rng);
        let survivors = Vec::from_iter(BROKERS.into_iter().filter(|id| *id != lost));
        // The partitions of a new topic must have the same number of replicas.
        let surviving_replicas = LogKind::ALL.map(|_| rng.usize(2..=3));
        let history = |number: usize| {
            let kind = LogKind::ALL[number % LogKind::ALL.len()];
            let mut replicas = survivors.clone();
            rng.shuffle(&mut replicas);
            replicas.truncate(surviving_replicas[kind as usize]);
            replicas.insert(rng.usize(..=replicas.len()), lost);
            // Logs diverge only if a leader fails before one of its followers.
            if rng.u8(..3) != 0 {
                replicas.sort_by_key(|id| phases.iter().rposition(|it| it.contains(id)));
                rng.shuffle(&mut replicas[1..]);
            }
            History {
                kind,
                index: number / LogKind::ALL.len(),
                replicas,
                writes: writes(kind, phases.len(), rng),
            }
        };
        Self {
            histories: (0..cases as usize).map(history).collect(),
            is_secured: supports_acls && seed % 2 == 1,
            restarted: survivors.iter().copied().filter(|_| rng.bool()).collect(),
            bootstrap: survivors[rng.usize(..survivors.len())],
            has_unclean_elections,
            phases,
            lost,
        }
    }

    /// Returns the kinds of log that have a history.
    pub(super) fn kinds(&self) -> impl Iterator<Item = LogKind> {
        LogKind::ALL.into_iter().take(self.histories.len())
    }

    pub(super) fn topics(&self) -> Vec<NewTopic> {
        let topics = self.kinds().flat_map(|kind| {
            let histories = self.histories.iter().filter(|it| it.kind == kind);
            let assignment = Vec::from_iter(histories.map(|it| it.replicas.clone()));
            kind.topics()
                .map(|it| new_topic(&it, &assignment, kind.configs()))
        });
        topics.collect()
    }
}

/// In each phase one broker fails, or all do and others return, which takes unclean elections.
fn phases(has_unclean_elections: bool, rng: &mut Rng) -> (Vec<BTreeSet<u32>>, u32) {
    let mut running = Vec::from(BROKERS);
    let mut phases = vec![BTreeSet::from(BROKERS)];
    let mut swaps = if has_unclean_elections {
        rng.u8(1..=2)
    } else {
        0
    };
    while swaps > 0 || running.len() > 1 {
        let may_swap = swaps > 0 && running.len() < BROKERS.len();
        if may_swap && (running.len() == 1 || rng.bool()) {
            swaps -= 1;
            let mut others = Vec::from_iter(BROKERS.into_iter().filter(|id| !running.contains(id)));
            rng.shuffle(&mut others);
            others.truncate(2);
            running = others;
        } else {
            running.swap_remove(rng.usize(..running.len()));
        }
        phases.push(running.iter().copied().collect());
    }
    (phases, running[0])
}

fn writes(kind: LogKind, phases: usize, rng: &mut Rng) -> Vec<Writes> {
    let first = match kind {
        LogKind::Empty => rng.usize(1..=phases),
        _ => 0,
    };
    let writes = |phase| match phase {
        _ if phase < first => Writes::default(),
        // An epoch without records.
        1.. if rng.u8(..4) == 0 => Writes::default(),
        _ => Writes {
            replicated: rng.u32(1..100),
            unreplicated: rng.u32(..350).saturating_sub(50),
        },
    };
    (0..phases).map(writes).collect()
}

impl History {
    /// Returns the partition for `klamm recover`, and its twin for a plain unclean election.
    pub(super) fn partitions(&self) -> [TopicPartition; 2] {
        let topics = self.kind.topics();
        topics.map(|topic| TopicPartition::new(topic.as_str(), self.index as i32))
    }
}

impl LogKind {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Compacted,
        Self::Transactional,
        Self::Empty,
        Self::Deleted,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Compacted => "compacted",
            Self::Transactional => "transactional",
            Self::Empty => "empty",
            Self::Deleted => "deleted",
        }
    }

    /// Returns the topic for `klamm recover`, and that of the twins.
    pub(super) fn topics(self) -> [String; 2] {
        ["", "-twin"].map(|suffix| format!("{VISIBLE_PREFIX}{}{suffix}", self.name()))
    }

    fn configs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Compacted => &[
                ("cleanup.policy", "compact"),
                ("segment.ms", "100"),
                ("min.cleanable.dirty.ratio", "0.01"),
            ],
            _ => &[],
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "phases: {:?}, restarted: {:?}",
            self.phases, self.restarted
        )?;
        write!(
            f,
            ", bootstrap: {}, secured: {}",
            self.bootstrap, self.is_secured
        )?;
        self.histories
            .iter()
            .try_for_each(|it| write!(f, "\n{it:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_phase_runs_one_broker_that_is_in_every_replica_list() {
        for seed in 0..1_000 {
            let plan = Plan::new(seed, 5, true);
            assert_eq!(plan.phases.last(), Some(&[plan.lost].into()));
            assert!(plan.phases.iter().all(|running| !running.is_empty()));
            assert!(
                plan.histories
                    .iter()
                    .all(|it| it.replicas.contains(&plan.lost))
            );
        }
    }
}
