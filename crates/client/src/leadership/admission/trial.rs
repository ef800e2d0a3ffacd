//! Watches one partition under its new leader.
//!
//! A follower may stall for ten seconds or four fetch backoffs, whichever is longer, but never for
//! more than half of `replica.lag.time.max.ms`. If that leaves no time for two backoffs, the broker
//! is untested. That time counts from the election, and half of it must be observed.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_net::seconds;
use klamm_plan::admission::{Conditions, Judge, MAX_SILENCE, Observation, Sample};
use klamm_plan::{BrokerStatus, Obstacle, Partition, Refusals, View};
use tokio::time::{Instant, sleep};

use super::Policy;
use super::followers::compare_followers;
use super::past::was_steady;
use super::sample::{READ_TIMEOUT, Replica, follower_ends};
use super::untested::{NoTrial, Untested};
use super::{AdmissionStep, Traffic};
use crate::leadership::clock::ClusterClock;
use crate::leadership::{Pacing, observe};
use crate::{Admin, BrokerId, TopicPartition, TopicSelection};

/// The longest time for which a follower with the default backoff may fetch nothing.
const MAX_STALL: Duration = Duration::from_secs(10);

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

const MAX_LAG: &str = "replica.lag.time.max.ms";
/// Kafka's default of that setting.
const DEFAULT_MAX_LAG: Duration = Duration::from_secs(30);

/// Pauses a wait that began at `started`. Most trials end within one backoff of a follower, so the
/// first polls are quick.
pub(super) async fn pause(started: Instant) {
    sleep((started.elapsed() / 16).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
}

/// The result of a trial. The texts have the evidence.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TrialResult {
    Passed,
    /// Nothing speaks for or against the broker.
    Untested(Untested),
    Failed(AdmissionStep, String),
    /// These followers do not fetch, while others do. Either side may be at fault.
    PartlyStalled(BTreeSet<BrokerId>, String),
    /// The broker does not respond as the leader. The topic may have been deleted, or the address
    /// may lead to another broker.
    NotLeading(String),
    /// The trial was disturbed, for example by a follower's fault, and must be repeated later.
    Undecided(String),
}

impl TrialResult {
    /// Whether the result may speak against the broker.
    pub(super) fn is_evidence(&self) -> bool {
        matches!(
            self,
            Self::Failed(..) | Self::PartlyStalled(..) | Self::NotLeading(_)
        )
    }
}

/// The times that the brokers' settings allow a trial.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The longest time for which a follower may fetch nothing.
    pub(super) max_stall: Duration,
    /// How long the ISR of an idle partition must hold to prove that its followers fetch.
    isr_hold: Duration,
    /// How long a trial without a result lasts at least.
    min_duration: Duration,
}

impl Limits {
    /// Returns the limits of a trial with this `traffic` under `leader`, or why it cannot begin.
    pub(super) async fn read(
        leader: &Replica,
        view: &View,
        traffic: Traffic,
        idle_test: Option<Duration>,
    ) -> Result<Self, NoTrial> {
        let setting = leader.setting(MAX_LAG).await;
        let millis = match &setting {
            Ok(Some(value)) => value.parse::<u32>().ok(),
            Ok(None) | Err(_) => None,
        };
        let max_lag = millis.map_or(DEFAULT_MAX_LAG, |millis| {
            Duration::from_millis(millis.into())
        });

        // A healthy follower can back off twice after an election.
        let backoffs = 2 * Pacing::of(view).backoff;
        let max_stall = MAX_STALL.max(2 * backoffs).min(max_lag / 2);
        let has_time = max_stall > backoffs;

        // The default may time a trial, but must not waive one, or prove an idle partition's ISR.
        if let Err(cause) = setting
            && (!has_time || traffic == Traffic::Idle)
        {
            let detail = format!("did not report {MAX_LAG} before its trial: {cause}");
            return Err(NoTrial::Unread(detail));
        }
        if !has_time {
            return Err(Untested::LongBackoff.into());
        }

        // A leader looks for lagging followers twice in that time.
        let isr_hold = max_lag * 3 / 2 + READ_TIMEOUT;
        Ok(Self {
            max_stall,
            isr_hold,
            min_duration: idle_test.unwrap_or_default().min(isr_hold),
        })
    }
}

