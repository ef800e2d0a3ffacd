//! Replica fetchers: the tasks that replicate partitions from their leaders.

mod apply;
mod link;
mod session;
mod side_fetch;
mod task;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_net::Connector;
use klamm_protocol::BrokerId;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Shared;
use super::hosted::HostedReplica;
use crate::settings::ReplicaFetchSettings;

/// The initial backoff after a partition fails to fetch; it doubles up to
/// `replica.fetch.backoff.ms`. It is short because most errors come from a brief metadata lag on
/// the leader.
const FIRST_BACKOFF: Duration = Duration::from_millis(20);

/// Manages the fetcher tasks.
pub(super) struct Fetchers {
    /// The inter-broker listener name.
    listener: String,
    connector: Arc<dyn Connector>,
    settings: ReplicaFetchSettings,
    tasks: Mutex<Tasks>,
}

/// Identifies one of the fetchers for a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FetcherId {
    leader: BrokerId,
    number: usize,
}

#[derive(Debug, Default)]
struct Tasks {
    lines: BTreeMap<FetcherId, (Arc<Fetcher>, JoinHandle<()>)>,
    by_place: HashMap<Place, FetcherId>,
}

/// The shared state of one fetcher task.
#[derive(Debug)]
struct Fetcher {
    leader: BrokerId,
    following: Mutex<Following>,
    /// Notified when a partition is added or changes.
    changed: Notify,
}

/// The partitions that a task fetches.
#[derive(Debug, Default)]
struct Following {
    by_place: HashMap<Place, Followed>,
    /// Partitions that were added, changed or removed since the task last computed fetch positions.
    dirty: BTreeSet<Place>,
    /// Partitions that are backing off.
    failed: BTreeSet<Place>,
}

/// A partition that a fetcher task replicates from its leader.
#[derive(Debug)]
struct Followed {
    hosted: Arc<HostedReplica>,
    /// The number of consecutive failures, which determines the backoff.
    failures: u32,
    not_before: Option<Instant>,
}

/// A partition whose next fetch position must be recomputed.
#[derive(Debug)]
struct Revised {
    place: Place,
    /// The number of consecutive failed fetches of the partition.
    failures: u32,
    /// The local replica; `None` if the partition was removed from the fetcher or is backing off.
    hosted: Option<Arc<HostedReplica>>,
}

impl fmt::Debug for Fetchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<FetcherId> = self.tasks().lines.keys().copied().collect();
        f.debug_tuple("Fetchers").field(&lines).finish()
    }
}

impl Fetchers {
    pub(super) fn new(
        listener: String,
        connector: Arc<dyn Connector>,
        settings: ReplicaFetchSettings,
    ) -> Self {
        Self {
            listener,
            connector,
            settings,
            tasks: Mutex::default(),
        }
    }

    /// Starts replicating each partition from the given leader, replacing any earlier fetcher
    /// assignment. Each fetcher receives all of its new partitions together, so its next request
    /// includes them all.
    pub(super) fn follow(
        &self,
        shared: &Arc<Shared>,
        followed: impl IntoIterator<Item = (BrokerId, Arc<HostedReplica>)>,
    ) {
        let mut lines: BTreeMap<FetcherId, Vec<Arc<HostedReplica>>> = BTreeMap::new();
        for (leader, hosted) in followed {
            let number = hosted.place.index.0.unsigned_abs() as usize;
            let number = number % self.settings.fetchers.max(1);
            lines
                .entry(FetcherId { leader, number })
                .or_default()
                .push(hosted);
        }
        let mut tasks = self.tasks();
        for (line, followed) in lines {
            for hosted in &followed {
                let place = hosted.place;
                if tasks.by_place.get(&place) != Some(&line) {
                    tasks.forget(place);
                }
                tasks.by_place.insert(place, line);
            }
            let fetcher = tasks.lines.get(&line).map(|(fetcher, _)| fetcher);
            match fetcher {
                Some(fetcher) => {
                    fetcher.follow(followed);
                    fetcher.changed.notify_one();
                }
                None => {
                    let fetcher = Arc::new(Fetcher {
                        leader: line.leader,
                        following: Mutex::default(),
                        changed: Notify::new(),
                    });
                    fetcher.follow(followed);
                    let run = task::run(Arc::downgrade(shared), Arc::clone(&fetcher));
                    tasks.lines.insert(line, (fetcher, tokio::spawn(run)));
                }
            }
        }
    }

