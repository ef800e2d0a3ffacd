//! Queues the lookups by timestamp, and reuses their results.
//!
//! A lookup reads an old segment from a disk, and occupies a request handler meanwhile. Each broker
//! therefore has one queue, which sends one request at a time, and sizes it by the previous one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use klamm_plan::{FirstCovered, LogLimits, RecordSearch};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::logs::Logs;
use super::{LateReplica, LateReplicas, LogError, LogReport};
use crate::TopicPartition;
use crate::leadership::clock::ClusterClock;

/// Half of the time for which a covered record stays covered, so that it cannot expire meanwhile.
const MAX_AGE: Duration = Duration::from_secs(300);

/// A larger difference shows that a result was found by another clock, such as that of this host.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(60);

/// How long a request should take.
const REQUEST_TIME: Duration = Duration::from_secs(1);

/// The most lookups in one request, and the factor by which a request can exceed the previous one.
const MAX_LOOKUPS: usize = 50;
const MAX_GROWTH: usize = 8;

/// The queues of one [`Admin`](crate::Admin) and its clones.
#[derive(Clone, Default)]
pub(crate) struct Lookups {
    queues: Arc<Mutex<BTreeMap<BrokerId, Arc<tokio::sync::Mutex<Queue>>>>>,
    waiting: Arc<AtomicUsize>,
}

/// The lookups on one broker. A comparison holds its lock for as long as it sends any.
#[derive(Default)]
struct Queue {
    results: BTreeMap<(TopicPartition, LogLimits), Stored>,
    /// The number of lookups that the broker serves in [`REQUEST_TIME`], or zero if it is unknown.
    capacity: usize,
    /// The queue's own connection, so that a slow lookup delays no other request. It is kept after
    /// a failure, because it [waits](crate::blocked) for the late response.
    connection: Option<Logs>,
}

struct Stored {
    covered: FirstCovered,
    /// The replica for which the log was searched.
    replica: LateReplica,
    searched_at: SearchTime,
}

/// A search that has begun.
struct Running {
    search: RecordSearch,
    began_at: SearchTime,
}

/// When a search began, by the monotonic clock and by the clock that measures the records' ages.
#[derive(Clone, Copy)]
struct SearchTime {
    instant: Instant,
    cluster_ms: i64,
}

/// Counts replicas as waiting, until they are done or their comparison is cancelled.
struct Waiting<'a> {
    total: &'a AtomicUsize,
    own: usize,
}

impl Lookups {
    /// Returns the number of replicas that are waiting for a lookup.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Searches the broker's `logs` for the first record that the limits of each replica cover.
    /// Omits the partitions whose failure it adds to `report`.
    pub(super) async fn first_covered(
        &self,
        logs: &Logs,
        replicas: &LateReplicas,
        clock: &ClusterClock,
        report: &mut LogReport,
    ) -> BTreeMap<TopicPartition, FirstCovered> {
        let mut found = BTreeMap::new();
        if replicas.is_empty() {
            return found;
        }

        let mut waiting = Waiting::new(&self.waiting, replicas.len());
        let mut queue = self.queue(logs.broker()).lock_owned().await;
        queue
            .results
            .retain(|_, stored| stored.searched_at.is_current(clock));

        let mut unknown = Vec::new();
        for (name, replica) in replicas {
            match queue.results.get(&(name.clone(), replica.limits)) {
                Some(stored) if stored.holds_for(replica) => {
                    found.insert(name.clone(), stored.covered);
                    waiting.finish_one();
                }
                _ => unknown.push(name),
            }
        }

        if unknown.is_empty() {
            return found;
        }

        let mut unknown = unknown.into_iter();
        let mut running = BTreeMap::new();
        loop {
            let room = queue.request_size().saturating_sub(running.len());
            for name in unknown.by_ref().take(room) {
                running.insert(name.clone(), Running::new(&replicas[name], clock));
            }
            if running.is_empty() {
                queue.connection = None;
                return found;
            }

            if let Err(error) = queue.send(logs, &mut running, report).await {
                report.fail(error);
                return found;
            }

            running.retain(|name, Running { search, began_at }| {
                let has_failed = report.unreadable.contains_key(name);
                if !has_failed && search.next_lookup().is_some() {
                    return true;
                }

                if !has_failed {
                    let stored = Stored {
                        covered: search.result(),
                        replica: replicas[name].clone(),
                        searched_at: *began_at,
                    };
                    found.insert(name.clone(), stored.covered);
                    let key = (name.clone(), stored.replica.limits);
                    queue.results.insert(key, stored);
                }
                waiting.finish_one();
                false
            });
        }
    }

