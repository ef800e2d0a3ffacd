//! The controller runtime's outputs, such as responses. An output that depends on uncommitted
//! metadata records is queued until they commit.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use klamm_metadata::{Features, Image};
use klamm_protocol::messages::controller_registration::ControllerRegistrationRequest;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, Uuid};
use klamm_raft::{Effect, Node};

use super::{Evidence, Probe, ReplicaEvent, ReplicaProbe, Snapshot, WriteError};
use crate::{LeaderChange, Reason};

/// An action for the runtime's caller to perform, or an event to log or count.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output<T> {
    /// A Raft message or event.
    Raft(Effect),
    /// Send this response: every record that it depends on is committed.
    Respond(T),
    /// Fail this request with `NOT_CONTROLLER`, because the controller stepped down. The request's
    /// records may or may not commit.
    NotController(T),
    /// Send this request to the active controller. The runtime does not need the response: it
    /// retries until the registration appears in the log.
    Register(Node, Box<ControllerRegistrationRequest>),
    /// Write this committed snapshot, then call
    /// [`Runtime::snapshot_finished`](super::Runtime::snapshot_finished).
    Snapshot(Box<Snapshot>),
    /// The controller appended records to the metadata log, which now has this end offset.
    Appended(Offset),
    /// Partition leader changes have committed.
    LeadersChanged(LeaderChanges),
    /// The failure detector appended the records that fence a broker.
    Fencing(BrokerId, Reason),
    /// The controller has stopped fencing brokers before their sessions expire. More than half of
    /// the unfenced brokers are disconnected or silent, which suggests a problem with the
    /// controller's own network.
    EarlyFencingSuspended,
    /// The controller did not run for this long. Broker timeouts were extended accordingly.
    Stalled(Duration),
    /// Fencing or a periodic task failed.
    TaskFailed(WriteError),
    /// A write failed after it had changed the image, so the image was rebuilt from the log.
    ImageRebuilt,
    /// Perform this probe, then call [`Runtime::probe_finished`](super::Runtime::probe_finished).
    Probe(Probe),
    /// One of the broker's listeners responded to a probe, so it is reachable from this controller.
    /// From now on, a failed probe indicates that the broker has failed.
    ListenerValidated(BrokerId),
    /// No listener of the unfenced broker has responded to repeated probes.
    ListenersUnreachable(BrokerId),
    /// A broker was detected as failed before its session expired, for the given reason. An
    /// [`Output::Fencing`] for the broker follows.
    FailureDetected(BrokerId, Evidence),
    /// Perform this probe, then call
    /// [`Active::replica_probe_finished`](super::Active::replica_probe_finished). It replaces any
    /// unfinished replica probe of the same broker.
    ReplicaProbe(Box<ReplicaProbe>),
    /// A finding of replica probes.
    Replicas(ReplicaEvent),
    /// This broker is in controlled shutdown, and temporarily retains the leaderships that it
    /// gained in an early failover.
    LeadershipRetained(BrokerId),
}

/// The partition leader changes caused by one request or controller task.
#[derive(Debug)]
pub struct LeaderChanges {
    changes: Vec<LeaderChange>,
    /// Topic names by id. They are copied because a topic can be deleted before the changes commit.
    topics: BTreeMap<Uuid, String>,
    principal: Option<String>,
}

impl LeaderChanges {
    pub(super) fn new(changes: Vec<LeaderChange>, image: &Image, principal: Option<&str>) -> Self {
        let mut topics = BTreeMap::new();
        for change in &changes {
            topics.entry(change.place.topic).or_insert_with_key(|id| {
                let topic = image.topics().by_id(*id);
                topic.map_or_else(|| id.to_string(), |topic| topic.name().to_owned())
            });
        }
        Self {
            changes,
            topics,
            principal: principal.map(str::to_owned),
        }
    }

    /// Each change with the name of its topic.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &LeaderChange)> {
        self.changes
            .iter()
            .map(|change| (&*self.topics[&change.place.topic], change))
    }

    /// The principal whose request caused the changes; `None` for the controller's own decisions.
    pub fn principal(&self) -> Option<&str> {
        self.principal.as_deref()
    }
}

/// A result that is held back until the records that it was derived from are committed.
#[derive(Debug)]
pub(super) enum Deferred<T> {
    Response(T),
    LeaderChanges(LeaderChanges),
    /// Partition leader changes that were still uncommitted when this controller stepped down. They
    /// commit only if the next Raft leader has their records. The epoch is the Raft epoch in which
    /// they were appended.
    InDoubt(LeaderEpoch, LeaderChanges),
    Features(Features),
    Snapshot(Box<Snapshot>),
}

#[derive(Debug)]
pub(super) struct Outbox<T> {
    ready: VecDeque<Output<T>>,
    /// The results that are waiting for a commit, sorted by the high watermark that each one needs.
    deferred: VecDeque<(Offset, Deferred<T>)>,
}

impl<T> Outbox<T> {
    pub(super) fn new() -> Self {
        Self {
            ready: VecDeque::new(),
            deferred: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, output: Output<T>) {
        self.ready.push_back(output);
    }

    pub(super) fn pop(&mut self) -> Option<Output<T>> {
        self.ready.pop_front()
    }

    pub(super) fn defer(&mut self, until: Offset, deferred: Deferred<T>) {
        let index = self.deferred.partition_point(|(at, _)| *at <= until);
        self.deferred.insert(index, (until, deferred));
    }

    pub(super) fn pop_deferred(&mut self, up_to: Offset) -> Option<(Offset, Deferred<T>)> {
        self.deferred.front().filter(|(at, _)| *at <= up_to)?;
        self.deferred.pop_front()
    }

    pub(super) fn take_deferred(&mut self) -> VecDeque<(Offset, Deferred<T>)> {
        std::mem::take(&mut self.deferred)
    }

    pub(super) fn pending_responses(&self) -> usize {
        self.deferred
            .iter()
            .filter(|(_, deferred)| matches!(deferred, Deferred::Response(_)))
            .count()
    }
}
