//! Waits until newly elected leaders serve their partitions. A broker's Metadata response shows the
//! change before the broker has applied it, so the probe is a consumer's ListOffsets request, which
//! only a leader serves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Unverified, UnverifiedSet, View};
use klamm_protocol::{LeaderEpoch, Uuid};
use tokio::time::Instant;

use crate::leadership::moves::find;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Brokers, failure_reason, forwarder};
use crate::leadership::{LeadershipError, Outcome, Poller};
use crate::raw::{Route, is_authorization};
use crate::{
    Admin, BrokerId, ClientError, ErrorCode, ReplicaOffsetKind, TopicPartition, TopicSelection,
};

/// How long a broker serves no further partition before the metadata is read again.
const REREAD_AFTER: Duration = Duration::from_millis(250);

/// The cause of a failure if the broker has been fenced.
pub(super) const NOT_LIVE: &str = "the cluster no longer lists it as live";

/// The result of waiting for a new leader.
pub(super) enum Probe {
    Serving,
    /// A later change has elected another leader, or deleted the topic.
    Superseded,
    /// The broker cannot be probed, for this reason.
    Unverified(String),
    /// The broker does not serve the partition.
    Failed {
        broker: BrokerId,
        cause: String,
    },
}

/// Probes the preferred leaders of `round`, and returns one result for each partition. `view` must
/// be from before the election.
pub(super) async fn probe_leaders(
    admin: &Admin,
    view: &View,
    round: &[TopicPartition],
) -> Vec<(TopicPartition, Probe)> {
    let mut brokers = Brokers::responding(admin, view);
    let mut results = Vec::new();
    let mut by_broker = BTreeMap::<_, BTreeMap<_, _>>::new();
    let unverified = |reason: &str| Probe::Unverified(reason.to_owned());
    for id in round {
        let partition = find(&view.cluster, id);
        let leader = partition.and_then(|partition| partition.preferred_leader());
        let (Some(partition), Some(broker)) = (partition, leader) else {
            results.push((
                id.clone(),
                unverified("this user may not describe some of the topics"),
            ));
            continue;
        };
        if !brokers.addresses.contains_key(&broker) {
            results.push((
                id.clone(),
                unverified("this client cannot reach the broker"),
            ));
            continue;
        }

        let before = Before {
            topic_id: view.cluster.topics[&id.topic].id,
            epoch: partition.leader_epoch,
        };
        by_broker
            .entry(broker)
            .or_default()
            .insert(id.clone(), before);
    }

    brokers.addresses.retain(|id, _| by_broker.contains_key(id));
    let tasks = brokers.spawn(|broker, pinned| {
        let leader = NewLeader {
            broker,
            open: by_broker[&broker].clone(),
            results: Vec::new(),
        };
        leader.probe(pinned, admin.clone())
    });
    let probed: BTreeMap<_, _> = tasks.join_all().await.into_iter().collect();
    results.extend(probed.into_values().flatten());
    results
}

/// Records the results of a round. Returns whether the health check must run before the next one,
/// because of a concurrent change or because more evidence is missing.
pub(super) fn record_probes(
    probes: Vec<(TopicPartition, Probe)>,
    view: &mut View,
    outcomes: &mut BTreeMap<TopicPartition, Outcome>,
) -> Result<bool, LeadershipError> {
    let mut failure = None;
    let mut needs_view = false;
    for (id, probe) in probes {
        let partition = view.cluster.partition_mut(&id.topic, id.partition.0);
        match probe {
            Probe::Serving => {
                if let Some(partition) = partition {
                    partition.leader = partition.preferred_leader();
                }
            }
            Probe::Superseded => {
                outcomes.insert(id, Outcome::Unknown);
                needs_view = true;
            }
            Probe::Failed { broker, cause } => {
                outcomes.insert(id, Outcome::Unknown);
                failure = Some(LeadershipError::NotServing { broker, cause });
            }
            Probe::Unverified(reason) => {
                let leader = partition.and_then(|partition| partition.preferred_leader());
                let item = unverified_leader(leader, &reason);
                let known: UnverifiedSet = view.unverified.iter().collect();
                if !known.contains(&item) {
                    view.unverified.push(item);
                    needs_view = true;
                }
            }
        }
    }
    failure.map_or(Ok(needs_view), Err)
}

fn unverified_leader(broker: Option<BrokerId>, reason: &str) -> Unverified {
    let subject = match broker {
        Some(id) => format!("that broker {id} serves its new partitions"),
        None => "that all new leaders serve their partitions".to_owned(),
    };
    let reason = format!("{reason}, so a fixed pause followed each election");
    Unverified::new(broker, subject, reason)
}

