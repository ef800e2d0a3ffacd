//! Requests an unclean election only with proof that it keeps the records that a recovery would. The
//! controller elects the first live replica, whatever its log holds, and that cannot be undone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    Obstacle, Partition, PartitionId, RecoveryPlan, RecoveryReplica, ReplicaState, Subject,
    UncleanObstacle, Unverified, View,
};
use klamm_protocol::SmallString;

use super::Election;
use crate::leadership::moves::find;
use crate::leadership::read::view::{
    Brokers, find_starting, forwarder, list_brokers, read_permitted_min_isrs, retry_find_starting,
};
use crate::leadership::recovery::{read_elr, wait_for_min_isrs};
use crate::leadership::session;
use crate::leadership::{
    LeadershipError, Outcome, ViewOptions, boxed, compare_replicas, observe_merged, read_view,
    topic_partition,
};
use crate::{
    Admin, BrokerId, ClientError, ErrorCode, PartitionError, TopicPartition, TopicSelection,
};

/// The limit for each broker. The partitions are offline, so a hung broker must not hold up those
/// of the other brokers for long.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of [`Election::compare_replicas`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaComparison {
    /// The outcome of each partition whose election is not requested.
    pub withheld: BTreeMap<TopicPartition, Outcome>,
    /// What is unknown about the others.
    pub unverified: Vec<Unverified>,
}