    fn queue(&self, broker: BrokerId) -> Arc<tokio::sync::Mutex<Queue>> {
        // Nothing panics while it holds this lock.
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.entry(broker).or_default().clone()
    }
}

impl Queue {
    fn request_size(&self) -> usize {
        self.capacity.clamp(1, MAX_LOOKUPS)
    }

    /// Sends one request, with the next lookup of as many searches as the broker's speed allows.
    async fn send(
        &mut self,
        logs: &Logs,
        running: &mut BTreeMap<TopicPartition, Running>,
        report: &mut LogReport,
    ) -> Result<(), LogError> {
        let size = self.request_size();
        let lookups: BTreeMap<_, _> = running
            .iter()
            .filter_map(|(name, running)| Some((name.clone(), running.search.next_lookup()?)))
            .take(size)
            .collect();

        let connection = logs.isolated(self.connection.take());
        let connection = self.connection.insert(connection);
        let sent_at = Instant::now();
        let mut records = match connection.look_up(&lookups, &mut report.unreadable).await {
            Ok(records) => records,
            Err(LogError::Denied(_)) if lookups.values().any(|&ms| ms == RecordSearch::NEWEST) => {
                for Running { search, .. } in running.values_mut() {
                    search.skip_newest();
                }
                return Ok(());
            }
            Err(error) => {
                self.capacity = 0;
                return Err(error);
            }
        };

        let rate = lookups.len() as f64 * REQUEST_TIME.div_duration_f64(sent_at.elapsed());
        self.capacity = (rate as usize).min(size * MAX_GROWTH);

        for (name, Running { search, .. }) in running.iter_mut().take(size) {
            search.record(records.remove(name));
        }
        Ok(())
    }
}

impl Stored {
    fn holds_for(&self, replica: &LateReplica) -> bool {
        let is_same_log = self.replica.version == replica.version
            && self.replica.missing.start == replica.missing.start;

        // Records that were appended after a search without a result can be missing by now.
        let is_searched =
            self.covered.record.is_some() || replica.missing.end <= self.replica.missing.end;

        is_same_log && is_searched
    }
}

impl Running {
    fn new(replica: &LateReplica, clock: &ClusterClock) -> Self {
        let began_at = SearchTime {
            instant: Instant::now(),
            cluster_ms: clock.now_ms(),
        };
        Self {
            search: RecordSearch::new(replica.limits, replica.missing.start, began_at.cluster_ms),
            began_at,
        }
    }
}

impl SearchTime {
    /// Whether the search is recent, and `clock` has run steadily since.
    fn is_current(self, clock: &ClusterClock) -> bool {
        let age = self.instant.elapsed();
        let counted_ms = i128::from(clock.now_ms()) - i128::from(self.cluster_ms);
        let difference_ms = counted_ms.abs_diff(age.as_millis().cast_signed());

        age < MAX_AGE && difference_ms <= MAX_CLOCK_DIFFERENCE.as_millis()
    }
}

impl<'a> Waiting<'a> {
    fn new(total: &'a AtomicUsize, own: usize) -> Self {
        total.fetch_add(own, Ordering::Relaxed);
        Self { total, own }
    }

    fn finish_one(&mut self) {
        self.own -= 1;
        self.total.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Ordering::Relaxed);
    }
}
