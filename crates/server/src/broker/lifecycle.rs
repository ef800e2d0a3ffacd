//! The broker lifecycle state machine: registration, catch-up, unfencing and controlled shutdown.

mod run;

use std::path::PathBuf;
use std::time::Duration;

use klamm_metadata::{BrokerEpoch, Features};
use klamm_net::ServerAddress;
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::BrokerRegistrationResponse;
use klamm_protocol::{BrokerId, ErrorCode, Offset, Uuid, VersionRange};
use thiserror::Error;

pub(crate) use run::LifecycleManager;
pub(crate) use run::Signals;

/// The shorter heartbeat interval that the broker uses while it waits for a lifecycle change, such
/// as unfencing.
const FAST_HEARTBEAT: Duration = Duration::from_millis(10);

/// A broker's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Not yet registered with the controller.
    Registering,
    /// The broker is replaying the metadata log up to its own registration record.
    CatchingUp,
    /// Preparing to serve clients, or waiting to be unfenced.
    Starting,
    /// Unfenced and serving clients.
    Running,
    /// The broker is in controlled shutdown, waiting for its partition leaderships to move.
    ShuttingDown,
    /// Ready to exit.
    Stopped,
}

/// A fatal error in a broker's lifecycle.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LifecycleError {
    /// Registration with the controller timed out.
    #[error(
        "node {node} could not register with a controller within {} \
         (initial.broker.registration.timeout.ms): {last}{}",
        klamm_net::seconds(*.after), asked_text(.asked)
    )]
    NotRegistered {
        /// The node id of the broker that failed to register.
        node: BrokerId,
        /// The registration timeout.
        after: Duration,
        /// The controller's last rejection, or else the error of the last attempt.
        last: String,
        /// The last error from each controller contacted during leader discovery.
        asked: Vec<(ServerAddress, String)>,
    },
    /// The cluster has finalized feature levels that klamm's brokers do not support.
    #[error(
        "klamm's brokers do not support this cluster's feature levels: {}; lower the levels \
         with kafka-features downgrade, or format the cluster with supported levels (klamm \
         format --feature {})",
        features_text(.0), flags_text(.0)
    )]
    Features(Vec<UnsupportedFeature>),
    /// The controller rejected the broker with a non-retriable error.
    #[error("the controller rejected node {node}: {code}; {}", refused_text(*.code))]
    Refused {
        /// The node id of the rejected broker.
        node: BrokerId,
        /// The controller's error code.
        code: ErrorCode,
    },
    /// Every log directory has failed.
    #[error(
        "all log directories have failed; free disk space or repair the disk, then restart \
         the broker{}",
        failed_text(.0)
    )]
    NoLogDir(Vec<(PathBuf, String)>),
    /// The controller no longer has this broker's registration. Its response does not say whether
    /// the registration was lost, removed, or replaced by that of another process.
    #[error(
        "the controller no longer has this broker's registration (STALE_BROKER_EPOCH): the \
         controller has lost its metadata, node {0} was unregistered, or another process has \
         registered with that id; if a controller was reformatted or restored, copy this \
         broker's __cluster_metadata-0 before a restart can truncate it, and follow \
         docs/nodes/quorum-recovery.md"
    )]
    Replaced(BrokerId),
}

/// A feature finalized at a level that klamm does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsupportedFeature {
    /// The feature name.
    pub name: String,
    /// The finalized level.
    pub level: i16,
    /// The highest level that klamm's brokers support.
    pub max: i16,
}

fn asked_text(asked: &[(ServerAddress, String)]) -> String {
    let lines = asked.iter();
    let lines = lines.map(|(server, what)| format!("\nasked {server}: {what}"));
    lines.collect()
}

fn failed_text(dirs: &[(PathBuf, String)]) -> String {
    let lines = dirs.iter();
    let lines = lines.map(|(dir, error)| format!("\n{}: {error}", dir.display()));
    lines.collect()
}

fn features_text(features: &[UnsupportedFeature]) -> String {
    let texts = features.iter().map(|feature| {
        let UnsupportedFeature { name, level, max } = feature;
        format!("{name} is at level {level}, and at most {max} is supported")
    });
    texts.collect::<Vec<_>>().join(", ")
}

fn flags_text(features: &[UnsupportedFeature]) -> String {
    let texts = features
        .iter()
        .map(|feature| format!("{}={}", feature.name, feature.max));
    texts.collect::<Vec<_>>().join(" --feature ")
}

fn refused_text(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            "its directories were formatted for another cluster; use directories formatted \
             for this one"
        }
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "brokers must be allowed CLUSTER_ACTION on the cluster, or be super.users"
        }
        _ => "see the controller's log for the reason",
    }
}

