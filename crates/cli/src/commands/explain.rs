//! The `klamm explain` command. This module handles flags, input and output; [`klamm_explain`] does
//! the decoding and formatting.

mod args;
mod captures;
mod frames;
mod input;
mod logs;
mod run;
mod serve;
mod site;
mod validate;

pub(crate) use args::ExplainArgs;
pub(crate) use run::run;
