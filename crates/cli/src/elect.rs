//! `klamm elect`: validates arguments into a [`request`], builds a [`plan`] from metadata, and
//! collects responses in a [`report`] for [`render`]. [`run()`] and [`election`] do the I/O.

mod advice;
mod args;
mod election;
mod file;
mod outcome;
mod plan;
mod render;
mod report;
mod request;
mod run;

pub(crate) use args::ElectArgs;
pub(crate) use request::PartitionSet;
pub(crate) use run::run;
