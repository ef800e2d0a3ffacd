//! The work behind the commands that belongs in no library. No engine imports another.

pub(crate) mod drill;
pub(crate) mod history;
pub(crate) mod leadership;
pub(crate) mod node;
