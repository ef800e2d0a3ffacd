//! Shutdown: closes the logs and writes the clean shutdown markers.

use std::sync::{Arc, PoisonError};

use klamm_log::{LogError, OffsetCheckpoint};

use super::hosted::{HostedReplica, ReplicaContext};
use super::log_dir::{CHECKPOINTS, LogDir};
use super::{Replicas, Shared, periodic, producers};

impl Replicas {
    /// Stops serving, flushes all logs and marks each successfully closed directory as clean.
    pub(crate) async fn close(self) {
        let _ = self.0.closing.send(true);
        self.0.fetchers.stop().await;
        self.blocking(|shared| shared.close()).await;
    }
}

impl Shared {
    fn close(&self) {
        let over = self.publishing_stopped.lock();
        *over.unwrap_or_else(PoisonError::into_inner) = true;
        let over = self.periodic_stopped.write();
        *over.unwrap_or_else(PoisonError::into_inner) = true;
        for checkpoint in CHECKPOINTS {
            if checkpoint != OffsetCheckpoint::RecoveryPoint {
                periodic::checkpoint(self, checkpoint);
            }
        }
        let context = self.context();
        let hosted = self.all_hosted();
        for dir in &self.dirs {
            if dir.is_failed() {
                continue;
            }
            let inside = hosted.iter().filter(|hosted| Arc::ptr_eq(&hosted.dir, dir));
            if let Err(error) = self.close_dir(dir, inside, &context) {
                tracing::error!(
                    dir = %dir.path().display(), %error,
                    "failed to close log directory; it will be recovered at the next startup"
                );
            }
        }
    }

    fn close_dir<'h>(
        &self,
        dir: &Arc<LogDir>,
        inside: impl Iterator<Item = &'h Arc<HostedReplica>>,
        context: &ReplicaContext,
    ) -> Result<(), LogError> {
        let mut points = Vec::new();
        for hosted in inside {
            let end = hosted.end(context, |state| {
                let end = state.log.finish()?;
                producers::save(&mut state.log, state.replica.producers()).map(|()| end)
            })?;
            points.push(periodic::entry(&hosted.name, end));
        }
        // Also close the logs that were loaded but never assigned.
        for found in self.found().values_mut() {
            if Arc::ptr_eq(&found.dir, dir) {
                let end = found.opened.log.finish()?;
                points.push(periodic::entry(&found.name, end));
            }
        }
        dir.changed();
        dir.checkpoint(OffsetCheckpoint::RecoveryPoint, || points.clone())?;
        let epoch = self.broker_epoch();
        dir.mark_clean((epoch.0 >= 0).then_some(epoch.0))
    }
}

#[cfg(test)]
impl Replicas {
    /// Simulates a crash: stops without flushing or writing checkpoints.
    pub(super) async fn kill(self) {
        let _ = self.0.closing.send(true);
        self.0.fetchers.stop().await;
        while Arc::strong_count(&self.0) > 1 {
            tokio::task::yield_now().await;
        }
    }
}
