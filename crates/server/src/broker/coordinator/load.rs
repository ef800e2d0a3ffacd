//! Rebuilds a coordinator from its partition's log.

use klamm_coordinator::{Coordinator, ReplayError, replay};
use klamm_protocol::records::Batches;
use klamm_protocol::{ErrorCode, Offset};
use thiserror::Error;

use super::{Host, Hosted, Leadership};
use crate::broker::replicas::LeaderLog;
use crate::os::joined;

/// A coordinator whose state reflects its whole log.
pub(super) struct Loaded<C> {
    pub(super) coordinator: C,
    pub(super) log: LeaderLog,
    pub(super) log_end: Offset,
}

#[derive(Debug, Error)]
pub(super) enum LoadError {
    /// The replica is not open yet, is offline, is no longer the leader, or is corrupt.
    #[error("failed to read the log: {0}")]
    Read(ErrorCode),
    #[error("failed to replay the batch at offset {offset}: {source}")]
    Corrupt { offset: Offset, source: ReplayError },
}

pub(super) async fn load<C: Hosted>(
    host: &Host<C>,
    leadership: Leadership,
) -> Result<Loaded<C>, LoadError> {
    let Leadership {
        partition, epoch, ..
    } = leadership;
    let (host, config) = (&host.0, host.0.config);
    let log = host
        .replicas
        .partition(config.topic, partition.0, Some(epoch));
    let log = log.map_err(LoadError::Read)?;
    let offsets = log.offsets().map_err(LoadError::Read)?;
    let loaded = Loaded {
        coordinator: host.driver.create(partition, epoch),
        log,
        log_end: offsets.end,
    };
    if offsets.start == offsets.end {
        return Ok(loaded);
    }
    let _permit = host.loading.acquire().await;
    let replay = move || loaded.replay_from(offsets.start, config.load_buffer_size);
    joined(tokio::task::spawn_blocking(replay)).await
}

impl<C: Coordinator> Loaded<C> {
    fn replay_from(mut self, mut offset: Offset, buffer_size: usize) -> Result<Self, LoadError> {
        while offset < self.log_end {
            let bytes = self.log.read(offset, buffer_size);
            let start = offset;
            for batch in Batches::new(bytes.map_err(LoadError::Read)?) {
                let corrupt = |source| LoadError::Corrupt { offset, source };
                let batch = batch.map_err(ReplayError::from).map_err(corrupt)?;
                replay(&mut self.coordinator, &batch).map_err(corrupt)?;
                offset = Offset(batch.last_offset().0 + 1);
            }
            if offset == start {
                // A read returns at least one batch, so compaction has removed the rest.
                break;
            }
        }
        Ok(self)
    }
}
