//! The guard's input. Every time is a duration since an arbitrary origin, on a monotonic clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_protocol::{BrokerId, Offset, Uuid};

/// The latest result of every probe.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The current time.
    pub now: Duration,
    /// The broker's process, which must be observed after the metadata was read.
    pub process: Process,
    /// The broker's log directories, always in the same order.
    pub directories: Vec<Directory>,
    /// The cluster metadata, unless it was never read or is unreadable.
    pub metadata: Option<Metadata>,
    /// The latest response of each broker in [`Decision::peers`](crate::Decision::peers).
    pub peers: BTreeMap<BrokerId, PeerResponse>,
    /// The controller quorum, which is observed only on a combined node.
    pub quorum: Quorum,
}

/// The controller quorum, as the active controller describes it.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    /// The active controller.
    pub leader: Option<BrokerId>,
    /// Each voter, and when it last had all of the leader's records.
    pub voters: BTreeMap<BrokerId, Option<Duration>>,
}

/// The broker's process.
#[derive(Clone, Debug, Default)]
pub struct Process {
    /// Whether the process runs.
    pub state: ProcessState,
    /// The state of the probe of the broker's own listener.
    pub probe: Responsiveness,
    /// When the latest response to that probe arrived.
    pub responded_at: Option<Duration>,
    /// The metadata offset in that response, if it has one.
    pub metadata_offset: Option<Offset>,
    /// The latest inspection of the process's sockets.
    pub sends: Option<SendSample>,
    /// The latest inspection of the process's threads and block devices.
    pub io: Option<IoSample>,
    /// When the latest successful reset of the broker's connections began.
    pub reset_at: Option<Duration>,
    /// Why the driver cannot reset the broker's connections, if it cannot.
    pub reset_error: Option<String>,
    /// Why the driver cannot pause the broker, if it cannot.
    pub pause_error: Option<String>,
}

/// The scheduling state of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProcessState {
    /// Neither stopped nor exited.
    #[default]
    Running,
    /// Stopped by a signal or a debugger.
    Stopped,
    /// Stopped, with a pending signal that asks it to shut down.
    Terminating,
    /// Every thread has exited.
    Exited,
}

/// The state of a probe that is repeated on one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Responsiveness {
    /// The latest probe got a response.
    Responding,
    /// There has been no response since a probe was sent at this time.
    PendingSince(Duration),
    /// The connection was refused or closed, which a frozen process would not do.
    #[default]
    Rejected,
}

/// When the process last sent data on any TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendSample {
    /// When the sample was taken.
    pub at: Duration,
    /// The time between the last send and the sample.
    pub silence: Duration,
}

/// The progress of the broker's disk I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IoSample {
    /// When the sample was taken.
    pub at: Duration,
    /// The request handlers and replica fetchers that are in uninterruptible sleep.
    pub blocked: Vec<BlockedThread>,
    /// For each log directory, the writes that its block device has completed, if it has one.
    pub device_writes: Vec<Option<u64>>,
}

/// A thread in uninterruptible sleep. Two equal values show that it made no progress in between.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockedThread {
    /// The thread id.
    pub id: i32,
    /// The thread's name.
    pub name: String,
    /// The number of read and write system calls that the thread has completed.
    pub syscalls: u64,
}

/// A log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The directory's path, for messages.
    pub path: String,
    /// The `directory.id` in `meta.properties`.
    pub id: Option<Uuid>,
    /// When the pending probe write began.
    pub pending_since: Option<Duration>,
}

/// The committed cluster metadata.
#[derive(Clone, Debug)]
pub struct Metadata {
    /// The metadata.
    pub image: Arc<Image>,
    /// The image has every record that the active controller had written at this time.
    pub as_of: Duration,
    /// The offset of the latest record that brokers publish, once the guard has seen one.
    pub offset: Option<Offset>,
    /// The leader epoch of the controller quorum.
    pub controller_epoch: i32,
}

/// Another broker's response to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerResponse {
    /// When the probe was sent.
    pub sent_at: Duration,
    /// The offset of the last metadata record that the broker has applied, if it reports that.
    pub metadata_offset: Option<Offset>,
}

impl Observation {
    /// The metadata, if it is at least as recent as `time`.
    pub(crate) fn metadata_since(&self, time: Duration) -> Option<&Metadata> {
        self.metadata.as_ref().filter(|it| it.as_of >= time)
    }

    /// The offset of the last metadata record that the guard has read.
    pub(crate) fn latest_offset(&self) -> Option<Offset> {
        self.metadata.as_ref()?.offset
    }

    /// When a majority of the voters that does not include `node` was last caught up.
    pub(crate) fn majority_without(&self, node: BrokerId) -> Option<Duration> {
        let others = self.quorum.voters.iter().filter(|(id, _)| **id != node);
        let mut times = Vec::from_iter(others.filter_map(|(_, time)| *time));
        times.sort_unstable();
        times.into_iter().nth_back(self.quorum.voters.len() / 2)
    }

    /// The time that has passed since `time`.
    pub(crate) fn age(&self, time: Duration) -> Duration {
        self.now.saturating_sub(time)
    }

    /// The time that was `age` ago.
    pub(crate) fn ago(&self, age: Duration) -> Duration {
        self.now.saturating_sub(age)
    }
}
