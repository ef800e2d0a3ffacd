//! Replicas are closed, and their directories are marked as clean.

use std::sync::{Arc, PoisonError};

use klamm_log::{LogError, OffsetCheckpoint};

use super::hosted::{Hosted, Moment};
use super::log_dir::LogDir;
use super::opening::CHECKPOINTS;
use super::{Replicas, Shared, producers, rounds};

impl Replicas {
    /// Stops: nobody is served any more, and all that was written is on the disk. Directories in
    /// which that worked are marked as clean.
    pub(crate) async fn close(self) {
        let _ = self.0.closing.send(true);
        self.0.fetchers.stop().await;
        self.blocking(|shared| shared.close()).await;
    }
}

impl Shared {
    fn close(&self) {
        let over = self.publishing_is_over.lock();
        *over.unwrap_or_else(PoisonError::into_inner) = true;
        let over = self.rounds_are_over.lock();
        *over.unwrap_or_else(PoisonError::into_inner) = true;
        for checkpoint in CHECKPOINTS {
            if checkpoint != OffsetCheckpoint::RecoveryPoint {
                rounds::checkpoint(self, checkpoint);
            }
        }
        let moment = self.moment();
        let hosted = self.all_hosted();
        for dir in &self.dirs {
            if dir.is_failed() {
                continue;
            }
            let inside = hosted.iter().filter(|hosted| Arc::ptr_eq(&hosted.dir, dir));
            if let Err(error) = self.close_dir(dir, inside, &moment) {
                tracing::error!(
                    dir = %dir.path().display(), %error,
                    "the directory could not be closed; the next start recovers it"
                );
            }
        }
    }

    fn close_dir<'h>(
        &self,
        dir: &Arc<LogDir>,
        inside: impl Iterator<Item = &'h Arc<Hosted>>,
        moment: &Moment,
    ) -> Result<(), LogError> {
        let mut points = Vec::new();
        for hosted in inside {
            let end = hosted.end(moment, |state| {
                producers::save(&state.log, state.replica.producers())?;
                state.log.finish()
            })?;
            points.push(rounds::entry(&hosted.name, end));
        }
        // Logs that the metadata did not ask for in this run are as they were opened.
        for found in self.found().values_mut() {
            if Arc::ptr_eq(&found.dir, dir) {
                let end = found.opened.log.finish()?;
                points.push(rounds::entry(&found.name, end));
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
    /// Ends as a killed process does: files stay as they are.
    pub(super) async fn kill(self) {
        let _ = self.0.closing.send(true);
        self.0.fetchers.stop().await;
        while Arc::strong_count(&self.0) > 1 {
            tokio::task::yield_now().await;
        }
    }
}
