//! `klamm elect`: runs preferred or unclean leader elections.
//!
//! [`request`] validates the arguments, [`plan`] selects the partitions from metadata, [`report`]
//! collects the results and [`render`] formats them. [`run()`] calls the client's executor.

mod advice;
mod args;
mod better_replicas;
mod deletions;
mod failure;
mod file;
mod plan;
mod render;
mod report;
mod request;
mod run;

pub(crate) use args::ElectArgs;
pub(crate) use run::run;
