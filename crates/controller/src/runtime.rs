//! State of a running controller that is not in the metadata log.

mod connections;
mod detector;

pub use connections::{ConnectionId, Connections};
pub use detector::FailureDetector;
