//! One module per command: its flags, a call into a library or an engine, and its rendering.
//! No command imports another.

pub(crate) mod apply;
pub(crate) mod balance;
pub(crate) mod broker;
pub(crate) mod check;
pub(crate) mod controller;
pub(crate) mod drain;
pub(crate) mod drill;
pub(crate) mod elect;
pub(crate) mod explain;
pub(crate) mod guard;
pub(crate) mod history;
pub(crate) mod leaders;
pub(crate) mod pages;
pub(crate) mod quorum;
pub(crate) mod reassignments;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod roll;
pub(crate) mod server;
pub(crate) mod storage;
pub(crate) mod transfer;
pub(crate) mod up;
