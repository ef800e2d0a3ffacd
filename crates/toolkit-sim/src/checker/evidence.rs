//! Matches the toolkit's "not verified" warnings with the violations that they excuse.

use klamm_client::leadership::plan::Unverified;
use klamm_protocol::BrokerId;

/// A fact about a node that the toolkit may be unable to verify.
#[derive(Clone, Copy)]
pub(super) enum Evidence {
    /// The broker serves requests.
    Liveness,
    /// Its address leads to it.
    Identity,
    /// The end offsets of its replicas.
    Offsets,
    /// Its followers can fetch from it.
    Followers,
    /// It was reachable before its restart.
    Reachability,
    /// The other voters can connect to it.
    ControllerListener,
    /// Its process was replaced.
    Restart,
}

impl Evidence {
    /// Whether `warning` tells an operator that this evidence about node `id` is missing.
    pub(super) fn is_named(self, id: BrokerId, warning: &Unverified) -> bool {
        let phrases: &[&str] = match self {
            Self::Liveness => &["serves requests"],
            Self::Identity => &["is broker"],
            Self::Offsets => &["serves requests", "replicates", "latest acks=1 records"],
            Self::Followers => &["followers can fetch"],
            Self::Reachability => &["the process of node"],
            Self::ControllerListener => &["the controller listener"],
            Self::Restart => &["the process of node", "has a new process"],
        };
        warning.broker == Some(id) && phrases.iter().any(|it| warning.subject.contains(it))
    }
}
