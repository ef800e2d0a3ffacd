//! Passes metadata updates from the task that replays the metadata log to the task that applies
//! them to the broker.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

use super::{MetadataDelta, Published};

/// A mailbox of metadata updates. Unread updates are merged, so it holds at most one image.
#[derive(Clone, Debug, Default)]
pub(crate) struct Feed(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    next: Mutex<Option<(Published, MetadataDelta)>>,
    filled: Notify,
}

impl Feed {
    /// Replaces any unread image with `published`, and merges `delta` into the unread changes.
    pub(crate) fn put(&self, published: Published, delta: MetadataDelta) {
        {
            let mut next = self.0.next.lock().unwrap_or_else(PoisonError::into_inner);
            let mut all = next.take().map(|(_, delta)| delta).unwrap_or_default();
            all.merge(delta);
            *next = Some((published, all));
        }
        self.0.filled.notify_one();
    }

    /// Whether an unread metadata update is waiting.
    pub(crate) fn has_update(&self) -> bool {
        let next = self.0.next.lock().unwrap_or_else(PoisonError::into_inner);
        next.is_some()
    }

    /// Waits for the next update.
    pub(crate) async fn next(&self) -> (Published, MetadataDelta) {
        loop {
            let next = {
                let mut next = self.0.next.lock().unwrap_or_else(PoisonError::into_inner);
                next.take()
            };
            match next {
                Some(next) => return next,
                None => self.0.filled.notified().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::Offset;

    fn published(end: i64) -> Published {
        Published {
            end: Offset(end),
            ..Published::default()
        }
    }

    #[tokio::test]
    async fn queued_metadata_updates_are_merged_into_one_delta_for_the_latest_offset() {
        let feed = Feed::default();
        feed.put(published(1), MetadataDelta::All);
        feed.put(published(2), MetadataDelta::default());
        let (news, delta) = feed.next().await;
        assert_eq!((news.end, delta), (Offset(2), MetadataDelta::All));
        let (waits, ()) = tokio::join!(feed.next(), async {
            feed.put(published(3), MetadataDelta::default());
        });
        assert_eq!(waits.0.end, Offset(3));
        assert!(waits.1.is_empty());
    }
}
