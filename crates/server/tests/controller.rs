//! An in-process controller with scripted brokers, using real sockets and directories.

mod brokers;
mod connections;
mod failover;
mod forwarding;
mod http;
mod large;
mod quotas;
mod rebalance;
mod snapshots;
mod starts;
mod tokens;
mod voters;
