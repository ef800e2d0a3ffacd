//! The metadata source of a combined node's broker, which reads the local controller's log.

use klamm_protocol::Offset;
use tokio::sync::oneshot;

use super::feed::Feed;
use super::follower::Follower;
use crate::quorum::shared::LocalLog;
use crate::quorum::{Loaded, StoreError};

/// Follows the local controller's metadata log.
#[derive(Debug)]
pub(crate) struct Combined {
    shared: LocalLog,
    /// The state of metadata replay. `None` until the snapshot and log are loaded.
    follower: Option<Follower>,
    feed: Feed,
}

impl Combined {
    pub(crate) fn new(shared: LocalLog, feed: Feed) -> Self {
        Self {
            shared,
            follower: None,
            feed,
        }
    }

    /// Replays and publishes metadata as the local controller commits it, until `stop` fires or a
    /// storage error occurs.
    pub(crate) async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Result<(), StoreError> {
        loop {
            self.follow()?;
            let changed = tokio::select! {
                biased;
                _ = &mut stop => return Ok(()),
                changed = self.shared.progress.changed() => changed,
            };
            if changed.is_err() {
                // The controller has exited and reports its own error.
                let _ = stop.await;
                return Ok(());
            }
        }
    }

    /// Replays newly committed records and publishes the result.
    fn follow(&mut self) -> Result<(), StoreError> {
        loop {
            let progress = *self.shared.progress.borrow_and_update();
            let start = self.start();
            if progress.committed < start {
                // A snapshot is replacing the log; another notification follows.
                return Ok(());
            }
            let followed = match &mut self.follower {
                Some(follower) if follower.end() >= start => {
                    let store = &self.shared.store;
                    let up_to = progress.committed;
                    let visited = store.visit_log(follower.end(), up_to, &mut |batch| {
                        follower.take(batch).map_err(store.replay_error())
                    });
                    visited.map(|()| true)
                }
                _ => {
                    let loaded = self.shared.store.load(progress.committed);
                    loaded.map(|Loaded { loader, .. }| {
                        self.follower = Some(Follower::new(loader, progress.committed));
                        self.start() == start
                    })
                }
            };
            match followed {
                Ok(true) => {}
                // The records were deleted concurrently; reload from a newer snapshot.
                Ok(false) => {
                    self.follower = None;
                    continue;
                }
                Err(_) if self.start() != start => {
                    self.follower = None;
                    continue;
                }
                Err(error) => return Err(error),
            }
            if let Some(follower) = &mut self.follower {
                follower.publish(progress.kraft_version, &self.feed);
            }
            return Ok(());
        }
    }

    /// The metadata log's start offset. The controller advances this offset before it deletes old
    /// files. If the offset changes during a read, the files being read may have been deleted.
    fn start(&self) -> Offset {
        self.shared.store.log().start()
    }
}

#[cfg(test)]
mod tests;
