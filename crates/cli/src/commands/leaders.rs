//! `klamm leaders`: [`run()`] fetches metadata, [`snapshot`] filters and counts it, [`load`] adds
//! up the traffic, [`size`] the stored bytes, and [`report`] renders it.

mod args;
mod frame;
mod load;
mod log_dirs;
mod report;
mod run;
mod size;
mod snapshot;
mod topics;

pub(crate) use args::LeadersArgs;
pub(crate) use run::run;
