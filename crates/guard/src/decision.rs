//! The guard's output.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use klamm_metadata::BrokerEpoch;
use klamm_protocol::{BrokerId, Offset};

/// What the driver must do until the next step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Keep the broker paused for one [`LEASE`](crate::LEASE). Otherwise, resume it.
    pub pause: bool,
    /// Reset the broker's connections again.
    pub reset: bool,
    /// Also drain its accept queues, because it does not run.
    pub drain: bool,
    /// Send the active controller one heartbeat that fences this broker epoch.
    pub fence: Option<BrokerEpoch>,
    /// Take a new [`SendSample`](crate::SendSample).
    pub sample_sends: bool,
    /// Take a new [`IoSample`](crate::IoSample).
    pub sample_io: bool,
    /// Read the metadata again without delay.
    pub read_metadata: bool,
    /// Keep probing these brokers.
    pub peers: BTreeSet<BrokerId>,
    /// The fault in progress.
    pub fault: Option<Fault>,
    /// Whether the process has exited and nothing is left to do.
    pub is_finished: bool,
    /// What to log and count.
    pub events: Vec<Event>,
}

/// A failure of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The process has exited without leaving the cluster.
    Exit,
    /// The process does not run.
    Freeze,
    /// A log directory completes no writes.
    HungDisk,
}

/// An intervention of the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// The guard stops the broker's process.
    Pause,
    /// The guard begins to reset the broker's connections.
    Reset,
    /// The guard sends a heartbeat that fences the broker.
    Fence,
}

/// Something to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The guard has tied the process to this broker epoch, and will act on its faults.
    Armed(BrokerEpoch),
    /// The broker's registration was replaced or removed while the process runs.
    Disarmed,
    /// The guard takes an action, or would take it if this were not a dry run.
    Acted(Action, Evidence),
    /// The guard does not act on a fault. Each reason is reported once per fault.
    Refused(Refusal, Evidence),
    /// The broker is fenced after a heartbeat from the guard.
    Fenced,
    /// The guard no longer pauses the broker.
    Resumed(Resumption),
    /// The guard no longer resets the broker's connections.
    StoppedResetting,
    /// The broker has recovered from a fault.
    Ended(Fault),
}

/// The proof of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The process has exited.
    Exit,
    /// The process neither responds nor sends.
    Freeze {
        /// How long the probe has been unanswered.
        unanswered: Duration,
        /// How long the process has sent no data.
        silence: Duration,
    },
    /// A disk completes no writes.
    HungDisk {
        /// The log directory.
        directory: String,
        /// How long the probe write has been pending.
        pending: Duration,
        /// The work that the disk blocks. There is none while the page cache absorbs all writes.
        blocked: Option<Blocked>,
        /// Whether the directory has a block device, which then has completed no write.
        has_device: bool,
    },
}

/// Work of the broker that has made no progress for the whole timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// The request handler or replica fetcher with this name waits for I/O.
    Thread(String),
    /// The broker stays at this metadata offset, although the log has later records.
    Metadata(Offset),
}

