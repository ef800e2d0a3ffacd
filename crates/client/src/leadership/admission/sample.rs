//! Reads the state of a trial's partition from its replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::View;
use klamm_plan::admission::{MAX_GAP, Sample};
use klamm_protocol::{BrokerId, ErrorCode, Offset};
use tokio::task::JoinSet;

use super::activity::Offsets;
use super::find;
use crate::ReplicaOffsetKind::{self, FirstSince, HighWatermark, LogEnd};
use crate::leadership::clock::ClusterClock;
use crate::leadership::observe;
use crate::leadership::read::profile::read_setting;
use crate::leadership::read::view::{Brokers, evidence_timeout, forwarder};
use crate::{
    Admin, ClientError, PartitionError, ReplicaOffset, ServerAddress, TopicPartition,
    TopicSelection,
};

pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for one broker.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) id: BrokerId,
    pub(super) address: ServerAddress,
    pub(super) admin: Admin,
}

impl Replica {
    /// Returns `None` unless `view` shows that broker `id` responds.
    pub(super) fn new(admin: &Admin, view: &View, id: BrokerId) -> Option<Self> {
        let address = Brokers::responding(admin, view).addresses.remove(&id)?;
        let client = forwarder(admin).client.pinned_to(address.clone());
        let admin = Admin { client };
        Some(Self { id, address, admin })
    }

    /// Reads one of the broker's settings, with the results of [`read_setting`].
    pub(super) async fn setting(&self, key: &str) -> Result<Option<String>, String> {
        read_setting(&self.admin, self.id, key).await
    }

    /// Reads the name of the listener to which the broker's followers connect.
    pub(super) async fn inter_broker_listener(&self) -> Option<String> {
        let name = match self.setting("inter.broker.listener.name").await.ok()? {
            Some(name) if !name.is_empty() => name,
            _ => self
                .setting("security.inter.broker.protocol")
                .await
                .ok()??,
        };
        Some(name.to_uppercase())
    }

    /// Reads the state of a partition, if this broker responds as its leader.
    pub(super) async fn sample(&self, name: &TopicPartition, followers: &[Self]) -> Option<Sample> {
        let ends = follower_ends(followers, name).await;
        let log_end = self.log_end(name).await?;
        let high_watermark = self.high_watermark(name).await?;

        // The ISR comes last, because its shrinking also raises the high watermark.
        let topic = TopicSelection::named([name.topic.clone()]);
        let cluster = observe(&self.admin, &topic).await.ok()?;

        // An unverified address may lead to the previous leader, whose progress proves nothing.
        let partition = find(&cluster, name)?;
        if partition.leader != Some(self.id) {
            return None;
        }

        // A follower with stale metadata has not tried to fetch from the new leader.
        let informed = ends.into_iter().filter(|(id, end)| {
            end.leader_epoch >= log_end.leader_epoch && cluster.brokers.contains_key(id)
        });
        Some(Sample {
            replicas: partition.replicas.clone(),
            isr: partition.isr.iter().copied().collect(),
            high_watermark,
            log_end: log_end.offset,
            followers: informed.map(|(id, end)| (id, end.offset)).collect(),
        })
    }

    /// Reads [`Sample::high_watermark`], if this broker responds as the partition's leader.
    pub(super) async fn high_watermark(&self, name: &TopicPartition) -> Option<Option<Offset>> {
        let names = std::slice::from_ref(name);
        let offsets = self
            .admin
            .replica_offsets(self.id, names, HighWatermark, READ_TIMEOUT);
        match offsets.await.ok()?.remove(name)? {
            Ok(found) => Some(Some(found.offset)),
            Err(error) => (error.code == ErrorCode::OFFSET_NOT_AVAILABLE).then_some(None),
        }
    }

    /// Returns the offset or the error of each partition. After a timeout, the next view would find
    /// the broker blocked, so this allows it as much time as a view does.
    pub(super) async fn offsets(
        &self,
        names: &[TopicPartition],
        kind: ReplicaOffsetKind,
    ) -> Result<Offsets, ClientError> {
        let timeout = evidence_timeout(&self.admin);
        let response = self.admin.replica_offsets(self.id, names, kind, timeout);
        let results = response
            .await?
            .into_iter()
            .map(|(name, result)| (name, result.map(|found| found.offset)));
        Ok(results.collect())
    }

    /// Whether a producer of `names` may only be pausing, because a record's timestamp lies within
    /// the last [`MAX_GAP`]. A failed lookup does not rule that out.
    pub(super) async fn may_have_recent_record(&self, names: &[TopicPartition]) -> bool {
        let since = ClusterClock::of(&self.admin).now_ms() - MAX_GAP.as_millis() as i64;
        let Ok(found) = self.offsets(names, FirstSince(since)).await else {
            return true;
        };

        let no_record = Err(PartitionError::left_out());
        found.values().any(|offset| *offset != no_record)
    }

    pub(super) async fn log_end(&self, name: &TopicPartition) -> Option<ReplicaOffset> {
        let names = std::slice::from_ref(name);
        let offsets = self
            .admin
            .replica_offsets(self.id, names, LogEnd, READ_TIMEOUT);
        offsets.await.ok()?.remove(name)?.ok()
    }
}

/// Reads the log end of a partition on those `followers` that respond.
pub(super) async fn follower_ends(
    followers: &[Replica],
    name: &TopicPartition,
) -> BTreeMap<BrokerId, ReplicaOffset> {
    let reads = followers.iter().cloned().map(|follower| {
        let name = name.clone();
        async move { Some((follower.id, follower.log_end(&name).await?)) }
    });
    let ends = reads.collect::<JoinSet<_>>().join_all().await;
    ends.into_iter().flatten().collect()
}
