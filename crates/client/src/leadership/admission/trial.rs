//! Watches the first partition of a new leader, and has it taken back if it does not work.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_net::seconds;
use klamm_plan::{BrokerStatus, Partition, View};
use tokio::time::{Instant, sleep};

use super::judge::{Conditions, Judge, MAX_SILENCE, Observation};
use super::sample::{READ_TIMEOUT, Replica};
use super::{POLL_INTERVAL, Traffic};
use crate::leadership::Pacing;
use crate::leadership::read::view::read_setting;
use crate::{Admin, BrokerId, TopicPartition};

/// The longest time for which a follower with the default backoff may fetch nothing.
const MAX_STALL: Duration = Duration::from_secs(10);
/// Kafka's default of `replica.lag.time.max.ms`.
const DEFAULT_MAX_LAG: Duration = Duration::from_secs(30);

/// The command that runs a trial.
pub(crate) trait Supervisor {
    /// Makes `successor` the leader of the trial's partition. Returns whether that has worked.
    async fn take_back(&mut self, trial: &Trial, successor: BrokerId) -> bool;

    /// Reports that the trial has no result yet.
    fn report_wait(&mut self, trial: &Trial);
}

/// The result of a trial. The texts have the evidence.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    /// Nothing speaks for or against the broker.
    Untested(&'static str),
    /// Followers that work cannot fetch from the broker.
    NotReplicating(String),
    /// A steady partition has received no record from the producers.
    NotWritten(String),
    /// The trial was disturbed by a follower's fault, and must be repeated later.
    FollowerFailed(String),
    /// The broker does not respond as the leader. The topic may have been deleted, or the address
    /// may lead to another broker.
    NotLeading(String),
}

/// The test of a broker as the leader of one partition.
pub(crate) struct Trial {
    pub(crate) name: TopicPartition,
    /// The partition before its election.
    pub(crate) before: Partition,
    leader: Replica,
    /// The in-sync followers that respond.
    followers: Vec<Replica>,
    conditions: Conditions,
}

