//! Keeps an unclean election from losing records that a recovery would keep. The controller elects
//! the first live replica, whatever its log holds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    Cluster, Obstacle, Partition, RecoveryObstacle, RecoveryPlan, RecoveryReplica, ReplicaState,
    Unverified, View,
};

use super::Election;
use crate::leadership::moves::find;
use crate::leadership::read::retention::Cause as _;
use crate::leadership::read::view::find_starting;
use crate::leadership::session;
use crate::leadership::{
    LeadershipError, Outcome, compare_replicas, observe_merged, observe_with_elr, topic_partition,
};
use crate::{Admin, BrokerId, ClientError, TopicPartition, TopicSelection};

/// The limit for each broker. The partitions are offline, so a hung broker must not hold up those
/// of the other brokers for long.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of [`Election::compare_replicas`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaComparison {
    /// The partitions that an unclean election skips.
    pub skipped: BTreeMap<TopicPartition, Obstacle>,
    /// What is unknown about the others.
    pub unverified: Vec<Unverified>,
}

impl Election<'_> {
    /// Finds those of `partitions` whose unclean election would ignore a better live log, a broker
    /// that is starting or fails the read, or an old leader that may still acknowledge writes. A
    /// `forced` winner may ignore the other logs, and a `forced` old leader counts as stopped. A
    /// denied read is only unverified. This changes nothing.
    pub async fn compare_replicas(
        &self,
        partitions: &[TopicPartition],
        forced: &BTreeSet<BrokerId>,
    ) -> Result<ReplicaComparison, LeadershipError> {
        let mut comparison = ReplicaComparison::default();
        if partitions.is_empty() {
            return Ok(comparison);
        }

        let mut unknown_starts = Vec::new();
        let plans = match plan_recoveries(self.admin, partitions, &mut unknown_starts).await {
            Ok(plans) => Ok(plans),
            Err(error) if error.is_denial() => Err(error.to_string()),
            Err(error) => return Err(error.into()),
        };

        let mut unread = Vec::new();
        for name in partitions {
            let plan = match plans.as_ref().map(|plans| plans.get(name)) {
                Ok(Some(Ok(plan))) => plan,
                Ok(Some(Err(reason))) | Err(reason) => {
                    unread.push((name, reason.clone()));
                    continue;
                }
                Ok(None) => continue,
            };
            let Some(winner) = plan.kafka_choice else {
                continue;
            };

            let is_forced = forced.contains(&winner);
            let obstacle = find_obstacle(plan, winner)
                .filter(|_| !is_forced)
                .or_else(|| find_unconfirmed_stop(plan, forced));
            if let Some(obstacle) = obstacle {
                comparison.skipped.insert(name.clone(), obstacle);
                continue;
            }
            if is_forced {
                continue;
            }

            let unconfirmed = plan
                .replicas
                .iter()
                .filter(|replica| !forced.contains(&replica.broker));
            for stop in unconfirmed.flat_map(|replica| &replica.unverified_stop) {
                if !comparison.unverified.contains(stop) {
                    comparison.unverified.push(stop.clone());
                }
            }

            let mut states = plan.replicas.iter().map(|replica| &replica.state);
            if states.any(|state| *state == ReplicaState::BrokerDown) {
                comparison.unverified.append(&mut unknown_starts);
            }
            if let Err(reason @ RecoveryObstacle::Unreadable { .. }) = &plan.election
                && has_choice(plan)
            {
                unread.push((name, reason.to_string()));
            }
        }

        if let Some((first, reason)) = unread.first() {
            let subject = match unread.len() - 1 {
                0 => format!("that {first} gets its best replica"),
                more => format!("that {first} and {more} more get their best replicas"),
            };
            let item = Unverified::new(None, subject, reason);
            comparison.unverified.push(item);
        }
        Ok(comparison)
    }

    /// Removes the `partitions` that [`Self::compare_replicas`] rules out, and records why.
    /// A strict run fails if that is unknown for one of them.
    pub(super) async fn skip_lossy(
        &mut self,
        partitions: &mut Vec<TopicPartition>,
    ) -> Result<(), LeadershipError> {
        let comparison = self.compare_replicas(partitions, &self.forced).await?;
        if let Some(item) = comparison.unverified.first().filter(|_| self.is_strict) {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        partitions.retain(|name| !comparison.skipped.contains_key(name));

        for (name, obstacle) in comparison.skipped {
            self.outcomes.insert(name, Outcome::Skipped(obstacle));
        }
        self.unverified.extend(comparison.unverified);
        Ok(())
    }
}

