//! Reads a cluster: one broker's `metadata`, or the `view` that all brokers verify. Probes of the
//! other `listeners`, and of the `voters`, add what no view shows.

pub(super) mod listeners;
pub(super) mod metadata;
pub(super) mod progress;
pub(super) mod view;
pub(super) mod voters;
