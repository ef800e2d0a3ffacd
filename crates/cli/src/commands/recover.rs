//! `klamm recover`: brings offline partitions back from their best surviving replicas.

mod args;
mod notes;
mod render;
mod report;
mod run;

pub(crate) use args::RecoverArgs;
pub(crate) use run::run;
