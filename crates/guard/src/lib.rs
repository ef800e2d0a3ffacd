//! The decisions of `klamm guard`, which runs beside a Kafka broker and shortens its failover.
//!
//! This crate is internal to that command, and its API changes freely. It is pure: no clock,
//! socket, file or randomness. A driver passes an `Observation` to `Guard::step` several times a
//! second, and carries out the `Decision`.
//!
//! | Fault | Evidence | Action |
//! | --- | --- | --- |
//! | Exit | The process has exited, and the broker is unfenced | fence |
//! | Freeze | A probe is unanswered, and the process sends no data | reset, fence |
//! | Hung disk | A probe write, the device and the broker all stall | pause, reset, fence |
//!
//! - **Fence:** a BrokerHeartbeat with WantFence makes the controller elect new leaders at once.
//! - **Reset:** destroying the broker's connections makes clients fail over, and keeps a broker
//!   that wakes up from acknowledging the writes that it has buffered.
//! - **Pause:** SIGSTOP keeps a broker with a hung disk from unfencing itself. Killing it would
//!   leave its sockets open, and would make later elections unclean.
//!
//! The `evidence` module decides whether there is a fault, `safety` whether the cluster can spare
//! the broker, and `incident` orders the actions. When in doubt the guard does nothing, and Kafka's
//! own timeouts apply.

mod context;
mod decision;
mod evidence;
mod exit;
mod guard;
mod incident;
mod observation;
mod quarantine;
mod safety;
mod settings;

pub use {
    decision::{Action, Blocked, Decision, Event, Evidence, Fault, Refusal, Resumption},
    guard::{Guard, LEASE},
    observation::{
        BlockedThread, Directory, IoSample, Metadata, Observation, PeerResponse, Process,
        ProcessState, Quorum, Responsiveness, SendSample,
    },
    settings::Settings,
};