impl Election<'_> {
    /// Finds those of `partitions` for which an unclean election is not
    /// [proven](RecoveryPlan::prove_present_order) to choose the best log. A `forced` winner may
    /// ignore the other logs, and a `forced` old leader counts as stopped. Any `forced` broker
    /// accepts a partition whose replicas are unknown. This changes nothing.
    pub async fn compare_replicas(
        &self,
        partitions: &[TopicPartition],
        forced: &BTreeSet<BrokerId>,
    ) -> Result<ReplicaComparison, LeadershipError> {
        let mut comparison = ReplicaComparison::default();
        if partitions.is_empty() {
            return Ok(comparison);
        }

        let mut view = self.read_brokers().await?;
        let mut offline = Vec::new();
        let mut absent = Vec::new();
        for name in partitions {
            match find(&view.cluster, name) {
                Some(partition) if partition.is_offline() => {
                    offline.push((name.topic.clone(), name.partition.0));
                }
                // Its leader could be fenced before a request, which would then compare nothing.
                Some(partition) => {
                    let outcome = outcome_with_leader(&view, partition);
                    comparison.withheld.insert(name.clone(), outcome);
                }
                None => absent.push(name),
            }
        }

        for name in find_undescribed(self.admin, absent).await? {
            comparison.add_unknown(name, forced);
        }
        if !offline.is_empty() {
            boxed(comparison.add_offline(self.admin, &mut view, &offline, forced)).await?;
        }
        Ok(comparison)
    }

    /// Removes the `partitions` that lack the proof, and records why. A strict run fails at the
    /// missing evidence that otherwise only causes a warning.
    pub(super) async fn retain_proven(
        &mut self,
        partitions: &mut Vec<TopicPartition>,
    ) -> Result<(), LeadershipError> {
        let mut comparison = ReplicaComparison::default();
        if self.compares_replicas && !partitions.is_empty() {
            // The request is sent once, so its broker must reach the controller. This can take
            // seconds, and therefore precedes the proof.
            let listed = View::new(list_brokers(&forwarder(self.admin)).await?);
            boxed(Brokers::responding(self.admin, &listed).find_forwarders()).await;

            comparison = self.compare_replicas(partitions, &self.forced).await?;
        } else if self.forced.is_empty() {
            for name in partitions.iter() {
                comparison.skip(name, UncleanObstacle::UnknownReplicas);
            }
        }

        if let Some(item) = comparison.unverified.first().filter(|_| self.is_strict) {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        partitions.retain(|name| !comparison.withheld.contains_key(name));
        self.outcomes.extend(comparison.withheld);
        for item in comparison.unverified {
            if !self.unverified.contains(&item) {
                self.unverified.push(item);
            }
        }
        Ok(())
    }

    /// Fails unless each partition has a working leader, and reaches its min ISR, if it was elected
    /// or needed no election: an earlier run may have elected it. With `counts_all`, a dead leader of
    /// any partition fails too: once it is fenced, its partitions may need an election.
    pub(super) async fn verify_unclean(&mut self, counts_all: bool) -> Result<(), LeadershipError> {
        let elected: BTreeSet<PartitionId> = self
            .outcomes
            .iter()
            .filter(|(_, outcome)| matches!(outcome, Outcome::Changed | Outcome::NotNeeded))
            .map(|(name, _)| (name.topic.clone(), name.partition.0))
            .collect();
        if elected.is_empty() && !counts_all {
            return Ok(());
        }

        let min_isrs = self.await_elected(&elected).await?;
        let view = self.read_brokers().await?;
        for (topic, _, partition) in view.cluster.partitions() {
            let id = (topic.clone(), partition.index);
            let is_counted = elected.contains(&id) || (counts_all && !partition.is_offline());
            if is_counted && !view.has_working_leader(partition) {
                return Err(LeadershipError::NoWorkingLeader(topic_partition(&id)));
            }
        }

        for (id, &min_isr) in &min_isrs {
            if let Some(partition) = view.cluster.partition(&id.0, id.1)
                && partition.isr.len() < min_isr
            {
                return Err(LeadershipError::BelowMinIsr {
                    partition: topic_partition(id),
                    in_sync: partition.isr.len(),
                    min_isr,
                });
            }
        }
        Ok(())
    }

    /// Waits for the leaders and the followers of the `elected` partitions, and returns their min
    /// ISRs. One whose read is denied or unsupported is 0, and causes a warning.
    async fn await_elected(
        &mut self,
        elected: &BTreeSet<PartitionId>,
    ) -> Result<BTreeMap<PartitionId, usize>, LeadershipError> {
        if elected.is_empty() {
            return Ok(BTreeMap::new());
        }

        let topics = TopicSelection::named(topics_of(elected));
        let (mut cluster, _) = observe_merged(self.admin, &topics).await?;

        // A partition that had its leader and has a full ISR needs no wait.
        let mut open = BTreeSet::new();
        for (name, _, partition) in cluster.partitions() {
            let id = (name.clone(), partition.index);
            let is_short = partition.isr.len() < partition.replicas.len();
            if elected.contains(&id) && (is_short || self.is_elected(&topic_partition(&id))) {
                open.insert(id);
            }
        }
        if open.is_empty() {
            return Ok(BTreeMap::new());
        }

        let names = topics_of(&open);
        cluster.topics.retain(|name, _| names.contains(name));
        let (unread, reason) = match read_permitted_min_isrs(self.admin, &mut cluster).await {
            Ok(mut denials) => (
                denials.keys().cloned().collect(),
                denials.pop_first().map(|(_, error)| error),
            ),
            Err(error @ LeadershipError::Client(ClientError::Unsupported { .. })) => {
                (names, Some(error))
            }
            Err(error) => return Err(error),
        };
        if let Some(reason) = reason {
            let subject = "that the elected partitions reach their min ISR";
            self.unverified.push(Unverified::new(None, subject, reason));
        }

        let mut min_isrs = BTreeMap::new();
        for (name, topic, partition) in cluster.partitions() {
            let id = (name.clone(), partition.index);
            if open.contains(&id) {
                let is_read = !unread.contains(name);
                let min_isr = is_read.then(|| cluster.min_isr(topic, partition, partition.leader));
                min_isrs.insert(id, min_isr.unwrap_or(0));
            }
        }
        wait_for_min_isrs(self.admin, &min_isrs).await?;
        Ok(min_isrs)
    }

    /// Reads the metadata, and which brokers work.
    async fn read_brokers(&self) -> Result<View, LeadershipError> {
        boxed(read_view(self.admin, ViewOptions::unprivileged(false))).await
    }
}

impl ReplicaComparison {
    fn skip(&mut self, name: &TopicPartition, obstacle: UncleanObstacle) {
        let outcome = Outcome::Skipped(Obstacle::Unclean(obstacle));
        self.withheld.insert(name.clone(), outcome);
    }

    fn add_unknown(&mut self, name: &TopicPartition, forced: &BTreeSet<BrokerId>) {
        if forced.is_empty() {
            return self.skip(name, UncleanObstacle::UnknownReplicas);
        }

        let subject = format!("the new leaders of {}, and its min ISR", name.topic);
        let reason = "nothing is compared, because this user cannot describe the topic";
        self.warn(Unverified::new(None, subject, reason));
    }

