//! `klamm elect`: runs preferred or unclean leader elections.
//!
//! [`request`] validates the arguments, and [`plan`] selects the partitions from metadata.
//! [`preview`] forecasts the election, and [`execute`] runs it. [`report`] collects the results, and
//! [`render`] formats them.
//!
//! The warning about a drained broker needs all topics that the user may describe. There is none
//! for a JSON file, for topic names with partition numbers, or through a controller.
//!
//! Apache's tool treats malformed JSON, and a file with a byte order mark, as empty. It does not
//! check topic names, duplicate keys, trailing text or stray arguments. This command reads the
//! mark, and rejects the rest.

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
mod retention;
mod run;
mod unclean;

pub(crate) use args::ElectArgs;
pub(crate) use run::run;

const UNCHANGED: &str = "nothing was elected";