/// Returns the recovery of each of `partitions` that is offline, or why it is unknown. Adds to
/// `unknown_starts` if a starting broker cannot be distinguished from one that is down.
async fn plan_recoveries(
    admin: &Admin,
    partitions: &[TopicPartition],
    unknown_starts: &mut Vec<Unverified>,
) -> Result<BTreeMap<TopicPartition, Result<RecoveryPlan, String>>, ClientError> {
    // Responses are ordered, so an abandoned read must not share the election's connections.
    let client = session::with_own_pool(&admin.client).configured(|config| {
        config.request_timeout = config.request_timeout.min(READ_TIMEOUT);
        config.default_api_timeout = config.default_api_timeout.min(READ_TIMEOUT);
    });
    let separate = Admin { client };

    let topics: BTreeSet<_> = partitions.iter().map(|name| name.topic.clone()).collect();
    let cluster = read_topics(admin, &TopicSelection::named(topics)).await?;
    let mut view = View::new(cluster);

    let mut plans = BTreeMap::new();
    let mut offline = Vec::new();
    for name in partitions {
        if find(&view.cluster, name).is_some_and(Partition::is_offline) {
            offline.push((name.topic.clone(), name.partition.0));
        } else if let Some(code) = view.cluster.topic_errors.get(&name.topic) {
            let reason = format!("failed to describe its topic: {code}");
            plans.insert(name.clone(), Err(reason));
        }
    }

    if !offline.is_empty() {
        find_starting(&separate, &mut view).await;
        unknown_starts.append(&mut view.unverified);
    }

    for (id, plan) in compare_replicas(&separate, &view, &offline).await {
        plans.insert(topic_partition(&id), Ok(plan));
    }
    Ok(plans)
}

/// The eligible leader replicas are slower to read, and decide an election only without an ISR.
async fn read_topics(admin: &Admin, topics: &TopicSelection) -> Result<Cluster, ClientError> {
    let (cluster, _) = observe_merged(admin, topics).await?;
    let has_empty_isr = cluster
        .partitions()
        .any(|(.., partition)| partition.reported_isr.is_empty());
    if has_empty_isr {
        return observe_with_elr(admin, topics).await;
    }
    Ok(cluster)
}

/// Returns why `winner`, which the controller would choose, must not be elected.
fn find_obstacle(plan: &RecoveryPlan, winner: BrokerId) -> Option<Obstacle> {
    if let Some(isolated) = plan.replicas.iter().find(|replica| replica.is_isolated) {
        let fenced = isolated.broker;
        return Some(Obstacle::StillServing { winner, fenced });
    }

    let is_starting = |replica: &&RecoveryReplica| replica.state == ReplicaState::BrokerStarting;
    if let Some(replica) = plan.replicas.iter().find(is_starting) {
        let starting = replica.broker;
        return Some(Obstacle::Starting { winner, starting });
    }

    // Unlike a denial, a failure may pass, as after a pause of the broker with the best log.
    if let Some(replica) = plan.replicas.iter().find(|replica| replica.has_failed_read)
        && has_choice(plan)
    {
        let unread = replica.broker;
        return Some(Obstacle::UnreadLog { winner, unread });
    }

    // No replica order changes such an election, so a recovery could not do better.
    if let Err(RecoveryObstacle::Overruled(_)) = plan.election {
        return None;
    }

    let better = *plan.ranking().first()?;
    let is_winner_read = plan.replica(winner)?.state.position().is_some();
    (is_winner_read && better != winner).then_some(Obstacle::BetterLog { winner, better })
}

/// Finds an old leader that may still acknowledge writes. Forcing the winner does not accept that,
/// unless the leader is seen to serve clients: [`Obstacle::StillServing`] has then named the loss.
fn find_unconfirmed_stop(plan: &RecoveryPlan, confirmed: &BTreeSet<BrokerId>) -> Option<Obstacle> {
    let leader = plan.replicas.iter().find(|replica| {
        replica.may_acknowledge && !replica.is_isolated && !confirmed.contains(&replica.broker)
    })?;
    Some(Obstacle::UnverifiedStop(leader.broker))
}

/// Whether more than one replica is online.
fn has_choice(plan: &RecoveryPlan) -> bool {
    let online = plan.replicas.iter().filter(|replica| {
        matches!(
            replica.state,
            ReplicaState::Online(_) | ReplicaState::Unreadable(_)
        )
    });
    online.count() > 1
}