/// The test of a broker as the leader of one partition.
pub(crate) struct Trial {
    pub(crate) name: TopicPartition,
    /// The partition before its election.
    pub(super) before: Partition,
    leader: Replica,
    /// The in-sync followers that respond.
    followers: Vec<Replica>,
    /// The followers that [may lead](View::may_lead) in place of the broker.
    eligible: BTreeSet<BrokerId>,
    /// The replica order in the first sample.
    elected_order: Option<Vec<BrokerId>>,
    judge: Judge,
    /// How long the trial lasts without a result.
    duration: Duration,
    /// The cluster's time just before the election.
    prepared_at_ms: i64,
    /// The time of the first poll, which follows the election.
    started: Option<Instant>,
    /// How long after that the broker last responded as the leader.
    sampled_after: Duration,
}

impl Trial {
    /// Prepares a trial on a `view` from before the election, unless the partition was deleted.
    pub(super) fn new(
        admin: &Admin,
        view: &View,
        leader: Replica,
        name: TopicPartition,
        traffic: Traffic,
        limits: Limits,
    ) -> Option<Self> {
        let before = view.cluster.partition(&name.topic, name.partition.0)?;
        let mut in_sync: BTreeSet<_> = before.reported_isr.iter().copied().collect();
        in_sync.remove(&leader.id);

        let mut elected = before.clone();
        elected.leader = Some(leader.id);

        let mut followers = Vec::new();
        let mut firewalled = BTreeSet::new();
        let mut eligible = BTreeSet::new();
        for &id in &in_sync {
            if view.is_usable(id) {
                followers.extend(Replica::new(admin, view, id));
            }
            if view.status(id) == Some(BrokerStatus::Unreachable) {
                firewalled.insert(id);
            }

            // Neither a stalled link nor a timeout of this client may prevent a take-back.
            let is_eligible = match view.may_lead(&name.topic, &elected, id) {
                Ok(()) | Err(Obstacle::LinkStalled { .. }) => true,
                Err(Obstacle::BadAddress(_)) => view.brokers[&id].is_timing_out,
                Err(_) => false,
            };
            if is_eligible {
                eligible.insert(id);
            }
        }

        let conditions = Conditions {
            followers: in_sync,
            firewalled,
            is_isr_complete: before.isr.len() == before.replicas.len(),
            traffic,
            max_stall: limits.max_stall,
            isr_hold: limits.isr_hold,
        };
        let time_for_traffic = match traffic {
            Traffic::Idle => Duration::ZERO,
            Traffic::Written => limits.max_stall,
            Traffic::Steady => MAX_SILENCE,
        };
        Some(Self {
            before: before.clone(),
            leader,
            followers,
            eligible,
            elected_order: None,
            judge: Judge::new(conditions),
            duration: limits.min_duration.max(time_for_traffic),
            prepared_at_ms: ClusterClock::of(admin).now_ms(),
            started: None,
            sampled_after: Duration::ZERO,
            name,
        })
    }

    pub(crate) fn broker(&self) -> BrokerId {
        self.leader.id
    }

    pub(super) fn needs_election(&self) -> bool {
        self.before.leader != Some(self.leader.id)
    }

    /// Whether another tool has reordered the partition since its election.
    pub(super) fn is_reordered(&self, latest: &Partition) -> bool {
        self.elected_order
            .as_ref()
            .is_some_and(|order| *order != latest.replicas)
    }

    /// Whether this client can connect to follower `id`.
    pub(super) fn reaches(&self, id: BrokerId) -> bool {
        self.followers.iter().any(|follower| follower.id == id)
    }

    /// Whether the broker responds as the partition's leader.
    pub(crate) async fn is_elected(&self) -> bool {
        self.leader.high_watermark(&self.name).await.is_some()
    }

    pub(crate) async fn wait_until_elected(&self) {
        let started = Instant::now();
        while !self.is_elected().await {
            pause(started).await;
        }
    }