/// Why the guard does not act.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The guard does not know the process's broker epoch.
    #[error("the guard has not seen this process registered and unfenced")]
    NotArmed,
    /// The guard has no recent metadata from an active controller.
    #[error("the metadata is not current")]
    StaleMetadata,
    /// The page cache still absorbs the broker's writes.
    #[error("the disk does not block the broker yet")]
    NotBlocked,
    /// The guard cannot tell whether the other directories work.
    #[error("the broker has {registered} log directories, but the guard probes {probed}")]
    UnprobedDirectory {
        /// The online directories in the broker's registration.
        registered: usize,
        /// Those among them that the guard's settings name.
        probed: usize,
    },
    /// The driver cannot reset connections.
    #[error("the guard cannot reset connections: {0}")]
    CannotReset(String),
    /// The driver cannot pause the broker.
    #[error("the guard cannot pause the broker: {0}")]
    CannotPause(String),
    /// The controller quorum cannot spare this combined node.
    #[error("the other controllers are not known to form a caught-up majority")]
    NoMajority,
    /// Each further attempt could interrupt the controller quorum again.
    #[error("the guard has already paused this controller twice for this fault")]
    PauseLimit,
    /// The broker has closed its listener, or is in controlled shutdown.
    #[error("the broker is shutting down")]
    ShuttingDown,
    /// The controller has already fenced the broker.
    #[error("the broker is already fenced")]
    Fenced,
    /// An operator or a tool controls the process.
    #[error("something else has stopped, resumed or signalled the broker")]
    Overridden,
    /// The cluster cannot spare the broker.
    #[error(
        "without this broker, {partition} has {healthy} healthy in-sync replicas and needs {needed}"
    )]
    MinIsr {
        /// The first such partition.
        partition: String,
        /// The other ISR members that respond and keep up with the metadata log.
        healthy: usize,
        /// The partition's effective `min.insync.replicas`, or more for a pause.
        needed: usize,
    },
    /// The broker is the last ISR member of a partition that has a live replica.
    #[error("fencing could cause an unclean election for {0}")]
    UncleanElection(String),
    /// A heartbeat renews the session, and a restarted broker must wait for that to expire.
    #[error("a heartbeat this long after the exit would delay a restart")]
    TooLate,
    /// The guard has sent all the heartbeats that it may send for one fault.
    #[error("the guard has already sent two heartbeats for this fault")]
    HeartbeatLimit,
}

/// Why the guard resumes a broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Resumption {
    /// The fault has ended.
    #[error("the probe write completed")]
    Recovered,
    /// The guard was too late to renew the pause.
    #[error("the guard did not run for longer than its lease")]
    LeaseExpired,
    /// The metadata does not show the broker as fenced.
    #[error("no active controller confirms that the broker is fenced")]
    Unconfirmed,
    /// A rule no longer allows the pause.
    #[error(transparent)]
    Refused(Refusal),
}

impl Fault {
    /// Every fault.
    pub const ALL: [Self; 3] = [Self::Exit, Self::Freeze, Self::HungDisk];

    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Exit => "exit",
            Self::Freeze => "freeze",
            Self::HungDisk => "hung_disk",
        }
    }
}

impl Action {
    /// Every action, in the order in which the guard takes them.
    pub const ALL: [Self; 3] = [Self::Pause, Self::Reset, Self::Fence];

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Reset => "reset",
            Self::Fence => "fence",
        }
    }
}

impl Evidence {
    /// Whether the fault affects the broker, and so justifies an action.
    pub(crate) fn is_complete(&self) -> bool {
        !matches!(self, Self::HungDisk { blocked: None, .. })
    }

    /// The fault that this proves.
    pub fn fault(&self) -> Fault {
        match self {
            Self::Exit => Fault::Exit,
            Self::Freeze { .. } => Fault::Freeze,
            Self::HungDisk { .. } => Fault::HungDisk,
        }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exit => f.write_str("the process has exited"),
            Self::Freeze {
                unanswered,
                silence,
            } => write!(
                f,
                "a probe is unanswered for {unanswered:.1?}, and the process has sent no data for \
                 {silence:.1?}"
            ),
            Self::HungDisk {
                directory,
                pending,
                blocked,
                has_device,
            } => {
                let device = match has_device {
                    true => "its block device completes no write",
                    false => "no block device counts its writes",
                };
                write!(f, "a write to {directory} is pending for {pending:.1?}, ")?;
                match blocked {
                    None => write!(f, "and {device}"),
                    Some(Blocked::Thread(name)) => {
                        write!(f, "{device}, and thread {name} is blocked in I/O")
                    }
                    Some(Blocked::Metadata(Offset(offset))) => write!(
                        f,
                        "{device}, and the broker is stalled at metadata offset {offset}"
                    ),
                }
            }
        }
    }
}
