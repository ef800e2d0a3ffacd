//! Fault injection and helpers for tests.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_metadata::{Controller, Image, MetadataVersion, Record};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, Uuid};

use super::batches::{Target, batches};

/// A bug to inject into the runtime, to show that the simulator catches it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Fault {
    /// Respond without waiting for the high watermark.
    RespondBeforeCommit,
    /// Expire sessions although heartbeats may be queued.
    IgnoreQueue,
    /// Keep uncommitted records in the image after a step-down.
    KeepUncommitted,
    /// Alter the records of every decision.
    RewriteRecords(fn(&Image, &mut Vec<Record>)),
}

/// A controller registration without listeners or features.
pub fn registration(id: BrokerId, incarnation: u64) -> Controller {
    Controller {
        id,
        incarnation: Uuid::from_bytes(u128::from(incarnation).to_be_bytes()),
        zk_migration_ready: false,
        listeners: BTreeMap::new(),
        features: BTreeMap::new(),
    }
}

/// Encodes records as the active controller would append them at `base`.
pub fn encode(records: &[Record], base: Offset, epoch: LeaderEpoch) -> Bytes {
    let target = Target {
        base,
        epoch,
        version: Some(MetadataVersion::LATEST_PRODUCTION),
        timestamp_ms: 0,
        batch_bytes: usize::MAX,
        atomic_batch_bytes: usize::MAX,
    };
    batches(records, false, target).expect("the records should encode into batches")
}
