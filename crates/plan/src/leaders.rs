//! Plans that change leaders by reordering replicas, and their file. They copy no data.

pub(crate) mod assign;
pub(crate) mod balance;
pub(crate) mod drain;
pub(crate) mod effect;
pub(crate) mod forecast;
pub(crate) mod format;
pub(crate) mod handover;
pub(crate) mod load;
pub(crate) mod plan;
pub(crate) mod planners;
pub mod policy;
pub(crate) mod refusals;
mod restore;
mod share;
mod supersede;
