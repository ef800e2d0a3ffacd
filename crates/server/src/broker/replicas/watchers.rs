//! Wakes waiting fetches when a partition changes.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use klamm_protocol::BrokerId;
use tokio::sync::Notify;

/// A fetch session's subscription to partition changes.
#[derive(Debug)]
pub(super) struct Watch {
    /// The follower's id; `None` for a consumer.
    follower: Option<BrokerId>,
    /// The time of the last fetch, in milliseconds since the node started.
    asked_at_ms: AtomicU64,
    /// The partitions that changed, identified by the keys that the fetch session subscribed with.
    changed: Mutex<Vec<u64>>,
    /// Whether the waiting fetch must complete immediately.
    is_recalled: AtomicBool,
    /// Whether this fetch session is registered in `Recalls`. Registration lets the broker respond
    /// early to the session's waiting Fetch.
    is_listed: AtomicBool,
    wakes: Notify,
}

impl Watch {
    pub(super) fn new(follower: Option<BrokerId>) -> Self {
        Self {
            follower,
            asked_at_ms: AtomicU64::new(0),
            changed: Mutex::default(),
            is_recalled: AtomicBool::new(false),
            is_listed: AtomicBool::new(false),
            wakes: Notify::new(),
        }
    }

    /// Records `now` as the last fetch time for all partitions in the fetch session.
    pub(super) fn asked(&self, now: Duration) {
        let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.asked_at_ms.fetch_max(now, Ordering::Relaxed);
    }

    /// Takes the keys of the partitions that changed since the last call.
    pub(super) fn take_changed(&self) -> Vec<u64> {
        std::mem::take(&mut *self.changed())
    }

    /// The follower's id; `None` for a consumer.
    pub(super) fn follower(&self) -> Option<BrokerId> {
        self.follower
    }

    /// Makes the waiting fetch complete immediately.
    pub(super) fn recall(&self) {
        self.is_recalled.store(true, Ordering::Release);
        self.wakes.notify_one();
    }

    /// Resets the "respond immediately" flag at the start of a new Fetch.
    ///
    /// Returns false on the first call only. The caller must then register this subscription in
    /// `Recalls`, the list of follower fetches that the broker can complete early.
    pub(super) fn clear_recall(&self) -> bool {
        self.is_recalled.store(false, Ordering::Release);
        self.is_listed.swap(true, Ordering::Relaxed)
    }

    /// Whether the waiting fetch must complete immediately.
    pub(super) fn is_recalled(&self) -> bool {
        self.is_recalled.load(Ordering::Acquire)
    }

    /// Waits until a subscribed partition changes or the Fetch must complete early. Returns
    /// immediately if a notification is pending.
    pub(super) async fn wait(&self) {
        self.wakes.notified().await;
    }

    /// Reports a change of the partition that the fetch session calls `name`.
    fn notify(&self, name: u64) {
        self.changed().push(name);
        self.wakes.notify_one();
    }

    fn changed(&self) -> MutexGuard<'_, Vec<u64>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The fetch sessions that are waiting for this partition to change. The `u64` is the partition's
/// id within that session.
#[derive(Debug, Default)]
pub(super) struct Watchers(Vec<(Weak<Watch>, u64)>);

impl Watchers {
    /// Subscribes a fetch session to the partition's next change. `name` is the session's key for
    /// the partition.
    pub(super) fn add(&mut self, watch: &Arc<Watch>, name: u64) {
        if self.0.len() == self.0.capacity() {
            // Prune dropped watches, keeping the list within twice the number of live ones.
            self.0.retain(|(watch, _)| watch.strong_count() > 0);
            // A session that removes and re-adds the partition subscribes again with a higher key.
            self.0
                .sort_unstable_by_key(|(watch, name)| (watch.as_ptr(), Reverse(*name)));
            self.0.dedup_by_key(|(watch, _)| watch.as_ptr());
        }
        self.0.push((Arc::downgrade(watch), name));
    }

    /// Notifies all subscribed fetch sessions that the partition changed, and unsubscribes them.
    pub(super) fn wake(&mut self) {
        for (watch, name) in self.0.drain(..) {
            if let Some(watch) = watch.upgrade() {
                watch.notify(name);
            }
        }
    }

    /// Like [`Self::wake`], but only for the other fetch sessions of the follower of `session`.
    pub(super) fn wake_other_sessions(&mut self, session: &Arc<Watch>) {
        let Some(follower) = session.follower else {
            return;
        };

        self.0.retain(|(watch, name)| match watch.upgrade() {
            Some(other) if other.follower == Some(follower) && !Arc::ptr_eq(&other, session) => {
                other.notify(*name);
                false
            }
            _ => true,
        });
    }

    /// The followers waiting for this partition to change, with their last fetch times.
    pub(super) fn followers(&self) -> impl Iterator<Item = (BrokerId, Duration)> {
        self.0.iter().filter_map(|(watch, _)| {
            let watch = watch.upgrade()?;
            let at = Duration::from_millis(watch.asked_at_ms.load(Ordering::Relaxed));
            Some((watch.follower?, at))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_fetches_are_pruned_from_a_partitions_list_of_delayed_fetches() {
        let mut watchers = Watchers::default();
        let waits = Arc::new(Watch::new(None));
        watchers.add(&waits, 7);
        for _ in 0..1_000 {
            watchers.add(&Arc::new(Watch::new(None)), 1);
        }
        assert!(
            watchers.0.capacity() < 10,
            "finished fetches must be pruned, but the list's capacity is {}",
            watchers.0.capacity()
        );
        watchers.wake();
        assert!(watchers.0.is_empty());
        assert_eq!(waits.take_changed(), [7]);
        assert!(waits.take_changed().is_empty());
        // A wake-up before the wait is not lost.
        let woken = std::pin::pin!(waits.wait());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(woken.poll(&mut context).is_ready());
    }

    #[test]
    fn partition_lists_a_follower_as_waiting_only_until_its_delayed_fetch_is_woken() {
        let mut watchers = Watchers::default();
        let follower = Arc::new(Watch::new(Some(BrokerId(2))));
        watchers.add(&follower, 1);
        let consumer = Arc::new(Watch::new(None));
        watchers.add(&consumer, 1);
        follower.asked(Duration::from_secs(3));
        let followers: Vec<_> = watchers.followers().collect();
        assert_eq!(followers, [(BrokerId(2), Duration::from_secs(3))]);
        watchers.wake();
        assert_eq!(watchers.followers().count(), 0);
    }

    #[test]
    fn repeated_fetch_session_subscriptions_to_a_partition_do_not_accumulate() {
        let mut watchers = Watchers::default();
        let sessions = [None; 2].map(Watch::new).map(Arc::new);
        for watch in &sessions {
            (0..1_000).for_each(|key| watchers.add(watch, key));
        }
        assert!(
            watchers.0.len() < 10,
            "repeated fetch session subscriptions must be pruned, but {} remain",
            watchers.0.len()
        );
        watchers.wake();
        assert!(
            sessions
                .iter()
                .all(|watch| watch.take_changed().contains(&999))
        );
    }
}
