//! The work behind the commands that belongs in no library. No engine imports another.

pub(crate) mod drill;
#[cfg(target_os = "linux")]
pub(crate) mod guard;
pub(crate) mod history;
pub(crate) mod leadership;
pub(crate) mod node;
pub(crate) mod reassignment;
pub(crate) mod remedy;
