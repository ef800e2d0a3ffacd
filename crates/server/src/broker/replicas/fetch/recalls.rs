//! Completes a follower's waiting Fetch early, which this module calls a "recall".
//!
//! A recall happens when this broker becomes the leader of another partition that the follower
//! replicates. The follower can then send a new Fetch that includes the partition.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use klamm_metadata::{Image, Place};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::super::watchers::Watch;

/// The lower bound on the shortened wait time of a follower's Fetch. `Recalls::begin` shortens the
/// wait after this broker becomes the leader of another partition that the follower replicates.
const MIN_WAIT: Duration = Duration::from_millis(5);

/// Tracks the followers' long-polling Fetch requests. When this broker becomes a partition's
/// leader, it responds early to the waiting requests of that partition's followers. This is called
/// a "recall", and lets each follower add the partition to its next Fetch.
#[derive(Debug, Default)]
pub(crate) struct Recalls(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// For each follower, the last time that this broker ended the follower's long-polling Fetch
    /// requests early.
    at: HashMap<BrokerId, Instant>,
    waiting: Vec<Weak<Watch>>,
}

impl Recalls {
    /// Registers a follower's Fetch so that it can be completed early ("recalled") when the
    /// follower has a new partition to fetch. Returns the longest time that this Fetch may wait, or
    /// `None` for a consumer or a follower that has never been recalled.
    ///
    /// A recalled follower may have stale metadata, and then sends another Fetch without the new
    /// partition. The wait limit keeps that Fetch short. The limit equals the time since the last
    /// recall, so each wait is twice as long as the previous one. If the follower's metadata
    /// arrives after time `t`, the follower adds the partition within `2t`. If the metadata never
    /// arrives, the doubling acts as exponential backoff.
    pub(super) fn begin(&self, watch: &Arc<Watch>, now: Instant) -> Option<Duration> {
        let follower = watch.follower()?;
        let mut inner = self.inner();
        if !watch.clear_recall() {
            if inner.waiting.len() == inner.waiting.capacity() {
                // Prune dropped watches.
                inner.waiting.retain(|known| known.strong_count() > 0);
            }
            inner.waiting.push(Arc::downgrade(watch));
        }
        let at = inner.at.get(&follower)?;
        Some(now.saturating_duration_since(*at).max(MIN_WAIT))
    }

    /// Completes the waiting fetches of these followers.
    pub(in super::super) fn recall(&self, followers: &BTreeSet<BrokerId>, now: Instant) {
        if followers.is_empty() {
            return;
        }
        let mut inner = self.inner();
        inner.at.extend(followers.iter().map(|id| (*id, now)));
        for watch in inner.waiting.iter().filter_map(Weak::upgrade) {
            if watch.follower().is_some_and(|id| followers.contains(&id)) {
                watch.recall();
            }
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the followers that have a new partition to fetch from this broker.
pub(in super::super) fn newly_led(
    leader: BrokerId,
    before: &Image,
    image: &Image,
    places: &BTreeSet<Place>,
) -> BTreeSet<BrokerId> {
    let mut found = BTreeSet::new();
    for place in places {
        let led = |image: &Image| {
            let partition = image.topics().partition(*place)?;
            let is_led = partition.leader() == leader;
            is_led.then(|| (partition.leader_epoch(), partition.replicas().clone()))
        };
        let Some((epoch, replicas)) = led(image) else {
            continue;
        };
        let known = led(before).filter(|(known, _)| *known == epoch);
        let is_new = |id: &BrokerId| match &known {
            Some((_, replicas)) => !replicas.contains(id),
            None => true,
        };
        found.extend(replicas.iter().copied().filter(is_new));
    }
    found.remove(&leader);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: BrokerId = BrokerId(2);

    #[test]
    fn follower_fetch_wait_is_capped_after_an_election_and_the_cap_doubles_from_5_ms() {
        let recalls = Recalls::default();
        let begun = Instant::now();
        let watch = Arc::new(Watch::new(Some(ME)));
        assert_eq!(recalls.begin(&watch, begun), None);
        recalls.recall(&BTreeSet::from([BrokerId(3)]), begun);
        assert!(!watch.is_recalled());
        recalls.recall(&BTreeSet::from([ME]), begun);
        assert!(watch.is_recalled());
        // A follower with a 500 ms maximum wait that never learns of the election.
        let mut at = begun;
        let mut waits = Vec::new();
        loop {
            let wait = recalls.begin(&watch, at).unwrap();
            assert!(!watch.is_recalled());
            if wait >= Duration::from_millis(500) {
                break;
            }
            waits.push(wait.as_millis());
            at += wait;
        }
        assert_eq!(waits, [5, 5, 10, 20, 40, 80, 160, 320]);
    }

    #[test]
    fn consumer_fetch_is_not_completed_early_by_an_election() {
        let recalls = Recalls::default();
        let watch = Arc::new(Watch::new(None));
        assert_eq!(recalls.begin(&watch, Instant::now()), None);
        assert!(recalls.inner().waiting.is_empty());
    }

    #[test]
    fn finished_follower_fetches_are_pruned_from_the_list_of_delayed_fetches() {
        let recalls = Recalls::default();
        let watch = Arc::new(Watch::new(Some(ME)));
        for _ in 0..100 {
            recalls.begin(&watch, Instant::now());
            recalls.begin(&Arc::new(Watch::new(Some(ME))), Instant::now());
        }
        assert!(recalls.inner().waiting.capacity() < 10);
    }
}
