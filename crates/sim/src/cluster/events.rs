use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::BrokerId;
use klamm_protocol::messages::controller_registration::ControllerRegistrationRequest;
use klamm_raft::AppendId;

use super::mail::Mail;
use super::network::Delivery;
use super::probes::ProbeResult;
use super::replica_probes::ProbeInTransit;

/// A scheduled simulation event. A `generation` field holds the node's start count when the event
/// was scheduled. The event is ignored if the node has restarted since then.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Start(BrokerId),
    Tick {
        node: BrokerId,
        generation: u64,
    },
    Flushed {
        node: BrokerId,
        generation: u64,
        append: AppendId,
    },
    Deliver(Delivery),
    Mail(Mail),
    /// A standby controller's ControllerRegistration request arrives at the given controller.
    Register(BrokerId, Box<ControllerRegistrationRequest>),
    Probe(ProbeResult),
    ReplicaProbe(Box<ProbeInTransit>),
    Alarm(Alarm),
    Propose,
    Crash,
    Partition,
    Resign,
    /// The Raft leader resigns once, outside the regular schedule.
    Failover,
    /// The disk of one voter, or of every voter, stops completing flushes.
    Stall,
    ChangeVoters,
    Snapshot,
    /// The admin client sends a request.
    Client,
    /// A producer writes a batch.
    Produce,
    /// A consumer reads from a random partition.
    Read,
    /// A broker's connections are reset.
    Reset,
    /// A broker begins a controlled shutdown.
    Stop,
    /// A log directory fails.
    DirectoryFails,
    /// A broker's data disk stops completing writes.
    Hang,
    /// A broker's process stops running for a while.
    Pause,
    /// Retention deletes the committed records of a broker's replicas.
    Retention,
}

/// A timer event for one node. A controller's timer ends a simulated request backlog. A broker's
/// timer runs the broker's periodic tasks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Alarm {
    Controller { node: BrokerId, generation: u64 },
    Broker { node: BrokerId, generation: u64 },
}

/// Events ordered by time, then by insertion.
#[derive(Debug, Default)]
pub(super) struct Queue {
    events: BTreeMap<(Duration, u64), Event>,
    next: u64,
}

impl Queue {
    pub(super) fn push(&mut self, at: Duration, event: Event) {
        self.events.insert((at, self.next), event);
        self.next += 1;
    }

    /// The next event, unless it is after `end`.
    pub(super) fn pop_until(&mut self, end: Duration) -> Option<(Duration, Event)> {
        let first = self.events.first_entry()?;
        if first.key().0 > end {
            return None;
        }
        let ((at, _), event) = first.remove_entry();
        Some((at, event))
    }
}
