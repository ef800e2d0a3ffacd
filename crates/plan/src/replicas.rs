//! Plans that copy replicas between brokers. `placement` chooses the assignments, and `reassignment`
//! the steps that reach them.

pub(crate) mod placement;
pub(crate) mod reassignment;