impl Trial {
    /// Prepares a trial of broker `id` on a `view` from before the election, or returns why it
    /// could have no result.
    pub(crate) async fn new(
        admin: &Admin,
        view: &View,
        id: BrokerId,
        name: TopicPartition,
        traffic: Traffic,
    ) -> Result<Self, &'static str> {
        let leader = Replica::new(admin, view, id).ok_or("klamm cannot connect to it")?;
        let before = (view.cluster.partition(&name.topic, name.partition.0))
            .ok_or("the topic of its first partition was deleted")?;
        let max_lag = read_setting(leader.admin.clone(), id, "replica.lag.time.max.ms").await;
        let max_lag = (max_lag.and_then(|it| it.parse::<u32>().ok()))
            .map_or(DEFAULT_MAX_LAG, |it| Duration::from_millis(it.into()));
        // A healthy follower can back off twice after an election.
        let backoffs = 2 * Pacing::of(view).backoff;
        let max_stall = MAX_STALL.max(2 * backoffs).min(max_lag / 2);
        if max_stall <= backoffs {
            return Err("replica.fetch.backoff.ms is too close to replica.lag.time.max.ms");
        }
        let followers = before.reported_isr.iter().copied().filter(|&it| it != id);
        let is_firewalled = |&id: &BrokerId| view.status(id) == Some(BrokerStatus::Unreachable);
        let conditions = Conditions {
            followers: followers.clone().collect(),
            firewalled: followers.clone().filter(is_firewalled).collect(),
            is_isr_complete: before.isr.len() == before.replicas.len(),
            traffic,
            max_stall,
            // A leader looks for lagging followers twice in that time.
            isr_hold: max_lag * 3 / 2 + READ_TIMEOUT,
        };
        let usable = followers.filter(|&it| view.is_usable(it));
        Ok(Self {
            name,
            before: before.clone(),
            leader,
            followers: Vec::from_iter(usable.filter_map(|it| Replica::new(admin, view, it))),
            conditions,
        })
    }

    pub(crate) fn broker(&self) -> BrokerId {
        self.leader.id
    }

    /// Whether this client can connect to follower `id`.
    pub(crate) fn reaches(&self, id: BrokerId) -> bool {
        self.followers.iter().any(|it| it.id == id)
    }

    /// How long the ISR of an idle partition must hold to prove that its followers fetch.
    pub(crate) fn isr_hold(&self) -> Duration {
        self.conditions.isr_hold
    }

    /// Returns once the broker responds as the partition's leader.
    pub(crate) async fn wait_until_elected(&self) {
        while self.leader.high_watermark(&self.name).await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Watches the partition, which the caller has just elected. Without a result, the trial lasts
    /// as long as its traffic requires, and at least `min_duration`.
    pub(crate) async fn run(
        &self,
        min_duration: Duration,
        supervisor: &mut impl Supervisor,
    ) -> Verdict {
        let Conditions {
            traffic, max_stall, ..
        } = self.conditions;
        let duration = min_duration.max(match traffic {
            Traffic::Idle => Duration::ZERO,
            Traffic::Written => max_stall,
            Traffic::Steady => MAX_SILENCE,
        });
        let (started, mut judge) = (Instant::now(), Judge::new(&self.conditions));
        let mut sampled_at = None;
        loop {
            let elapsed = started.elapsed();
            if let Some(sample) = self.leader.sample(&self.name, &self.followers).await {
                sampled_at = Some(elapsed);
                if let Some(observation) = judge.observe(elapsed, sample) {
                    let running = judge.running_followers();
                    return self.conclude(observation, running, supervisor).await;
                }
                // A stall that has begun gets the time to become a failure.
                let extension = if judge.is_stalled() { 2 } else { 0 } * max_stall;
                if elapsed >= duration + extension {
                    return self.without_result(&judge);
                }
            } else if elapsed >= sampled_at.unwrap_or_default() + max_stall {
                let Replica { id, address, admin } = &self.leader;
                admin.client.pool().disconnect(address);
                return Verdict::NotLeading(format!(
                    "broker {id} does not respond at {address} as the leader of {}",
                    self.name
                ));
            }
            supervisor.report_wait(self);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes the partition back after a trial without a result, to a member of `isr` that responds.
    pub(crate) async fn withdraw(&self, isr: &[BrokerId], supervisor: &mut impl Supervisor) {
        let mut running = self.conditions.firewalled.clone();
        for follower in &self.followers {
            running.extend(follower.log_end(&self.name).await.map(|_| follower.id));
        }
        running.retain(|id| isr.contains(id));
        self.take_back(&running, supervisor).await;
    }

    async fn conclude(
        &self,
        observation: Observation,
        running: BTreeSet<BrokerId>,
        supervisor: &mut impl Supervisor,
    ) -> Verdict {
        let (id, name) = (self.broker(), &self.name);
        let waited = seconds(self.conditions.max_stall);
        match observation {
            Observation::Working => Verdict::Passed,
            Observation::FollowerLeft => {
                Verdict::FollowerFailed(format!("a follower left the ISR of {name}"))
            }
            Observation::Alone => {
                // This is too late, but lets the supervisor report that.
                self.take_back(&running, supervisor).await;
                self.no_follower(format!("they have left the ISR of {name}"))
            }
            Observation::Silent => {
                self.take_back(&running, supervisor).await;
                Verdict::NotWritten(format!(
                    "producers do not write to broker {id}: {name} was written steadily until its \
                     election, and has received no record for {}",
                    seconds(MAX_SILENCE)
                ))
            }
            Observation::Stalled(stalled) if stalled == running => {
                self.take_back(&running, supervisor).await;
                self.no_follower(format!("{name} has committed no record for {waited}"))
            }
            Observation::Stalled(stalled) => {
                let follower = stalled.first().expect("a follower has stalled");
                let stall =
                    format!("broker {follower} did not fetch {name} from broker {id} for {waited}");
                match self.take_back(&(&running - &stalled), supervisor).await {
                    Some(successor) if self.resume_under(successor, &stalled).await => {
                        Verdict::NotReplicating(format!(
                            "{stall}, and resumed when broker {successor} took over"
                        ))
                    }
                    Some(successor) => {
                        Verdict::FollowerFailed(format!("{stall}, nor from broker {successor}"))
                    }
                    None => Verdict::FollowerFailed(format!("{stall}; either may be at fault")),
                }
            }
        }
    }

    fn no_follower(&self, mut evidence: String) -> Verdict {
        if let [follower] = Vec::from_iter(&self.conditions.followers)[..] {
            evidence += &format!("; its only follower, broker {follower}, may be at fault");
        }
        let id = self.broker();
        Verdict::NotReplicating(format!("no follower fetches from broker {id}: {evidence}"))
    }

    fn without_result(&self, judge: &Judge<'_>) -> Verdict {
        if judge.lacks_follower() {
            let name = &self.name;
            return Verdict::FollowerFailed(format!(
                "{name} commits no record, and one of its followers is faulty"
            ));
        }
        Verdict::Untested(match self.conditions.traffic {
            Traffic::Idle => "no record was committed to its first partition",
            Traffic::Written | Traffic::Steady => {
                "its first partition was being written, but has committed no record since; check \
                 that producers can write to the broker"
            }
        })
    }

    /// Moves the partition to one of `candidates`, and returns that broker. The previous leader is
    /// preferred, because it is known to work as one.
    async fn take_back(
        &self,
        candidates: &BTreeSet<BrokerId>,
        supervisor: &mut impl Supervisor,
    ) -> Option<BrokerId> {
        let mut order = self.before.leader.iter().chain(&self.before.replicas);
        let successor = *order.find(|id| candidates.contains(id))?;
        let has_moved = supervisor.take_back(self, successor).await;
        has_moved.then_some(successor)
    }

    /// Whether `successor` commits the records that the `stalled` followers lacked, with these
    /// followers in the ISR.
    async fn resume_under(&self, successor: BrokerId, stalled: &BTreeSet<BrokerId>) -> bool {
        let Some(successor) = self.followers.iter().find(|it| it.id == successor) else {
            return false;
        };
        let (started, mut goal) = (Instant::now(), None);
        while started.elapsed() < self.conditions.max_stall {
            if let Some(sample) = successor.sample(&self.name, &[]).await
                && sample.high_watermark >= Some(*goal.get_or_insert(sample.log_end))
            {
                return sample.isr.is_superset(stalled);
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}
