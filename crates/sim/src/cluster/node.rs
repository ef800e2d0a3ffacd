use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_controller::runtime::{Active, Runtime};
use klamm_protocol::BrokerId;
use klamm_raft::{AnswerId, DurableRaft, Now, Raft, ReplicaKey, RequestId, Settings};

use super::controllers::PendingResponse;
use super::storage::Halt;
use crate::disk::Disk;
use crate::wire::{Frame, Offers};

/// A node's disk, and its state machines while it is running.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) settings: Settings,
    pub(super) offers: Offers,
    pub(super) disk: Disk,
    /// The node's previous disk, if a simulated failure replaced it. The checker keeps it because
    /// the records that the node acknowledged from that disk still count towards a majority.
    pub(super) lost_disk: Option<Disk>,
    /// The disk completes no flush before this time.
    pub(super) stalled_until: Duration,
    pub(super) raft: Option<Box<DurableRaft>>,
    pub(super) runtime: Option<Box<Runtime<Box<PendingResponse>>>>,
    /// How many more disk writes and Raft outputs the node processes before an injected crash.
    pub(super) crash_after: Option<usize>,
    /// How many times the node has started.
    pub(super) generation: u64,
    pub(super) next_tick: Option<Duration>,
    /// Inbound Raft requests without a response yet.
    pub(super) open: BTreeMap<AnswerId, RaftRequest>,
    /// Outbound Raft requests in flight.
    pub(super) sent: BTreeSet<RequestId>,
    next_answer: u64,
}

/// An inbound Raft request and its sender.
#[derive(Clone, Debug)]
pub(super) struct RaftRequest {
    pub(super) by: BrokerId,
    pub(super) generation: u64,
    pub(super) request: RequestId,
    /// Identifies the connection that a broker sent the request on. The number changes whenever the
    /// broker's connections are reset. It is 0 if the sender is not a broker.
    pub(super) connection: u64,
    pub(super) frame: Frame,
}

impl Node {
    pub(super) fn new(settings: Settings, disk: Disk, offers: Offers) -> Self {
        Self {
            settings,
            offers,
            disk,
            lost_disk: None,
            stalled_until: Duration::ZERO,
            raft: None,
            runtime: None,
            crash_after: None,
            generation: 0,
            next_tick: None,
            open: BTreeMap::new(),
            sent: BTreeSet::new(),
            next_answer: 0,
        }
    }

    pub(super) fn start(&mut self, now: Now) {
        self.generation += 1;
        self.next_tick = None;
        let settings = Settings {
            auto_join: self.lost_disk.is_some(),
            seed: self.settings.seed.wrapping_add(self.generation),
            ..self.settings.clone()
        };
        let raft = Raft::new(settings, self.disk.start(), now);
        self.raft = Some(Box::new(DurableRaft::new(raft)));
    }

    /// Returns the disk that has the directory id in `key`: either the node's current disk, or the
    /// one that it lost in a simulated disk failure.
    pub(super) fn disk_of(&self, key: ReplicaKey) -> Option<&Disk> {
        match key.stands_for(self.settings.replica()) {
            true => Some(&self.disk),
            false => self.lost_disk.as_ref(),
        }
    }

    pub(super) fn crash(&mut self) {
        self.raft = None;
        self.runtime = None;
        self.open.clear();
        self.sent.clear();
    }

    /// Counts one disk write or Raft output, and fails if the node is scheduled to crash at this
    /// point.
    pub(super) fn step(&mut self) -> Result<(), Halt> {
        if let Some(remaining) = &mut self.crash_after {
            *remaining = remaining.checked_sub(1).ok_or(Halt::Crash)?;
        }
        Ok(())
    }

    pub(super) fn runtime(&mut self) -> &mut Runtime<Box<PendingResponse>> {
        self.runtime
            .as_mut()
            .expect("the node is running a controller")
    }

    pub(super) fn active(&mut self, now: Now) -> Option<Active<'_, Box<PendingResponse>>> {
        self.runtime.as_mut()?.active(self.raft.as_mut()?, now)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let raft = self.raft.as_ref()?;
        match &self.runtime {
            Some(runtime) => runtime.deadline(raft),
            None => raft.deadline(),
        }
    }

    pub(super) fn ask(&mut self, asked: RaftRequest) -> AnswerId {
        self.next_answer += 1;
        let id = AnswerId(self.next_answer);
        self.open.insert(id, asked);
        id
    }
}
