//! Client tests against scripted in-memory servers, with Tokio's clock paused.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on panics, in its helpers too"
)]

mod bootstrap;
mod changing;
mod consuming;
mod describing;
mod distance;
mod elections;
mod fetching;
mod large_elections;
mod log;
mod negotiation;
mod outcomes;
mod producing;
mod retries;
mod sasl;
mod support;
mod trouble;
#[cfg(feature = "leadership")]
mod view;
