//! Decides whether a live broker has a fault.
//!
//! An overloaded broker also leaves probes unanswered, and a background fsync also blocks threads
//! on a healthy disk. Each fault therefore needs all of its signs, for the whole timeout.
//!
//! Under XFS, appends to a hung device reach the page cache for minutes, so no request thread
//! blocks. The first thread to block is often the one that applies or replicates the metadata log.
//! A controller syncs that log, so a combined node stalls at the next no-op record even though it
//! serves every request. Its stall counts only once it holds up a metadata change, or the
//! broker stops responding.
//!
//! A freeze also needs a silence of `broker.heartbeat.interval.ms` plus 500 ms, and that no request
//! thread waits for a CPU.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::Offset;

use crate::{Blocked, BlockedThread, Decision, Evidence, Observation, Responsiveness, Settings};

/// How long a probe write is pending before the guard samples the broker's I/O.
const SUSPICION: Duration = Duration::from_millis(100);
/// The minimum interval between two I/O samples.
const IO_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum interval between two samples of the sockets, which list every file descriptor.
const SENDS_INTERVAL: Duration = Duration::from_millis(400);
/// How late a heartbeat may be. A broker that is blocked on its disk sends nothing else, and must
/// not seem frozen between two of them.
const HEARTBEAT_SLACK: Duration = Duration::from_millis(500);
/// The age at which a sample, a response or the metadata no longer justifies an action.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);

/// Collects the evidence of a freeze and of a hung disk.
#[derive(Debug)]
pub(crate) struct Detector {
    timeout: Duration,
    min_silence: Duration,
    /// Earlier time does not count against the broker.
    since: Duration,
    sampled_at: Duration,
    threads: Unchanged<BlockedThread>,
    /// The broker's metadata offset, while the guard knows a later one.
    lagging_offset: Unchanged<Offset>,
    progress: Option<MetadataProgress>,
    writes: Unchanged<PendingWrite>,
}

/// The broker's position in the metadata log. Apache Kafka reports an offset before it applies the
/// records up to it, so only the next offset proves that it has applied them.
#[derive(Clone, Copy, Debug)]
struct MetadataProgress {
    reported: Offset,
    /// The previous reported offset, or at first the one just before `reported`.
    applied: Offset,
}

/// A probe write, and the state of its device.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PendingWrite {
    directory: usize,
    since: Duration,
    device_writes: Option<u64>,
}

/// The values of the latest sample, each with the time since which every sample has had it.
#[derive(Debug)]
struct Unchanged<T>(BTreeMap<T, Duration>);

impl Detector {
    /// Creates a detector that knows nothing about the time before `now`.
    pub(crate) fn new(settings: &Settings, now: Duration) -> Self {
        Self {
            timeout: settings.timeout,
            min_silence: settings
                .timeout
                .max(settings.heartbeat_interval + HEARTBEAT_SLACK),
            since: now,
            sampled_at: now,
            threads: Unchanged(BTreeMap::new()),
            lagging_offset: Unchanged(BTreeMap::new()),
            progress: None,
            writes: Unchanged(BTreeMap::new()),
        }
    }

    /// Records new samples, and requests the next ones. A healthy broker is not sampled.
    pub(crate) fn observe(&mut self, seen: &Observation, decision: &mut Decision) {
        let previous = self.progress.map(|it| it.reported);
        if let Some(reported) = seen.process.metadata_offset
            && previous != Some(reported)
        {
            let applied = previous.unwrap_or(Offset(reported.0.saturating_sub(1)));
            self.progress = Some(MetadataProgress { reported, applied });
        }
        let pending = seen.directories.iter().filter_map(|it| it.pending_since);
        let is_suspect = pending.min().is_some_and(|at| seen.age(at) >= SUSPICION);
        let sample = seen.process.io.as_ref();
        if let Some(sample) = sample.filter(|it| it.at > self.sampled_at) {
            let directories = seen.directories.iter().zip(&sample.device_writes);
            let writes = directories.enumerate().filter_map(|(index, (it, writes))| {
                Some(PendingWrite {
                    directory: index,
                    since: it.pending_since.filter(|since| *since <= sample.at)?,
                    device_writes: *writes,
                })
            });
            self.writes.update(writes, sample.at);
            self.threads.update(sample.blocked.clone(), sample.at);
            let offset = seen.process.metadata_offset;
            let lagging = offset.filter(|_| offset < seen.latest_offset());
            self.lagging_offset.update(lagging, sample.at);
            self.sampled_at = sample.at;
        }
        if !is_suspect {
            self.threads.0.clear();
            self.lagging_offset.0.clear();
            self.writes.0.clear();
        }
        decision.sample_io = is_suspect && seen.age(self.sampled_at) >= IO_INTERVAL;

        // After a send, a new sample cannot show a freeze until the timeout has passed.
        let is_due = seen.process.sends.is_none_or(|sample| {
            let wait = self.min_silence.saturating_sub(sample.silence);
            seen.age(sample.at) >= wait.max(SENDS_INTERVAL)
        });
        decision.sample_sends = is_due && self.unanswered(seen, seen.now).is_some();
    }

