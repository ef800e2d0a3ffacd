//! `klamm elect`: runs preferred or unclean leader elections.
//!
//! [`request`] validates the arguments, and [`plan`] selects the partitions from metadata.
//! [`preview`] forecasts the election, and [`execute`] runs it. [`report`] collects the results, and
//! [`render`] formats them.

mod advice;
mod args;
mod execute;
mod failure;
mod file;
mod observe;
mod plan;
mod plan_file;
mod preview;
mod render;
mod report;
mod request;
mod run;

pub(crate) use args::ElectArgs;
pub(crate) use run::run;

const UNCHANGED: &str = "nothing was elected";
