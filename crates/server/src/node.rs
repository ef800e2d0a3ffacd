//! Starts and stops a controller, a broker or both: locks the directories, binds the listeners,
//! starts the threads and connects the components.

mod broker;
mod check;
mod controller;
mod dirs;
mod endpoint;
mod error;
mod server;
mod setup;

pub use broker::{BrokerFatal, BrokerNode};
pub(crate) use broker::{Network, Workers};
pub use check::{CheckFinding, CheckKind, CheckReport, check_controller};
pub use controller::ControllerNode;
pub use error::StartError;
pub use server::{ServerFatal, ServerNode};