    /// Whether the latest sample shows that the process sends data.
    pub(crate) fn has_sent(&self, seen: &Observation) -> bool {
        seen.process
            .sends
            .is_some_and(|it| it.silence < self.min_silence)
    }

    /// The evidence of a freeze.
    pub(crate) fn freeze(&self, seen: &Observation) -> Option<Evidence> {
        let sample = seen.process.sends?;
        let unanswered = self.unanswered(seen, sample.at)?;
        let is_proof = sample.silence >= self.min_silence && seen.age(sample.at) <= MAX_AGE;
        is_proof.then_some(Evidence::Freeze {
            unanswered,
            silence: sample.silence,
        })
    }

    /// The evidence of a hung disk, and the index of its log directory. `is_online` selects the
    /// directories that the broker still uses. Stalled metadata is no evidence if the broker has
    /// applied `last_change`, and still responds.
    pub(crate) fn hung_disk(
        &self,
        seen: &Observation,
        last_change: Option<Offset>,
        is_online: impl Fn(usize) -> bool,
    ) -> Option<(usize, Evidence)> {
        if seen.age(self.sampled_at) > MAX_AGE {
            return None;
        }
        let start = self.sampled_at.checked_sub(self.timeout)?;
        let thread = self.threads.since(start).next();
        let thread = thread.map(|it| Blocked::Thread(it.name.clone()));
        let write = self.writes.since(start).find(|write| {
            seen.directories[write.directory].pending_since == Some(write.since)
                && is_online(write.directory)
        })?;
        // A full request queue also keeps the reported offset from advancing. That matters if no
        // counter tells a slow disk from a hung one.
        let is_fresh = seen.process.responded_at >= Some(seen.ago(MAX_AGE));
        let offset = self.lagging_offset.since(start).next();
        let offset = offset.filter(|_| is_fresh || write.device_writes.is_some());
        let applied = self.progress.map(|it| it.applied);
        // Request handlers that wait for a blocked thread's lock are not blocked in I/O themselves.
        let last_change = last_change.filter(|_| self.unanswered(seen, seen.now).is_none());
        let offset = offset.filter(|_| last_change.is_none() || applied < last_change);
        let evidence = Evidence::HungDisk {
            directory: seen.directories[write.directory].path.clone(),
            pending: seen.age(write.since),
            blocked: thread.or(offset.copied().map(Blocked::Metadata)),
            has_device: write.device_writes.is_some(),
        };
        Some((write.directory, evidence))
    }

    /// How long the current probe had been unanswered at `time`, if for at least the timeout.
    fn unanswered(&self, seen: &Observation, time: Duration) -> Option<Duration> {
        let Responsiveness::PendingSince(sent_at) = seen.process.probe else {
            return None;
        };
        let unanswered = time.checked_sub(sent_at.max(self.since))?;
        (unanswered >= self.timeout).then_some(unanswered)
    }
}

impl<T: Ord> Unchanged<T> {
    fn update(&mut self, values: impl IntoIterator<Item = T>, now: Duration) {
        let dated = values.into_iter().map(|value| {
            let since = self.0.get(&value).copied().unwrap_or(now);
            (value, since)
        });
        self.0 = dated.collect();
    }

    /// The values that every sample has had since `start`.
    fn since(&self, start: Duration) -> impl Iterator<Item = &T> {
        let lasting = self.0.iter().filter(move |(_, since)| **since <= start);
        lasting.map(|(value, _)| value)
    }
}
