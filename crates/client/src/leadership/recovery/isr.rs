//! Waits for the followers of the partitions that an unclean election has left with an ISR of one.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, Partition, PartitionId};
use tokio::time::Instant;

use crate::leadership::read::view::evidence_timeout;
use crate::leadership::{Poller, observe};
use crate::{Admin, ClientError, TopicSelection};

/// Polls the metadata of the partitions in `min_isrs` until each has a leader and its min ISR, or
/// has no further live replica. A follower may first wait out its fetch backoff and copy records, so
/// this lasts up to the API timeout if the live replicas can reach the minimum.
pub(crate) async fn wait_for_min_isrs(
    admin: &Admin,
    min_isrs: &BTreeMap<PartitionId, usize>,
) -> Result<Cluster, ClientError> {
    let names: BTreeSet<_> = min_isrs.keys().map(|(topic, _)| topic.clone()).collect();
    let topics = TopicSelection::named(names);
    let mut poller = Poller::new(admin.deadline(None).total());
    let started = Instant::now();

    loop {
        let cluster = observe(admin, &topics).await?;
        let is_early = started.elapsed() < evidence_timeout(admin);
        let is_awaited = |((topic, index), &min_isr): (&PartitionId, &usize)| {
            let Some(partition) = cluster.partition(topic, *index) else {
                return false;
            };
            // The metadata may not show the election yet.
            if partition.is_offline() {
                return is_early;
            }

            let online = online_replicas(&cluster, partition);
            let is_growing = partition.isr.len() < min_isr.min(online);
            is_growing && (is_early || online >= min_isr)
        };

        if !min_isrs.iter().any(is_awaited) || !poller.tick().await {
            return Ok(cluster);
        }
    }
}

pub(super) fn online_replicas(cluster: &Cluster, partition: &Partition) -> usize {
    partition
        .replicas
        .iter()
        .filter(|&&id| cluster.is_online(partition, id))
        .count()
}