/// Returns the finalized features outside the supported ranges.
pub(crate) fn unsupported(
    finalized: &Features,
    supported: &[(&'static str, VersionRange)],
) -> Vec<UnsupportedFeature> {
    let has = |name: &str| supported.iter().find(|(known, _)| *known == name);
    let found = finalized.levels().filter_map(|(name, level)| {
        let range = has(name).map_or(VersionRange::new(0, 0), |(_, range)| *range);
        (!range.contains(level)).then(|| UnsupportedFeature {
            name: name.to_owned(),
            level,
            max: range.max,
        })
    });
    found.collect()
}

/// The action to take after a controller response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Send the next request after this delay.
    After(Duration),
    /// Report the error and retry after a backoff.
    Failed(ErrorCode),
    /// Stop the broker; the error is not retriable.
    Fatal(LifecycleError),
}

/// The lifecycle state machine. Builds heartbeats and interprets responses, without I/O.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    id: BrokerId,
    heartbeat_interval: Duration,
    stage: Stage,
    epoch: Option<BrokerEpoch>,
    /// Whether the broker is ready to serve clients.
    is_ready: bool,
    wants_shutdown: bool,
}

impl Lifecycle {
    pub(crate) fn new(id: BrokerId, heartbeat_interval: Duration) -> Self {
        Self {
            id,
            heartbeat_interval,
            stage: Stage::Registering,
            epoch: None,
            is_ready: false,
            wants_shutdown: false,
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    pub(crate) fn epoch(&self) -> Option<BrokerEpoch> {
        self.epoch
    }

    /// Marks the broker ready, so that heartbeats request unfencing.
    pub(crate) fn ready(&mut self) {
        self.is_ready = true;
    }

    /// Starts controlled shutdown.
    pub(crate) fn shut_down(&mut self) {
        self.wants_shutdown = true;
        self.stage = match self.stage {
            // The broker leads no partitions.
            Stage::Registering | Stage::CatchingUp | Stage::Stopped => Stage::Stopped,
            Stage::Starting | Stage::Running | Stage::ShuttingDown => Stage::ShuttingDown,
        };
    }

    /// Handles a BrokerRegistration response.
    pub(crate) fn registered(&mut self, response: &BrokerRegistrationResponse) -> Next {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                self.epoch = Some(BrokerEpoch(response.broker_epoch));
                if self.stage == Stage::Registering {
                    self.stage = Stage::CatchingUp;
                }
                Next::After(Duration::ZERO)
            }
            code @ (ErrorCode::INCONSISTENT_CLUSTER_ID
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::INVALID_REGISTRATION
            | ErrorCode::INVALID_REQUEST) => {
                let node = self.id;
                Next::Fatal(LifecycleError::Refused { node, code })
            }
            // The previous incarnation's session may not have expired yet.
            code => Next::Failed(code),
        }
    }

    /// Builds the next heartbeat request. It reports the broker's offline log directories and
    /// metadata offset. `end` is the offset after the last applied metadata record.
    pub(crate) fn heartbeat(&self, end: Offset, offline_dirs: Vec<Uuid>) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            broker_id: self.id.0,
            broker_epoch: self.epoch.map_or(-1, |epoch| epoch.0),
            // The protocol wants the last replayed offset, not the end offset.
            current_metadata_offset: end.0 - 1,
            want_fence: !self.is_ready,
            want_shut_down: self.wants_shutdown,
            offline_log_dirs: offline_dirs,
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Handles a BrokerHeartbeat response.
    pub(crate) fn handle_heartbeat(&mut self, response: &BrokerHeartbeatResponse) -> Next {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::STALE_BROKER_EPOCH => {
                return Next::Fatal(LifecycleError::Replaced(self.id));
            }
            code => return Next::Failed(code),
        }
        self.stage = match self.stage {
            Stage::CatchingUp if response.is_caught_up => Stage::Starting,
            Stage::Starting | Stage::Running if response.is_fenced => Stage::Starting,
            Stage::Starting if self.is_ready => Stage::Running,
            Stage::ShuttingDown if response.should_shut_down => Stage::Stopped,
            stage => stage,
        };
        let is_waiting = match self.stage {
            Stage::CatchingUp | Stage::ShuttingDown => true,
            Stage::Starting => self.is_ready,
            Stage::Registering | Stage::Running | Stage::Stopped => false,
        };
        Next::After(match is_waiting {
            true => FAST_HEARTBEAT.min(self.heartbeat_interval),
            false => self.heartbeat_interval,
        })
    }
}

#[cfg(test)]
mod tests;
