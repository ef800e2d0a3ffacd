//! Finds the running brokers that the quorum leader does not list.
//!
//! Every KRaft broker fetches the metadata log, and the leader lists it from its first valid fetch.
//! A controller that has lost its log rejects those fetches, but still serves the requests that the
//! brokers forward. The brokers keep their last metadata, in which the cluster looks healthy.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, View};
use klamm_protocol::{ApiKey, BrokerId};
use tokio::time::Instant;

use super::brokers::addresses;
use super::quorum::{CONFIRM_TIMEOUT, find_replica};
use crate::leadership::Poller;
use crate::{Admin, ClientError, QuorumDescription};

/// Limits the wait, in timeouts, while the quorum keeps electing new leaders.
const MAX_TIMEOUTS: u32 = 3;

/// Returns the responding brokers that the quorum leader must list.
pub(super) fn expected(admin: &Admin, view: &View) -> BTreeSet<BrokerId> {
    // During a migration, some brokers do not fetch the metadata log.
    if view.uses_zookeeper {
        return BTreeSet::new();
    }

    // Before Kafka 3.3, which added version 1, a broker fetches without its id.
    let pool = admin.client.pool();
    addresses(&view.cluster)
        .filter(|(id, _)| view.status(*id) == Some(BrokerStatus::Responding))
        .filter(|(_, address)| pool.advertised(address, ApiKey::DESCRIBE_QUORUM).max >= 1)
        .map(|(id, _)| id)
        .collect()
}

/// Waits until the quorum leader has listed all `brokers`, and returns those that it has not.
/// A new leader begins without observers, so the `timeout` restarts with each leader epoch.
///
/// This sends no request if `quorum` lists them already, and otherwise updates it.
pub(super) async fn find_missing(
    admin: &Admin,
    quorum: &mut QuorumDescription,
    mut brokers: BTreeSet<BrokerId>,
    timeout: Duration,
) -> Result<BTreeSet<BrokerId>, ClientError> {
    // Version 0 has no timestamps, and its releases list no brokers.
    if quorum.time_ms().is_none() {
        return Ok(BTreeSet::new());
    }

    let timeout = timeout.max(CONFIRM_TIMEOUT);
    let mut poller = Poller::new(MAX_TIMEOUTS * timeout);
    let mut epoch_seen_at = Instant::now();

    loop {
        brokers.retain(|&id| find_replica(quorum, id).is_none());

        let is_decided = brokers.is_empty() || epoch_seen_at.elapsed() >= timeout;
        if is_decided || !poller.tick().await {
            return Ok(brokers);
        }

        let latest = admin.describe_quorum().await?;
        if latest.leader_epoch != quorum.leader_epoch {
            epoch_seen_at = Instant::now();
        }
        *quorum = latest;
    }
}
