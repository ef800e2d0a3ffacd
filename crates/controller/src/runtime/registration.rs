//! Registers a standby controller with the active controller (KIP-919).

use std::time::Duration;

use klamm_metadata::Controller;
use klamm_protocol::messages::controller_registration::{
    ControllerRegistrationRequest, Feature, Listener,
};
use klamm_raft::{Now, Raft};

use super::{Output, Runtime, activation};

/// How long a standby waits for its registration to appear in the log before it retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl<T> Runtime<T> {
    /// Registers this standby controller with the active controller. Sends ControllerRegistration
    /// only if the standby has caught up and the metadata lacks its registration.
    ///
    /// Retries need no timer: the standby fetches continuously, and this method runs after every
    /// fetch.
    pub(super) fn register_standby(&mut self, raft: &Raft, now: Now) {
        let local = &self.config.registration;
        if now.elapsed >= self.register_at
            && raft.is_caught_up()
            // A node with a duplicate id must not replace the voter's registration.
            && raft.conflicting_voter().is_none()
            && activation::registration(self.image(), local).is_some()
            && let Some(leader) = raft.leader_node()
        {
            self.register_at = now.elapsed + RETRY_INTERVAL;
            self.outbox
                .push(Output::Register(leader, Box::new(request(local))));
        }
    }
}

fn request(controller: &Controller) -> ControllerRegistrationRequest {
    let record = controller.to_record();
    let listeners = record.end_points.into_iter().map(|endpoint| Listener {
        name: endpoint.name,
        host: endpoint.host,
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Listener::default()
    });
    let features = record.features.into_iter().map(|feature| Feature {
        name: feature.name,
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Feature::default()
    });
    ControllerRegistrationRequest {
        controller_id: record.controller_id,
        incarnation_id: record.incarnation_id,
        listeners: listeners.collect(),
        features: features.collect(),
        ..ControllerRegistrationRequest::default()
    }
}
