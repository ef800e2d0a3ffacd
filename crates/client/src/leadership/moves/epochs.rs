//! Measures how long brokers take to apply new leader epochs. This only sizes the next round, so a
//! broker that does not respond is left to the next view.

use std::collections::BTreeMap;

use klamm_plan::View;
use klamm_plan::pacing::ROUND_TIME;
use klamm_protocol::LeaderEpoch;
use tokio::time::timeout;

use super::find;
use crate::leadership::Poller;
use crate::leadership::read::view::Brokers;
use crate::{Admin, BrokerId, ReplicaOffsetKind, TopicPartition};

type Epochs = BTreeMap<TopicPartition, Option<LeaderEpoch>>;

/// Waits up to [`ROUND_TIME`] until the brokers that lead `partitions` in `view` have a later
/// leader epoch for each. Returns false if one of them cannot report its epochs.
pub(crate) async fn wait_for_new_epochs(
    admin: &Admin,
    view: &View,
    partitions: &[TopicPartition],
) -> bool {
    let mut led = BTreeMap::<_, Epochs>::new();
    for name in partitions {
        if let Some(old) = find(&view.cluster, name) {
            let epochs = led.entry(old.leader).or_default();
            epochs.insert(name.clone(), old.leader_epoch);
        }
    }

    let mut brokers = Brokers::responding(admin, view);
    brokers
        .addresses
        .retain(|&id, _| led.contains_key(&Some(id)));
    let waits = brokers.spawn(|id, pinned| {
        let wait = timeout(ROUND_TIME, poll_epochs(pinned, id, led[&Some(id)].clone()));
        // A timeout is a measurement too: the broker is slow.
        async { wait.await.unwrap_or(true) }
    });

    let results = waits.join_all().await;
    let measured = results.iter().filter(|(_, is_measured)| *is_measured);
    measured.count() == led.len()
}

async fn poll_epochs(pinned: Admin, broker: BrokerId, old: Epochs) -> bool {
    let names: Vec<_> = old.keys().cloned().collect();
    let mut poller = Poller::new(ROUND_TIME);
    let kind = ReplicaOffsetKind::LogEnd;
    let timeout = pinned.deadline(None).total();

    while let Ok(ends) = pinned.replica_offsets(broker, &names, kind, timeout).await {
        let epoch = |name| ends[name].as_ref().ok()?.leader_epoch;
        if names.iter().any(|name| epoch(name).is_none()) {
            return false;
        }
        if names.iter().all(|name| epoch(name) > old[name]) || !poller.tick().await {
            return true;
        }
    }
    false
}