/// A partition's state before its election.
#[derive(Clone, Copy)]
struct Before {
    topic_id: Option<Uuid>,
    epoch: Option<LeaderEpoch>,
}

/// A broker that was just elected.
struct NewLeader {
    broker: BrokerId,
    /// The partitions that have no result yet.
    open: BTreeMap<TopicPartition, Before>,
    results: Vec<(TopicPartition, Probe)>,
}

impl NewLeader {
    async fn probe(mut self, pinned: Admin, admin: Admin) -> Vec<(TopicPartition, Probe)> {
        if let Err(cause) = self.wait(&pinned, &admin).await {
            let broker = self.broker;
            self.conclude(|_, _| {
                Some(Probe::Failed {
                    broker,
                    cause: cause.clone(),
                })
            });
        }
        self.results
    }

    /// Polls the broker through the `pinned` client until no partition is open, and returns the
    /// cause if it fails.
    ///
    /// The broker must respond within that client's short timeout. It has the whole timeout of
    /// `admin` to apply the changes, which may be queued behind an automatic rebalance.
    async fn wait(&mut self, pinned: &Admin, admin: &Admin) -> Result<(), String> {
        let started = Instant::now();
        let mut poller = Poller::new(admin.deadline(None).total());
        let mut response_due = pinned.deadline(None);
        let mut advanced_at = started;
        loop {
            let open: Vec<_> = self.open.keys().cloned().collect();
            let kind = ReplicaOffsetKind::HighWatermark;
            let response = pinned
                .replica_offsets(self.broker, &open, kind, response_due.total())
                .await;
            let code = |id: &TopicPartition| {
                let offsets = response.as_ref()?;
                match &offsets[id] {
                    Ok(_) => Ok(ErrorCode::NONE),
                    Err(error) => Ok(error.code),
                }
            };
            self.conclude(|id, _| interpret(code(id)));

            if response.is_ok() {
                if self.open.len() < open.len() {
                    advanced_at = Instant::now();
                } else if advanced_at.elapsed() > REREAD_AFTER {
                    self.find_superseded(admin).await?;
                }
                response_due = pinned.deadline(None);
            }

            let Some(partition) = self.open.keys().next() else {
                return Ok(());
            };
            if response_due.is_over() || !poller.tick().await {
                let waited = klamm_net::seconds(started.elapsed());
                let cause = code(partition).map_or_else(failure_reason, |code| code.to_string());
                return Err(format!(
                    "ListOffsets for {partition} still failed {waited} after its election: {cause}"
                ));
            }
        }
    }

    /// Looks for later changes in another broker's metadata. The old leader at the old epoch only
    /// means that the election has not reached that broker. Fails if this broker is fenced.
    async fn find_superseded(&mut self, admin: &Admin) -> Result<(), String> {
        let names: BTreeSet<_> = self.open.keys().map(|id| id.topic.clone()).collect();
        let topics = TopicSelection::named(names);
        let broker = self.broker;
        let route = Route::Avoiding(broker);
        let Ok(cluster) = read_metadata(&forwarder(admin), route, &topics).await else {
            return Ok(());
        };
        if !cluster.brokers.contains_key(&broker) {
            return Err(NOT_LIVE.to_owned());
        }

        self.conclude(|id, before| {
            let Some(partition) = find(&cluster, id) else {
                return Some(Probe::Superseded);
            };
            let is_recreated = cluster.topics[&id.topic].id != before.topic_id;
            let has_later_leader =
                partition.leader != Some(broker) && partition.leader_epoch > before.epoch;
            (is_recreated || has_later_leader).then_some(Probe::Superseded)
        });
        Ok(())
    }

    /// Closes the open partitions for which `result` returns one.
    fn conclude(&mut self, result: impl Fn(&TopicPartition, Before) -> Option<Probe>) {
        self.open.retain(|id, before| {
            let Some(probe) = result(id, *before) else {
                return true;
            };
            self.results.push((id.clone(), probe));
            false
        });
    }
}

/// Returns what a partition's ListOffsets result proves, or `None` if the probe must be repeated.
fn interpret(result: Result<ErrorCode, &ClientError>) -> Option<Probe> {
    match result {
        // The second code comes from a leader that is waiting for its followers.
        Ok(ErrorCode::NONE | ErrorCode::OFFSET_NOT_AVAILABLE) => Some(Probe::Serving),
        Ok(code) if is_authorization(code) => {
            Some(Probe::Unverified(format!("ListOffsets failed with {code}")))
        }
        Err(error @ ClientError::Unsupported { .. }) => Some(Probe::Unverified(error.to_string())),
        _ => None,
    }
}
