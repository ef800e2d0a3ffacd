//! The metadata as a broker follows it whose node is a controller as well: it reads the controller's
//! log.

use klamm_protocol::Offset;
use tokio::sync::oneshot;

use super::feed::Feed;
use super::follower::Follower;
use crate::quorum::shared::LocalLog;
use crate::quorum::{Loaded, StoreError};

/// Follows the log of its own node's controller.
#[derive(Debug)]
pub(crate) struct Combined {
    shared: LocalLog,
    /// Nothing until the files were read for the first time.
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

    /// Runs until it is told to stop, or cannot go on.
    pub(crate) async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Result<(), StoreError> {
        loop {
            self.follow()?;
            let changed = tokio::select! {
                biased;
                _ = &mut stop => return Ok(()),
                changed = self.shared.progress.changed() => changed,
            };
            if changed.is_err() {
                // The controller has ended, and it is the controller's to say why.
                let _ = stop.await;
                return Ok(());
            }
        }
    }

    /// Takes what is committed, and hands it on.
    fn follow(&mut self) -> Result<(), StoreError> {
        loop {
            let progress = *self.shared.progress.borrow_and_update();
            let start = self.start();
            if progress.committed < start {
                // A snapshot takes the place of the log, which is told in a moment.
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
                // What was to be read was removed meanwhile: a later snapshot has it.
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
                follower.tell(progress.kraft_version, &self.feed);
            }
            return Ok(());
        }
    }

    /// Where the log begins. It moves before what is no more needed goes.
    fn start(&self) -> Offset {
        self.shared.store.log().start()
    }
}

#[cfg(test)]
mod tests;
