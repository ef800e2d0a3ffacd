//! Reads a cluster: one broker's `metadata`, or the `view` that all brokers verify. Probes of the
//! other `listeners`, the `voters` and the group `coordinators` add what no view shows, as do a
//! node's `profile` and the `retention` of its logs.

pub(super) mod coordinators;
pub(super) mod listeners;
pub(super) mod metadata;
pub(super) mod profile;
pub(super) mod progress;
pub(super) mod quorums;
pub(super) mod retention;
pub(super) mod view;
pub(super) mod voters;
