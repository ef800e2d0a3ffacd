//! The BrokerRegistration handler.
//!
//! A new process may register before the old session has expired, if the old connections are
//! closed. In addition, the old process must be fenced, or the new one must hold one of its log
//! directories. Apache Kafka returns DUPLICATE_BROKER_REGISTRATION until the session expires.

use std::collections::BTreeSet;

use klamm_metadata::{Broker, BrokerEpoch, MetadataVersion, directory};
use klamm_protocol::data::metadata::RegisterBrokerRecord;
use klamm_protocol::data::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use klamm_protocol::{BrokerId, ErrorCode, Offset};
use thiserror::Error;

use crate::{Decision, Now, Reason, Sessions, View};

#[cfg(test)]
mod tests;

/// The first request version that includes the previous broker epoch.
const FIRST_WITH_PREVIOUS_EPOCH: i16 = 3;

/// A broker's request to be registered.
#[derive(Clone, Copy, Debug)]
pub struct Registration<'a> {
    /// The request.
    pub request: &'a BrokerRegistrationRequest,
    /// The request's API version.
    pub version: i16,
    /// The cluster's id.
    pub cluster_id: &'a str,
    /// The metadata log's end offset, which becomes the broker epoch of a new incarnation.
    pub next_offset: Offset,
    /// The connection state of the broker's previous incarnation.
    pub earlier: EarlierRun,
}

/// The connection state of the broker's previous incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierRun {
    /// The previous incarnation is fenced and has no connection.
    Gone,
    /// The controller cannot tell whether the broker's previous incarnation is still running. An
    /// open connection with this broker id proves nothing: the new incarnation also connects, to
    /// fetch metadata before it registers.
    Unknown,
    /// The previous incarnation is still connected.
    Connected,
}

/// The result of a successful registration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registered {
    /// The response.
    pub response: BrokerRegistrationResponse,
    /// The time until which unclean elections must wait for this broker. The restarted broker may
    /// still have its partitions' data. The caller passes this time to
    /// [`Lost::add`](crate::Lost::add).
    ///
    /// This is the session expiry time of the broker's previous incarnation. It is `None` if there
    /// was no previous incarnation, or if that incarnation was fenced or its session has expired.
    pub awaited_until: Option<Now>,
}

/// Why a broker registration was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RegistrationError {
    /// The broker belongs to another cluster.
    #[error("the broker's cluster id {0} does not match the controller's")]
    ClusterId(String),
    /// Another incarnation of the broker may still be alive.
    #[error(
        "broker {0} is already registered; if it restarted, wait for its old session to expire"
    )]
    Duplicate(BrokerId),
    /// The broker runs in ZooKeeper mode.
    #[error("brokers that use ZooKeeper cannot be registered")]
    ZooKeeper,
    /// The log directory ids are missing, reserved, duplicated or owned by another broker.
    #[error("invalid log directories: {0}")]
    LogDirs(String),
    /// The broker did not report its supported `metadata.version` range.
    #[error("the broker did not report its supported metadata.version range")]
    NoMetadataVersion,
    /// The broker does not support a feature's finalized level.
    #[error("the broker supports {name} {min} to {max}; the cluster has {level}")]
    Feature {
        /// The name of the feature.
        name: String,
        /// The finalized level.
        level: i16,
        /// The lowest level that the broker supports.
        min: i16,
        /// The highest level that the broker supports.
        max: i16,
    },
}

impl From<&RegistrationError> for ErrorCode {
    fn from(error: &RegistrationError) -> Self {
        match error {
            RegistrationError::ClusterId(_) => Self::INCONSISTENT_CLUSTER_ID,
            RegistrationError::Duplicate(_) => Self::DUPLICATE_BROKER_REGISTRATION,
            RegistrationError::ZooKeeper => Self::BROKER_ID_NOT_REGISTERED,
            RegistrationError::LogDirs(_) | RegistrationError::NoMetadataVersion => {
                Self::INVALID_REGISTRATION
            }
            RegistrationError::Feature { .. } => Self::UNSUPPORTED_VERSION,
        }
    }
}

