//! Handles Fetch requests from consumers and followers.
//!
//! A fetch session checks only the partitions that changed, so idle partitions cost nothing. This
//! means that a Fetch does not update the follower's last fetch time on an idle partition.
//! `Replica::asked_again` updates that time just before the partition's next append, so the
//! follower does not appear to lag.
//!
//! Unlike in Apache Kafka, a follower's Fetch that names an unknown leader epoch or topic waits for
//! the metadata, and fails only when it times out. With a replica selector, a waiting Fetch also
//! completes as soon as the high watermark advances.

mod access;
mod read_replica;
mod recalls;
mod region;
mod response;
mod scan;
mod session;
mod sessions;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_metadata::{BrokerEpoch, Operation};
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::{BrokerId, ErrorCode};
use klamm_replica::{Isolation, Reader};
use tokio::time::{Instant, timeout_at};

use super::Replicas;
use crate::rpc::Access;
use read_replica::ClientRack;
pub(super) use recalls::{Recalls, newly_led};
pub(super) use region::RegionBudget;
#[cfg(all(test, target_os = "linux"))]
pub(super) use region::{MIN_REGION_BYTES, SegmentRegion};
pub(crate) use response::Fetched;
pub(super) use scan::unreadable;
use scan::{Limits, Parameters};
pub(super) use sessions::Sessions;

/// The first Fetch version that identifies topics by id instead of by name.
const WITH_TOPIC_IDS: i16 = 13;
/// The first Fetch version in which a consumer may read from a follower.
const FROM_FOLLOWERS: i16 = 11;

impl Replicas {
    /// Fetches without authorization.
    #[cfg(test)]
    pub(crate) async fn fetch(
        &self,
        request: FetchRequest,
        version: i16,
        listener: &str,
    ) -> Fetched {
        self.fetch_as(Access::Unrestricted, request, version, listener)
            .await
    }

    /// Handles a Fetch request with the permissions in `access`. Responds once `min_bytes` are
    /// available or `max_wait_ms` has passed. If the response redirects the client to another
    /// leader (KIP-951), it gives that leader's endpoint for `listener`.
    pub(crate) async fn fetch_as(
        &self,
        access: Access<'_>,
        request: FetchRequest,
        version: i16,
        listener: &str,
    ) -> Fetched {
        let reader = reader(&request, version);
        let now = self.0.clock.elapsed();
        let partitions = self.0.image().topics().partition_count();
        // Any client can claim a replica id, so the claim alone earns no priority.
        let follower = match reader {
            Reader::Replica { id, .. }
                if access.allows_on_cluster_quietly(Operation::ClusterAction) =>
            {
                Some(id)
            }
            _ => None,
        };
        let begun = {
            let mut sessions = lock(&self.0.sessions);
            let uses_ids = version >= WITH_TOPIC_IDS;
            sessions.begin(&request, uses_ids, follower, partitions, now, || {
                fastrand::i32(..)
            })
        };
        let begun = match begun {
            Ok(begun) => begun,
            Err(error) => return Fetched::refused(error),
        };
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let asked = Instant::now();
        let deadline = asked + Duration::from_millis(wait);
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0);
        let max_bytes = max_bytes.min(self.0.settings.fetch_max_bytes);
        let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0);
        let limits = Limits {
            max_bytes,
            // A minimum above the maximum could never be met.
            min_bytes: min_bytes.min(max_bytes),
        };
        let is_rack_aware = self.0.log_settings.is_rack_aware;
        let is_consumer = matches!(reader, Reader::Consumer { .. });
        let parameters = Parameters {
            reader,
            limits,
            rack: ClientRack::new(&request.rack_id, listener)
                .filter(|_| is_rack_aware && is_consumer),
            // Only a session records which high watermark the follower has.
            pushes_high_watermark: is_rack_aware && follower.is_some() && begun.id != 0,
        };
        let watch = Arc::clone(lock(&begun.session).watch());
        watch.asked(now);
        let most = self.0.recalls.begin(&watch, asked);
        let until = most.map_or(deadline, |most| deadline.min(asked + most));
        let mut is_first = true;
        loop {
            let now = Instant::now();
            let (is_last, is_over) = (now >= until || watch.is_recalled(), now >= deadline);
            let answered = {
                let shared = &self.0;
                let mut session = lock(&begun.session);
                let mut scanned = shared.scan(&mut session, parameters, &access, is_first);
                let is_enough = is_last || session.is_empty() || scanned.is_enough(limits);
                is_enough.then(|| {
                    shared.read_records(&mut scanned);
                    let is_incremental = begun.is_incremental;
                    if is_incremental && !is_over {
                        scanned.keep_waiting();
                    }
                    let answer = scanned.into_partitions(&mut session, version, is_incremental);
                    shared.fetch_response(answer, begun.id, version, listener)
                })
            };
            if let Some(fetched) = answered {
                return fetched;
            }
            is_first = false;
            // Scan once more after the timeout.
            let _ = timeout_at(until, watch.wait()).await;
        }
    }
}

fn reader(request: &FetchRequest, version: i16) -> Reader {
    let (id, epoch) = match request.replica_state.replica_id {
        id if id >= 0 => (id, request.replica_state.replica_epoch),
        _ => (request.replica_id, -1),
    };
    if let Some(id) = BrokerId(id).known() {
        let epoch = (epoch >= 0).then_some(BrokerEpoch(epoch));
        return Reader::Replica { id, epoch };
    }
    Reader::Consumer {
        isolation: isolation(request.isolation_level),
        any_replica: version >= FROM_FOLLOWERS,
    }
}

/// Decodes an isolation level. Unknown values mean `read_uncommitted`.
pub(super) fn isolation(level: i8) -> Isolation {
    match level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

/// Whether the code is anything other than NONE.
const fn is_error(code: ErrorCode) -> bool {
    code.0 != ErrorCode::NONE.0
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