    /// Tells a partition's fetcher to recompute the fetch position. Call this when something other
    /// than a Fetch response has changed the replica.
    pub(super) fn touch(&self, place: Place) {
        let tasks = self.tasks();
        if let Some(line) = tasks.by_place.get(&place)
            && let Some((fetcher, _)) = tasks.lines.get(line)
        {
            fetcher.following().dirty.insert(place);
        }
    }

    /// Stops fetching a partition.
    pub(super) fn forget(&self, place: Place) {
        self.tasks().forget(place);
    }

    /// Stops all fetcher tasks.
    pub(super) async fn stop(&self) {
        let lines = std::mem::take(&mut *self.tasks()).lines;
        for (_, task) in lines.into_values() {
            task.abort();
            // A cancellation error is expected.
            let _ = task.await;
        }
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tasks {
    fn forget(&mut self, place: Place) {
        if let Some(line) = self.by_place.remove(&place)
            && let Some((fetcher, _)) = self.lines.get(&line)
        {
            let mut following = fetcher.following();
            following.by_place.remove(&place);
            following.failed.remove(&place);
            following.dirty.insert(place);
        }
    }
}

impl Fetcher {
    fn following(&self) -> MutexGuard<'_, Following> {
        self.following
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn follow(&self, followed: Vec<Arc<HostedReplica>>) {
        let mut following = self.following();
        for hosted in followed {
            let place = hosted.place;
            let followed = Followed {
                hosted,
                failures: 0,
                not_before: None,
            };
            following.by_place.insert(place, followed);
            following.failed.remove(&place);
            following.dirty.insert(place);
        }
    }

    /// Marks these partitions so that the fetcher recomputes their fetch positions.
    fn renew(&self, places: BTreeSet<Place>) {
        self.following().dirty.extend(places);
    }

    /// Whether no partitions are assigned to this fetcher.
    fn is_idle(&self) -> bool {
        self.following().by_place.is_empty()
    }

    /// Delays a partition's next fetch after a failure, with exponential backoff up to `most`.
    fn failed(&self, place: Place, most: Duration) {
        let mut following = self.following();
        if let Some(followed) = following.by_place.get_mut(&place) {
            let wait = FIRST_BACKOFF * 2_u32.pow(followed.failures.min(10));
            followed.failures = followed.failures.saturating_add(1);
            followed.not_before = Some(Instant::now() + wait.min(most));
            following.failed.insert(place);
            following.dirty.insert(place);
        }
    }

    fn succeeded(&self, place: Place) {
        let mut following = self.following();
        if let Some(followed) = following.by_place.get_mut(&place) {
            followed.failures = 0;
            followed.not_before = None;
            following.failed.remove(&place);
            following.dirty.insert(place);
        }
    }
}

impl Following {
    /// Returns the partitions whose fetch position must be recomputed, and clears their dirty
    /// marks. These partitions have changed or have finished a retry backoff. Also returns the time
    /// at which the next backoff ends.
    fn take_dirty(&mut self, now: Instant) -> (Vec<Revised>, Option<Instant>) {
        let mut due = None;
        for place in &self.failed {
            let not_before = self.by_place.get(place).and_then(|it| it.not_before);
            match not_before.filter(|at| *at > now) {
                Some(at) => due = Some(due.map_or(at, |due: Instant| due.min(at))),
                None => {
                    self.dirty.insert(*place);
                }
            }
        }
        let dirty = std::mem::take(&mut self.dirty).into_iter();
        let dirty = dirty.map(|place| {
            let followed = self.by_place.get(&place);
            let followed = followed.filter(|it| it.not_before.is_none_or(|at| at <= now));
            if followed.is_some() {
                self.failed.remove(&place);
            }
            Revised {
                place,
                failures: followed.map_or(0, |followed| followed.failures),
                hosted: followed.map(|followed| Arc::clone(&followed.hosted)),
            }
        });
        (dirty.collect(), due)
    }
}
