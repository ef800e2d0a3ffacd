//! Reconstructs leader changes and their causes from the metadata log, which it reads from a
//! [`directory`] or from a [`live`] controller.

mod cause;
pub(crate) mod directory;
mod filter;
pub(crate) mod live;
mod replay;
mod snapshot;

pub(crate) use cause::Cause;
pub(crate) use filter::Filter;
pub(crate) use replay::{Change, History};
