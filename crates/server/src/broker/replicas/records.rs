//! Helpers shared by Produce and Fetch.

use klamm_metadata::{Image, Place};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};

/// Returns the partition's current leader and leader epoch, to redirect a client (KIP-951). Returns
/// `None` unless `error` is NOT_LEADER_OR_FOLLOWER or FENCED_LEADER_EPOCH.
pub(super) fn leader_hint(
    image: &Image,
    place: Place,
    error: ErrorCode,
) -> Option<(BrokerId, LeaderEpoch)> {
    let is_about_leader = matches!(
        error,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH
    );
    let partition = image
        .topics()
        .partition(place)
        .filter(|_| is_about_leader)?;
    Some((partition.leader(), partition.leader_epoch()))
}
