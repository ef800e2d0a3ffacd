//! Finds the fenced brokers that are cut off from the controllers, but not from the clients.
//!
//! Such a broker does not learn that it is fenced. It still leads in its own metadata, and
//! acknowledges `acks=all` writes if it is the whole ISR. An unclean election would discard them.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Cluster, PartitionId};
use tokio::task::JoinSet;

use super::find_all;
use crate::leadership::read::view::{forwarder, list_brokers, pinned};
use crate::metadata::address;
use crate::{Admin, BrokerId, DescribeClusterOptions};

/// A host that is down delays each wave of a recovery by this much.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the fenced brokers that have a replica of an offline partition in `ids`, and whose own
/// metadata lists them as live. Only Kafka 4.0 and later report the address of a fenced broker.
pub(super) async fn find_isolated(
    admin: &Admin,
    cluster: &Cluster,
    ids: &[PartitionId],
) -> BTreeSet<BrokerId> {
    let offline = find_all(cluster, ids).filter(|(_, it)| it.is_offline());
    let mut fenced = BTreeSet::from_iter(offline.flat_map(|(_, it)| it.replicas.clone()));
    fenced.retain(|id| !cluster.brokers.contains_key(id));
    if fenced.is_empty() {
        return BTreeSet::new();
    }
    let options = DescribeClusterOptions {
        include_fenced: true,
        ..Default::default()
    };
    let described = forwarder(admin).describe_cluster(options).await;
    let registered = described.into_iter().flat_map(|it| it.brokers);
    let reads = registered
        .filter(|it| fenced.contains(&it.id))
        .filter_map(|it| address(it.id.0, &it.host, it.port))
        .map(|(id, address)| {
            // Its outdated metadata must not direct any other request.
            let client = admin.client.with_own_pool();
            let broker = pinned(&Admin { client }, address, TIMEOUT);
            async move { Some((id, list_brokers(&broker).await.ok()?)) }
        });
    let responses = JoinSet::from_iter(reads).join_all().await;
    // Another broker, even one of another cluster, may have taken over the address.
    (responses.into_iter().flatten())
        .filter(|(id, seen)| seen.id == cluster.id && seen.brokers.contains_key(id))
        .map(|(id, _)| id)
        .collect()
}
