//! Measures how long brokers take to apply new leader epochs. This only sizes the next round, so a
//! broker that does not respond is left to the next view.

use std::collections::BTreeMap;

use klamm_plan::View;
use klamm_protocol::LeaderEpoch;
use tokio::time::timeout;

use super::find;
use super::pacing::ROUND_TIME;
use crate::leadership::Poller;
use crate::leadership::read::view::Brokers;
use crate::{Admin, BrokerId, ReplicaOffsetKind, TopicPartition};

type Epochs = BTreeMap<TopicPartition, Option<LeaderEpoch>>;

/// Waits up to [`ROUND_TIME`] until the brokers that lead `partitions` in `view` have a later leader
/// epoch for each. Returns false if one of them cannot report its epochs.
pub(crate) async fn wait_for_new_epochs(
    admin: &Admin,
    view: &View,
    partitions: &[TopicPartition],
) -> bool {
    let mut led = BTreeMap::<_, Epochs>::new();
    for name in partitions {
        if let Some(old) = find(&view.cluster, name) {
            (led.entry(old.leader).or_default()).insert(name.clone(), old.leader_epoch);
        }
    }
    let mut brokers = Brokers::responding(admin, view);
    (brokers.addresses).retain(|&id, _| led.contains_key(&Some(id)));
    let waits = brokers.spawn(|id, pinned| {
        let wait = timeout(ROUND_TIME, poll_epochs(pinned, id, led[&Some(id)].clone()));
        async { wait.await.unwrap_or(true) }
    });
    waits.join_all().await.iter().filter(|it| it.1).count() == led.len()
}

async fn poll_epochs(pinned: Admin, broker: BrokerId, old: Epochs) -> bool {
    let (names, mut poller) = (Vec::from_iter(old.keys().cloned()), Poller::new(ROUND_TIME));
    let (kind, timeout) = (ReplicaOffsetKind::LogEnd, pinned.deadline(None).total());
    while let Ok(ends) = pinned.replica_offsets(broker, &names, kind, timeout).await {
        let epoch = |name| ends[name].as_ref().ok()?.leader_epoch;
        if names.iter().any(|it| epoch(it).is_none()) {
            return false;
        }
        if names.iter().all(|it| epoch(it) > old[it]) || !poller.tick().await {
            return true;
        }
    }
    false
}