    async fn add_offline(
        &mut self,
        admin: &Admin,
        view: &mut View,
        offline: &[PartitionId],
        forced: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let reader = impatient(admin);
        read_elr(admin, &mut view.cluster).await?;
        find_starting(&reader, view).await;
        let plans = compare_replicas(&reader, view, offline, forced).await;

        // The reads can take seconds, and a replica that has returned meanwhile could win.
        let was_starting = view.starting.clone();
        let has_failed =
            !find_starting(&reader, view).await && !boxed(retry_find_starting(admin, view)).await;
        let latest = list_brokers(&forwarder(admin)).await?;
        let has_changed = |replica: &RecoveryReplica| {
            let id = &replica.broker;
            view.cluster.brokers.contains_key(id) != latest.brokers.contains_key(id)
                || view.starting.contains(id) != was_starting.contains(id)
        };

        for (id, plan) in &plans {
            let name = topic_partition(id);
            let is_down = |replica: &&RecoveryReplica| replica.state == ReplicaState::BrokerDown;
            let down = plan.replicas.iter().find(is_down);

            match plan.prove_present_order(forced) {
                Err(obstacle) => self.skip(&name, obstacle),
                Ok(_) if plan.replicas.iter().any(has_changed) => {
                    self.skip(&name, UncleanObstacle::ReplicasChanged);
                }
                Ok(Some(winner)) if forced.contains(&winner) => {}
                Ok(Some(winner)) if has_failed && let Some(down) = down => {
                    let fenced = down.broker;
                    self.skip(&name, UncleanObstacle::MayBeStarting { winner, fenced });
                }
                Ok(Some(_)) => self.warn_of_stopped(plan, view, forced),
                // This is the controller's response too, unless a replica has returned.
                Ok(None) => {
                    let error = PartitionError {
                        code: ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                        message: None,
                    };
                    self.withheld.insert(name, Outcome::Failed(error));
                }
            }
        }
        Ok(())
    }

    /// Names what is unknown about the brokers that count as stopped.
    fn warn_of_stopped(&mut self, plan: &RecoveryPlan, view: &View, forced: &BTreeSet<BrokerId>) {
        let unknown_starts = view
            .unverified
            .iter()
            .find(|item| item.subject == Subject::NoBrokerIsStarting);

        for replica in &plan.replicas {
            if let Some(stop) = &replica.unverified_stop
                && !forced.contains(&replica.broker)
            {
                self.warn(stop.clone());
            }
            if let Some(item) = unknown_starts
                && replica.state == ReplicaState::BrokerDown
            {
                self.warn(item.clone());
            }
        }
    }

    fn warn(&mut self, item: Unverified) {
        if !self.unverified.contains(&item) {
            self.unverified.push(item);
        }
    }
}

/// Only once a dead leader is fenced does the metadata show whether its partition needs an election.
fn outcome_with_leader(view: &View, partition: &Partition) -> Outcome {
    match partition.leader {
        Some(leader) if !view.has_working_leader(partition) => {
            Outcome::Skipped(Obstacle::Unclean(UncleanObstacle::FaultyLeader(leader)))
        }
        _ => Outcome::NotNeeded,
    }
}

/// Returns those of the `absent` partitions that may exist. The controller rejects the others.
async fn find_undescribed<'a>(
    admin: &Admin,
    mut absent: Vec<&'a TopicPartition>,
) -> Result<Vec<&'a TopicPartition>, LeadershipError> {
    if absent.is_empty() {
        return Ok(absent);
    }

    let topics: BTreeSet<_> = absent.iter().map(|name| name.topic.clone()).collect();
    let (cluster, _) = observe_merged(admin, &TopicSelection::named(topics)).await?;
    absent.retain(|name| match cluster.topic_errors.get(&name.topic) {
        Some(&ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | &ErrorCode::INVALID_TOPIC_EXCEPTION) => false,
        Some(_) => true,
        None => find(&cluster, name).is_some(),
    });
    Ok(absent)
}

fn topics_of(partitions: &BTreeSet<PartitionId>) -> BTreeSet<SmallString> {
    partitions.iter().map(|(topic, _)| topic.clone()).collect()
}

/// Responses are ordered, so an abandoned read must not share the election's connections.
fn impatient(admin: &Admin) -> Admin {
    let client = session::with_own_pool(&admin.client).configured(|config| {
        config.request_timeout = config.request_timeout.min(READ_TIMEOUT);
        config.default_api_timeout = config.default_api_timeout.min(READ_TIMEOUT);
    });
    Admin { client }
}
