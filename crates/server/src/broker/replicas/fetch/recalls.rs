//! Followers that wait for records are to ask anew when this broker begins to lead what they follow:
//! what they ask for next has the new partitions in it.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use klamm_metadata::{Image, Place};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::super::watchers::Watch;

/// The least that a follower waits which may not know yet what it is to ask for.
const SHORTEST: Duration = Duration::from_millis(5);

/// The followers that wait, and when there was more for them to ask for.
#[derive(Debug, Default)]
pub(crate) struct Recalls(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// When there was more last, for each follower.
    at: HashMap<BrokerId, Instant>,
    waiting: Vec<Weak<Watch>>,
}

impl Recalls {
    /// A follower asks, and may wait. Says how long it does at most: a follower that has heard of the
    /// metadata later than this broker did asks once more without what is new. It waits no longer
    /// than that has been new, so that it is late by no more than twice its own delay, and asks a few
    /// times and not forever if it never asks for what is new.
    pub(super) fn begin(&self, watch: &Arc<Watch>, now: Instant) -> Option<Duration> {
        let follower = watch.follower()?;
        let mut inner = self.inner();
        if !watch.obey() {
            if inner.waiting.len() == inner.waiting.capacity() {
                // Those that are gone make room.
                inner.waiting.retain(|known| known.strong_count() > 0);
            }
            inner.waiting.push(Arc::downgrade(watch));
        }
        let at = inner.at.get(&follower)?;
        Some(now.saturating_duration_since(*at).max(SHORTEST))
    }

    /// There is more for these followers to ask for.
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

/// The brokers that have something to fetch from this one which they had not before.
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
    fn waits_grow_with_the_time_since_there_was_more() {
        let recalls = Recalls::default();
        let begun = Instant::now();
        let watch = Arc::new(Watch::new(Some(ME)));
        assert_eq!(recalls.begin(&watch, begun), None);
        recalls.recall(&BTreeSet::from([BrokerId(3)]), begun);
        assert!(!watch.is_recalled());
        recalls.recall(&BTreeSet::from([ME]), begun);
        assert!(watch.is_recalled());
        // All waits of one that never hears of it, while it waits half a second as a rule.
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
    fn consumers_wait_on() {
        let recalls = Recalls::default();
        let watch = Arc::new(Watch::new(None));
        assert_eq!(recalls.begin(&watch, Instant::now()), None);
        assert!(recalls.inner().waiting.is_empty());
    }

    #[test]
    fn those_that_are_gone_make_room() {
        let recalls = Recalls::default();
        let watch = Arc::new(Watch::new(Some(ME)));
        for _ in 0..100 {
            recalls.begin(&watch, Instant::now());
            recalls.begin(&Arc::new(Watch::new(Some(ME))), Instant::now());
        }
        assert!(recalls.inner().waiting.capacity() < 10);
    }
}
