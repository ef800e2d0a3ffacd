//! Nodes and clusters in this process, on real sockets and directories.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod broker;
mod controller;
mod embedded;
mod fixture;
