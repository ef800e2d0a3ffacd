//! Helpers shared by Produce and Fetch.

use klamm_metadata::{Image, Place};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};

/// Returns the partition's current leader and epoch to include in a response (KIP-951), if `error`
/// means that the request had the wrong broker or a stale leader epoch.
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
