//! Waits until a newly elected leader serves its partition. A broker's Metadata response shows the
//! change before the broker has applied it, so the probe is a consumer's ListOffsets request, which
//! only a leader answers.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{Cluster, View};
use klamm_protocol::{LeaderEpoch, Uuid};
use tokio::time::Instant;

use crate::error::is_authorization;
use crate::leadership::execute::find;
use crate::leadership::view::Brokers;
use crate::leadership::{LeadershipError, Poller, observe};
use crate::{
    Admin, BrokerId, ClientError, ErrorCode, ReplicaOffsetKind, TopicPartition, TopicSelection,
};

/// How long a broker denies that it is the leader before the partition's metadata is read again.
const REREAD_AFTER: Duration = Duration::from_millis(250);

/// The result of waiting for a new leader.
pub(super) enum Probe {
    Serving,
    /// A later change has elected another leader, or deleted the topic.
    Superseded,
    /// The broker cannot be probed, for this reason.
    Unverified(String),
    /// The broker does not serve the partition.
    Failed(LeadershipError),
}

/// Probes the preferred leaders of `round`, which must be distinct, and returns one result for each
/// partition. `view` must be from before the election.
pub(super) async fn probe_leaders(
    admin: &Admin,
    view: &View,
    round: &[TopicPartition],
) -> Vec<Probe> {
    let leaders = Vec::from_iter(round.iter().map(|id| NewLeader::of(&view.cluster, id)));
    let by_broker = BTreeMap::from_iter(leaders.iter().flatten().map(|it| (it.broker, it)));
    let mut brokers = Brokers::responding(admin, view);
    brokers.addresses.retain(|id, _| by_broker.contains_key(id));
    let timeout = admin.deadline(None).total();
    let tasks = brokers.spawn(|id, broker| by_broker[&id].clone().wait(broker, timeout));
    let mut results = BTreeMap::from_iter(tasks.join_all().await);

    let unverified = |reason: &str| Probe::Unverified(reason.to_owned());
    let result = |leader: Option<NewLeader>| match leader {
        None => unverified("this user may not describe some of the topics"),
        Some(NewLeader { broker, .. }) => match results.remove(&broker) {
            None => unverified("this client cannot reach the broker"),
            Some(Ok(probe)) => probe,
            Some(Err(cause)) => Probe::Failed(LeadershipError::NotServing { broker, cause }),
        },
    };
    leaders.into_iter().map(result).collect()
}

/// A broker that was just elected, with the partition's state before the election.
#[derive(Clone)]
struct NewLeader {
    broker: BrokerId,
    partition: TopicPartition,
    topic_id: Option<Uuid>,
    old_epoch: Option<LeaderEpoch>,
}

impl NewLeader {
    fn of(cluster: &Cluster, id: &TopicPartition) -> Option<Self> {
        let partition = find(cluster, id)?;
        Some(Self {
            broker: partition.preferred_leader()?,
            partition: id.clone(),
            topic_id: cluster.topics[&id.topic].id,
            old_epoch: partition.leader_epoch,
        })
    }

    /// Polls the broker through `admin`, which is pinned to it, and returns the cause if it fails.
    ///
    /// The broker must respond within `admin`'s short timeout. It has the longer `timeout` to apply
    /// the change, which may be queued behind those of Kafka's automatic rebalancer.
    async fn wait(self, admin: Admin, timeout: Duration) -> Result<Probe, String> {
        let (started, mut poller) = (Instant::now(), Poller::new(timeout));
        let mut response_due = admin.deadline(None);
        loop {
            let cause = match self.list_offsets(&admin).await {
                // The second code comes from a leader that is waiting for its followers.
                Ok(ErrorCode::NONE | ErrorCode::OFFSET_NOT_AVAILABLE) => return Ok(Probe::Serving),
                Ok(code) if is_authorization(code) => {
                    return Ok(Probe::Unverified(format!("ListOffsets failed with {code}")));
                }
                Ok(_) if started.elapsed() > REREAD_AFTER && self.is_superseded(&admin).await => {
                    return Ok(Probe::Superseded);
                }
                Ok(code) => {
                    response_due = admin.deadline(None);
                    code.to_string()
                }
                Err(error @ ClientError::Unsupported { .. }) => {
                    return Ok(Probe::Unverified(error.to_string()));
                }
                Err(error) => error.to_string(),
            };
            if response_due.is_over() || !poller.tick().await {
                let (partition, waited) = (self.partition, klamm_net::seconds(started.elapsed()));
                // The advice after a semicolon is for a mistyped bootstrap address.
                let cause = cause.split("; ").next().unwrap_or_default();
                return Err(format!(
                    "ListOffsets for {partition} still failed {waited} after its election: {cause}"
                ));
            }
        }
    }

    async fn list_offsets(&self, admin: &Admin) -> Result<ErrorCode, ClientError> {
        let partitions = std::slice::from_ref(&self.partition);
        let (kind, timeout) = (
            ReplicaOffsetKind::HighWatermark,
            admin.deadline(None).total(),
        );
        let results = admin.replica_offsets(self.broker, partitions, kind, timeout);
        let error = results.await?.into_values().find_map(Result::err);
        Ok(error.map_or(ErrorCode::NONE, |error| error.code))
    }

    /// Whether the broker's metadata shows a later change. The old leader at the old epoch only
    /// means that the broker has not yet learned of the election.
    async fn is_superseded(&self, admin: &Admin) -> bool {
        let name = &self.partition.topic;
        let Ok(cluster) = observe(admin, &TopicSelection::named([name.clone()])).await else {
            return false;
        };
        find(&cluster, &self.partition).is_none_or(|partition| {
            cluster.topics[name].id != self.topic_id
                || partition.leader != Some(self.broker) && partition.leader_epoch > self.old_epoch
        })
    }
}