    /// Whether the broker has appended to the log as its leader.
    pub(super) fn has_appended(&self) -> bool {
        self.judge.has_grown()
    }

    /// Whether the partition has received no record, and no stall of a follower explains that.
    pub(super) fn is_silent(&self) -> bool {
        self.judge.has_sample() && !self.judge.has_grown() && !self.judge.is_stalled()
    }

    /// Continues a silent trial as that of a steady partition, if the records from before its
    /// election prove that it is one. Returns whether they do.
    pub(super) async fn extend_if_was_steady(&mut self) -> bool {
        if !was_steady(&self.leader, &self.name, self.prepared_at_ms).await {
            return false;
        }

        self.judge.conditions.traffic = Traffic::Steady;
        self.duration = self.duration.max(MAX_SILENCE);
        true
    }

    /// Samples the partition, and returns the result once there is one.
    pub(super) async fn poll(&mut self) -> Option<TrialResult> {
        let elapsed = self.started.get_or_insert_with(Instant::now).elapsed();
        let max_stall = self.judge.conditions.max_stall;
        let Some(sample) = self.sample().await else {
            let is_overdue = elapsed >= self.sampled_after + max_stall;
            return is_overdue.then(|| self.not_leading());
        };

        self.sampled_after = elapsed;
        self.elected_order
            .get_or_insert_with(|| sample.replicas.clone());
        let had_grown = self.judge.has_grown();
        if let Some(mut observation) = self.judge.observe(elapsed, sample) {
            if observation == Observation::Alone && self.may_be_shutdown(elapsed).await {
                observation = Observation::FollowerLeft;
            }
            return Some(self.interpret(observation));
        }

        // A late first record gets the time to be committed.
        if !had_grown && self.judge.has_grown() {
            self.duration = self.duration.max(elapsed + max_stall);
        }

        // A stall that has begun gets the time to become a failure.
        let mut duration = self.duration;
        if self.judge.is_stalled() {
            duration += 2 * max_stall;
        }
        (elapsed >= duration).then(|| self.without_result())
    }

    async fn sample(&self) -> Option<Sample> {
        // The first log end must be a leader's, or a record that the broker has fetched from the
        // previous one would count as accepted.
        if !self.judge.has_sample() && !self.is_elected().await {
            return None;
        }
        self.leader.sample(&self.name, &self.followers).await
    }

    /// Whether a controlled shutdown can explain why the leader is alone, `elapsed` after its election.
    /// Such a follower still responds, but has left the ISRs of all other leaders too.
    async fn may_be_shutdown(&self, elapsed: Duration) -> bool {
        let Ok(cluster) = observe(&self.leader.admin, &TopicSelection::All).await else {
            return true;
        };

        let followers = self.judge.running_followers();
        let has_follower = |brokers: &[BrokerId]| brokers.iter().any(|id| followers.contains(id));
        let mut has_other_leader = false;
        for (.., partition) in cluster.partitions() {
            if partition.isr.len() > 1 && has_follower(&partition.isr) {
                return false;
            }
            has_other_leader |= partition.leader != Some(self.leader.id)
                && partition.replicas.len() > 1
                && has_follower(&partition.replicas);
        }

        // A new leader needs longer than this to remove a follower itself.
        let is_too_early = self.needs_election() && elapsed < self.judge.conditions.max_stall;
        has_other_leader || is_too_early
    }

    /// Keeps a take-back from electing a follower that would delete records. That must be known
    /// before the election, because the previous leader may be unavailable when it matters.
    ///
    /// A stricter limit rules out no follower. It is better than an outage, and a roll may be raising it.
    pub(super) async fn exclude_deleting_followers(
        &mut self,
        admin: &Admin,
        view: &View,
        mut policy: Policy,
        mut refusals: Refusals,
    ) {
        let followers = self
            .eligible
            .iter()
            .filter(|&&id| self.before.leader != Some(id));
        let incoming = followers.map(|&id| (id, vec![self.name.clone()])).collect();

        policy.rules.overrides.brokers.clear();
        policy.limit_to(READ_TIMEOUT);
        for result in compare_followers(admin, view, &incoming, &policy, &mut refusals).await {
            let is_deleting = result.deletes_as_leader() || result.accepts_loss;
            if is_deleting && !result.unfit.is_empty() {
                self.eligible.remove(&result.broker);
            }
        }
    }

