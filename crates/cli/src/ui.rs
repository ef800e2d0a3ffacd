//! What the user types and sees: flag values, input files, signals, tables, charts, progress,
//! prompts, HTML, HTTP, logs and errors.

pub(crate) mod area;
pub(crate) mod chart;
pub(crate) mod command;
pub(crate) mod drained;
pub(crate) mod duration;
pub(crate) mod errors;
pub(crate) mod escape;
pub(crate) mod exit;
pub(crate) mod html;
pub(crate) mod http;
pub(crate) mod input;
pub(crate) mod interrupt;
pub(crate) mod logging;
pub(crate) mod names;
pub(crate) mod number;
pub(crate) mod output;
pub(crate) mod overrides;
pub(crate) mod partitions;
pub(crate) mod patterns;
pub(crate) mod pending;
pub(crate) mod progress;
pub(crate) mod properties;
pub(crate) mod saved_drains;
pub(crate) mod state;
pub(crate) mod table;
pub(crate) mod traffic;
pub(crate) mod unfinished;
pub(crate) mod unverified;
