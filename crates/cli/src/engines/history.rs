//! Reconstructs leader and ISR changes and their causes from the metadata log, which it reads from
//! a [`directory`] or from a [`live`] controller.

mod cause;
mod change;
mod collector;
pub(crate) mod directory;
mod filter;
pub(crate) mod live;
mod replay;
mod summary;

pub(crate) use cause::Cause;
pub(crate) use change::Change;
pub(crate) use filter::Filter;
pub(crate) use replay::History;
pub(crate) use summary::{IsrDepartures, Leaderless};
