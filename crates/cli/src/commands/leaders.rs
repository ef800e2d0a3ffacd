//! `klamm leaders`: [`run()`] fetches metadata, [`snapshot`] filters and counts it, and [`report`]
//! renders it.

mod args;
mod frame;
mod report;
mod run;
mod snapshot;

pub(crate) use args::LeadersArgs;
pub(crate) use run::run;
