//! Routed calls: all that the toolkit may use of the client, apart from its public API.
//!
//! A [`Call`] sends any request along a [`Route`] until a [`Deadline`]. A [`CallPolicy`] steers the
//! calls of a [`Client`], which therefore holds none of the toolkit's state. `cargo xtask tidy`
//! checks that the toolkit imports no other module of the client, and the client none of the toolkit.

pub(crate) use crate::admin::metadata_from;
pub(crate) use crate::api::api_versions_request;
pub(crate) use crate::call::{AttemptTracker, Call, CallPolicy, Effect, Verdict};
pub(crate) use crate::client::{Client, Route};
pub(crate) use crate::config::MAX_FORWARDING_TIME;
pub(crate) use crate::error::is_authorization;
pub(crate) use crate::metadata::{Cluster as Listing, address};
pub(crate) use crate::pool::Peer;
pub(crate) use crate::retry::Deadline;
pub(crate) use crate::types::by_topic;