impl Registration<'_> {
    /// Registers the broker. The caller must then call [`Sessions::registered`].
    ///
    /// A new incarnation is fenced and removed from ISRs until it catches up. A retry from the same
    /// incarnation keeps its broker epoch and state.
    ///
    /// If the previous incarnation is known to have exited, the new one may register before the old
    /// session expires. Only clean elections run in that case, as for any broker that is fenced
    /// before its session expires.
    pub fn decide(
        &self,
        view: &View<'_>,
        sessions: &Sessions,
        now: Now,
    ) -> Result<Decision<Registered>, RegistrationError> {
        let id = BrokerId(self.request.broker_id);
        let known = view.image().cluster().broker(id);
        self.check(view, known, sessions, now)?;
        let other_incarnation =
            known.filter(|known| known.incarnation != self.request.incarnation_id);
        let in_service = other_incarnation.filter(|other| !other.fenced);
        let awaited_until = in_service.and_then(|other| sessions.valid_until(other, now));
        let mut decision = Decision::answer(Registered {
            awaited_until,
            ..Registered::default()
        });
        let view = &awaited_until.map_or(*view, |_| view.with_departing(id));
        let same_run = known.filter(|known| known.incarnation == self.request.incarnation_id);
        if same_run.is_none() {
            let elr_enabled = view.image().features().elr_enabled();
            match elr_enabled && !self.stopped_cleanly(known) {
                true => decision.leave_uncleanly(view, id),
                false => decision.leave(view, id, Reason::NewIncarnation),
            }
        }
        let epoch = same_run.map_or(BrokerEpoch(self.next_offset.0), |known| known.epoch);
        decision
            .records
            .push(self.record(view, epoch, same_run).into());
        decision.response.response.broker_epoch = epoch.0;
        Ok(decision)
    }

    /// Whether the broker proved a clean shutdown by sending the broker epoch of its previous
    /// registration. Requests before version 3 lack that field, so their shutdown counts as
    /// unclean.
    fn stopped_cleanly(&self, known: Option<&Broker>) -> bool {
        let known_epoch = known.map(|known| known.epoch.0);
        self.version >= FIRST_WITH_PREVIOUS_EPOCH
            && known_epoch == Some(self.request.previous_broker_epoch)
    }

    fn check(
        &self,
        view: &View<'_>,
        known: Option<&Broker>,
        sessions: &Sessions,
        now: Now,
    ) -> Result<(), RegistrationError> {
        let request = self.request;
        if *request.cluster_id != *self.cluster_id {
            return Err(RegistrationError::ClusterId(request.cluster_id.to_string()));
        }
        let other_incarnation = known.filter(|known| known.incarnation != request.incarnation_id);
        if let Some(other) = other_incarnation.filter(|other| sessions.is_valid(other, now))
            && self.may_be_alive(other)
        {
            return Err(RegistrationError::Duplicate(other.id));
        }
        if request.is_migrating_zk_broker {
            return Err(RegistrationError::ZooKeeper);
        }
        if view.metadata_version().allows_directory_assignment() {
            self.check_log_dirs(view)?;
        }
        self.check_features(view)
    }

    /// Whether the broker's previous incarnation may still be running.
    ///
    /// If the connection state is unknown, this compares log directory ids. A running broker locks
    /// its directories. If the new incarnation reports one of the same directories, the previous
    /// one must have exited.
    fn may_be_alive(&self, earlier: &Broker) -> bool {
        let mut named = self.request.log_dirs.iter();
        match self.earlier {
            EarlierRun::Gone => false,
            EarlierRun::Unknown => !named.any(|id| earlier.log_dirs.contains(id)),
            EarlierRun::Connected => true,
        }
    }

    fn check_log_dirs(&self, view: &View<'_>) -> Result<(), RegistrationError> {
        let named = &self.request.log_dirs;
        let refuse = |text: String| Err(RegistrationError::LogDirs(text));
        if named.is_empty() {
            return refuse("at least one is required".into());
        }
        let mut seen = BTreeSet::new();
        for id in named {
            if directory::is_reserved(*id) {
                return refuse(format!("{id} is reserved"));
            }
            if !seen.insert(id) {
                return refuse(format!("{id} is listed twice"));
            }
        }
        for other in view.image().cluster().brokers() {
            let taken = other.log_dirs.iter().find(|id| seen.contains(id));
            if let Some(id) = taken.filter(|_| other.id.0 != self.request.broker_id) {
                return refuse(format!("{id} already belongs to broker {}", other.id));
            }
        }
        Ok(())
    }

    fn check_features(&self, view: &View<'_>) -> Result<(), RegistrationError> {
        let supported = |name: &str| {
            let mut named = self.request.features.iter();
            let range = named.find(|feature| &*feature.name == name);
            range.map(|range| (range.min_supported_version, range.max_supported_version))
        };
        if supported(MetadataVersion::FEATURE).is_none() {
            return Err(RegistrationError::NoMetadataVersion);
        }
        let version = (MetadataVersion::FEATURE, view.metadata_version().level());
        let finalized = || view.image().features().levels().chain([version]);
        // A feature that is not finalized is at level 0, which the broker must support.
        let unfinalized = self
            .request
            .features
            .iter()
            .map(|feature| (&*feature.name, 0));
        let unfinalized =
            unfinalized.filter(|(name, _)| !finalized().any(|(known, _)| known == *name));
        for (name, level) in finalized().chain(unfinalized) {
            let (min, max) = supported(name).unwrap_or((0, 0));
            if !(min..=max).contains(&level) {
                let name = name.to_owned();
                return Err(RegistrationError::Feature {
                    name,
                    level,
                    min,
                    max,
                });
            }
        }
        Ok(())
    }

    fn record(
        &self,
        view: &View<'_>,
        epoch: BrokerEpoch,
        same_run: Option<&Broker>,
    ) -> RegisterBrokerRecord {
        let request = self.request;
        let directories = view.metadata_version().allows_directory_assignment();
        let endpoints = request.listeners.iter().map(|listener| BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
            ..Default::default()
        });
        let features = request.features.iter().map(|feature| BrokerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
            ..Default::default()
        });
        RegisterBrokerRecord {
            broker_id: request.broker_id,
            incarnation_id: request.incarnation_id,
            broker_epoch: epoch.0,
            end_points: endpoints.collect(),
            features: features.collect(),
            rack: request.rack.clone(),
            fenced: same_run.is_none_or(|known| known.fenced),
            in_controlled_shutdown: same_run.is_some_and(|known| known.in_controlled_shutdown),
            log_dirs: if directories {
                request.log_dirs.clone()
            } else {
                Vec::new()
            },
            ..Default::default()
        }
    }
}
