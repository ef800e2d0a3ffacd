//! Reads a cluster: one broker's `metadata`, or the `view` that all brokers verify.

pub(super) mod metadata;
pub(super) mod progress;
pub(super) mod view;
