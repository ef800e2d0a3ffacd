//! The persistent and in-memory state of a simulated broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Cluster, Image, Loader, Place};
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Uuid};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{ProposedIsr, Replica, Settings, WaiterId};

/// A simulated broker: its storage, which survives restarts, and its current process state.
#[derive(Debug, Default)]
pub(crate) struct Broker {
    /// All log directories, including failed ones.
    pub(crate) dirs: Vec<Uuid>,
    /// The failed log directories.
    pub(crate) failed: BTreeSet<Uuid>,
    /// The broker epoch in the clean shutdown file.
    pub(crate) clean_stop: Option<i64>,
    /// The partition replicas that the broker hosts.
    pub(crate) replicas: BTreeMap<Place, Hosted>,
    /// The logs of the replicas that were removed, for the checkers.
    pub(crate) deleted: Vec<(Place, MemoryLog)>,
    /// A counter that distinguishes the broker's current connections from those before a reset.
    pub(crate) connection: u64,
    /// The state of the current incarnation.
    pub(crate) run: Incarnation,
}

/// The in-memory state of one broker incarnation.
#[derive(Debug, Default)]
pub(crate) struct Incarnation {
    pub(crate) incarnation: Uuid,
    /// The broker epoch of the previous incarnation, or -1 if there was no clean shutdown.
    pub(crate) previous_epoch: i64,
    /// The broker's view of the committed metadata.
    pub(crate) loader: Loader,
    /// The end offset of the applied metadata.
    pub(crate) applied: Offset,
    /// The broker epoch, once this incarnation has registered.
    pub(crate) epoch: Option<i64>,
    pub(crate) unfenced: bool,
    /// Whether the broker has been unfenced at least once.
    pub(crate) is_listening: bool,
    /// Whether the broker has responded to a replica probe.
    pub(crate) was_probed: bool,
    pub(crate) stopping: bool,
    /// The end of the data disk's stall.
    pub(crate) stalled_until: Duration,
    /// The end of the process's pause.
    pub(crate) paused_until: Duration,
    /// The end of the log recovery, until which the broker asks to stay fenced.
    pub(crate) recovering_until: Duration,
    /// Whether stalled writes occupy all request handlers, so that probes wait too.
    pub(crate) are_handlers_blocked: bool,
    /// In-flight controller requests, by request id.
    pub(crate) open: BTreeMap<u64, RequestKind>,
    pub(crate) next_beat: Duration,
    /// The number of consecutive heartbeats that failed with `STALE_BROKER_EPOCH`.
    pub(crate) disowned: u32,
    /// The ISRs proposed by the in-flight AlterPartition request.
    pub(crate) proposed: BTreeMap<Place, ProposedIsr>,
    /// The deadline of the in-flight follower fetch to each leader.
    pub(crate) fetching: BTreeMap<BrokerId, Duration>,
    /// For each leader, when its last fetch response was processed, and when the last long pause
    /// between two responses ended.
    pub(crate) fetched: BTreeMap<BrokerId, (Duration, Duration)>,
    /// Since when the stalled broker has blocked a partition, under one active controller.
    pub(crate) blocking: BTreeMap<(LeaderEpoch, Place, PartitionEpoch), Duration>,
}

/// A kind of controller request. At most one of each kind is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Register,
    Heartbeat,
    AlterPartition,
    AssignDirs,
}

impl Broker {
    pub(crate) fn image(&self) -> &Image {
        self.run.loader.image()
    }

    /// Whether the broker's metadata has caught up with its registration.
    pub(crate) fn is_ready(&self) -> bool {
        self.run
            .epoch
            .is_some_and(|epoch| self.run.applied.0 > epoch)
    }

    pub(crate) fn has_in_flight(&self, kind: RequestKind) -> bool {
        self.run.open.values().any(|open| *open == kind)
    }

    pub(crate) fn online_dirs(&self) -> impl Iterator<Item = Uuid> {
        let online = self.dirs.iter().copied();
        online.filter(|id| !self.failed.contains(id))
    }

    /// Returns a replica in an online directory, and the broker's view of the cluster.
    pub(crate) fn online(&mut self, place: Place) -> Option<(&mut Hosted, &Cluster)> {
        let hosted = self.replicas.get_mut(&place)?;
        let is_online = !self.failed.contains(&hosted.dir);
        is_online.then_some((hosted, self.run.loader.image().cluster()))
    }
}

/// A partition replica: its log, which survives restarts, and its state machine.
#[derive(Debug)]
pub(crate) struct Hosted {
    pub(crate) log: MemoryLog,
    /// The log start offset that replica probes see. The records stay, for the checkers and for
    /// followers.
    pub(crate) start: Offset,
    pub(crate) dir: Uuid,
    /// The replica's in-memory state; `None` until the broker process has received the partition's
    /// metadata.
    pub(crate) running: Option<Running>,
}

/// A replica's state machine and pending requests.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) replica: Replica,
    pub(crate) settings: Settings,
    /// The last partition epoch applied from the metadata.
    pub(crate) applied_epoch: PartitionEpoch,
    /// Produce requests waiting for acks=all.
    pub(crate) waiting: BTreeMap<WaiterId, Waiting>,
    /// An ISR proposal that has not been sent yet.
    pub(crate) proposal: Option<ProposedIsr>,
}

/// A delayed produce request.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// The record batch that the producer sent.
    pub(crate) batch: RecordBatch,
    /// The batch's end offset.
    pub(crate) end: Offset,
    /// The request's deadline.
    pub(crate) until: Duration,
}
