//! Waits until a newly elected leader serves its partition. A broker's Metadata response shows the
//! change before the broker has applied it, so the probe is a consumer's ListOffsets request, which
//! only a leader answers.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{Cluster, View};
use klamm_protocol::{LeaderEpoch, Uuid};
use tokio::time::Instant;

use crate::client::Route;
use crate::error::is_authorization;
use crate::leadership::moves::find;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Brokers, forwarder};
use crate::leadership::{LeadershipError, Poller};
use crate::{
    Admin, BrokerId, ClientError, ErrorCode, ReplicaOffsetKind, TopicPartition, TopicSelection,
};

/// How long a broker denies that it is the leader before the partition's metadata is read again.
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
    let tasks = brokers.spawn(|id, broker| by_broker[&id].clone().wait(broker, admin.clone()));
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

    /// Polls the broker through the `pinned` client, and returns the cause if it fails.
    ///
    /// The broker must respond within that client's short timeout. It has the whole timeout of
    /// `admin` to apply the change, which may be queued behind an automatic rebalance.
    async fn wait(self, pinned: Admin, admin: Admin) -> Result<Probe, String> {
        let (started, mut poller) = (Instant::now(), Poller::new(admin.deadline(None).total()));
        let mut response_due = pinned.deadline(None);
        loop {
            let cause = match self.list_offsets(&pinned).await {
                // The second code comes from a leader that is waiting for its followers.
                Ok(ErrorCode::NONE | ErrorCode::OFFSET_NOT_AVAILABLE) => return Ok(Probe::Serving),
                Ok(code) if is_authorization(code) => {
                    return Ok(Probe::Unverified(format!("ListOffsets failed with {code}")));
                }
                Ok(_) if started.elapsed() > REREAD_AFTER && self.is_superseded(&admin).await? => {
                    return Ok(Probe::Superseded);
                }
                Ok(code) => {
                    response_due = pinned.deadline(None);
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

    /// Whether another broker's metadata shows a later change. The old leader at the old epoch only
    /// means that the election has not reached that broker. Fails if this broker is fenced.
    async fn is_superseded(&self, admin: &Admin) -> Result<bool, String> {
        let name = &self.partition.topic;
        let (route, topic) = (
            Route::Avoiding(self.broker),
            TopicSelection::named([name.clone()]),
        );
        let Ok(cluster) = read_metadata(&forwarder(admin), route, &topic).await else {
            return Ok(false);
        };
        if !cluster.brokers.contains_key(&self.broker) {
            return Err(NOT_LIVE.to_owned());
        }
        Ok(find(&cluster, &self.partition).is_none_or(|partition| {
            cluster.topics[name].id != self.topic_id
                || partition.leader != Some(self.broker) && partition.leader_epoch > self.old_epoch
        }))
    }
}