    /// Returns the followers that can take over now. The previous leader comes first, because it is
    /// known to work as one. A follower with stale metadata would not learn of its election.
    pub(super) async fn successors(&self) -> Vec<BrokerId> {
        let mut running = follower_ends(&self.followers, &self.name).await;
        if self.needs_election() {
            let previous = self.before.leader_epoch;
            running.retain(|_, end| end.leader_epoch.is_none() || end.leader_epoch > previous);
        }

        let firewalled = &self.judge.conditions.firewalled;
        let mut successors = self.before.replicas.clone();
        successors.retain(|id| running.contains_key(id) || firewalled.contains(id));
        successors.retain(|id| self.eligible.contains(id));
        successors.sort_by_key(|&id| self.before.leader != Some(id));
        successors
    }

    /// Whether `successor` commits the records that the `stalled` followers lacked, with these
    /// followers in the ISR.
    pub(super) async fn resumes_under(
        &self,
        successor: BrokerId,
        stalled: &BTreeSet<BrokerId>,
    ) -> bool {
        let Some(successor) = self
            .followers
            .iter()
            .find(|follower| follower.id == successor)
        else {
            return false;
        };

        let started = Instant::now();
        let mut first_log_end = None;
        while started.elapsed() < self.judge.conditions.max_stall {
            if let Some(sample) = successor.sample(&self.name, &[]).await {
                let goal = *first_log_end.get_or_insert(sample.log_end);
                if sample.high_watermark >= Some(goal) {
                    return sample.isr.is_superset(stalled);
                }
            }
            pause(started).await;
        }
        false
    }

    fn interpret(&self, observation: Observation) -> TrialResult {
        let id = self.broker();
        let name = &self.name;
        let waited = seconds(self.judge.conditions.max_stall);
        match observation {
            Observation::Working => TrialResult::Passed,
            Observation::FollowerLeft => {
                TrialResult::Undecided(format!("a follower left the ISR of {name}"))
            }
            Observation::Alone => self.no_follower(format!("they have left the ISR of {name}")),
            Observation::Silent => {
                let evidence = format!(
                    "producers do not write to broker {id}: {name} was written steadily until its \
                     election, and has received no record for {}",
                    seconds(MAX_SILENCE)
                );
                TrialResult::Failed(AdmissionStep::Producers, evidence)
            }
            Observation::Stalled(stalled) if stalled == self.judge.running_followers() => {
                self.no_follower(format!("{name} has committed no record for {waited}"))
            }
            Observation::Stalled(stalled) => {
                let follower = stalled.first().expect("a follower has stalled");
                let evidence =
                    format!("broker {follower} did not fetch {name} from broker {id} for {waited}");
                TrialResult::PartlyStalled(stalled, evidence)
            }
        }
    }

    fn no_follower(&self, mut evidence: String) -> TrialResult {
        let followers = &self.judge.conditions.followers;
        if followers.len() == 1
            && let Some(follower) = followers.first()
        {
            evidence += &format!("; its only follower, broker {follower}, may be at fault");
        }
        let evidence = format!(
            "no follower fetches from broker {}: {evidence}",
            self.broker()
        );
        TrialResult::Failed(AdmissionStep::Replication, evidence)
    }

    fn not_leading(&self) -> TrialResult {
        let Replica { id, address, admin } = &self.leader;
        let name = &self.name;
        admin.client.pool().disconnect(address);
        TrialResult::NotLeading(format!(
            "broker {id} does not respond at {address} as the leader of {name}"
        ))
    }

    fn without_result(&self) -> TrialResult {
        if self.judge.lacks_follower() {
            let name = &self.name;
            return TrialResult::Undecided(format!(
                "{name} commits no record, and one of its followers is faulty"
            ));
        }

        let was_written = self.judge.conditions.traffic != Traffic::Idle;
        TrialResult::Untested(if was_written && self.is_silent() {
            Untested::NoRecord
        } else {
            Untested::NoCommit
        })
    }
}
