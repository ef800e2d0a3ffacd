//! The actions on one node: the state in which each is possible, and its effect.

use std::fmt;
use std::net::SocketAddr;

use klamm_client::BrokerId;
use klamm_server::{EmbeddedCluster, EmbeddedError};
use serde::Serialize;

use super::client_fault::History;

/// Injects or ends a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Stop,
    Start,
    Pause,
    Resume,
    Isolate,
    Heal,
    StallDisk,
    ResumeDisk,
}

impl Action {
    pub(super) const ALL: [Self; 9] = [
        Self::Kill,
        Self::Stop,
        Self::Start,
        Self::Pause,
        Self::Resume,
        Self::Isolate,
        Self::Heal,
        Self::StallDisk,
        Self::ResumeDisk,
    ];

    /// The name in a request's path.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Isolate => "isolate",
            Self::Heal => "heal",
            Self::StallDisk => "stall-disk",
            Self::ResumeDisk => "resume-disk",
        }
    }

    /// The words that precede a node's name in a message.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::StallDisk => "stall the disk of",
            Self::ResumeDisk => "resume the disk of",
            _ => self.name(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Broker,
    Controller,
}

/// A node and its faults, at one point in time.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) role: Role,
    address: Option<SocketAddr>,
    pub(super) is_running: bool,
    pub(super) is_paused: bool,
    pub(super) is_isolated: bool,
    pub(super) is_disk_stalled: bool,
    #[serde(skip)]
    reaches_quorum: bool,
    /// Whether a client fault was injected since the last heal.
    #[serde(skip)]
    is_unhealed: bool,
    #[serde(skip)]
    client_fault: Option<&'static str>,
}

impl Node {
    pub(super) fn all(cluster: &EmbeddedCluster, client_faults: &History) -> Vec<Self> {
        let brokers = cluster.brokers().map(|node| (Role::Broker, node));
        let controllers = cluster.controllers().map(|node| (Role::Controller, node));
        let nodes = brokers.chain(controllers);
        let nodes = nodes.map(|(role, (id, address))| Self {
            id: id.0,
            role,
            address,
            is_running: address.is_some(),
            is_paused: cluster.is_paused(id),
            is_isolated: cluster.is_isolated(id),
            is_disk_stalled: cluster.is_disk_stalled(id),
            reaches_quorum: cluster.reaches_quorum(id),
            is_unhealed: client_faults.is_unhealed(id),
            client_fault: client_faults.label(id),
        });
        nodes.collect()
    }

    /// Fails with the reason if the node cannot get a client fault.
    pub(super) fn check_client_fault(&self) -> Result<(), String> {
        let reason = match self.role {
            Role::Controller => "it is not a broker",
            Role::Broker if !self.is_running => "it is not running",
            Role::Broker => return Ok(()),
        };
        Err(format!(
            "cannot inject a client fault into {self}: {reason}"
        ))
    }

    /// Fails with the reason if the action is impossible in the node's state.
    pub(super) fn check(&self, action: Action) -> Result<(), String> {
        use Action::{Heal, Isolate, Pause, Resume, ResumeDisk, StallDisk, Start, Stop};

        let is_broker = self.role == Role::Broker;
        let reason = match action {
            Pause | Resume | StallDisk | ResumeDisk if !is_broker => "it is not a broker",
            // Isolation and client faults outlast a process.
            Heal if self.is_isolated || self.is_unhealed => return Ok(()),
            Heal if is_broker => "it is not isolated, and has no client fault",
            Heal => "it is not isolated",
            Start if self.is_running => "it is already running",
            _ if action != Start && !self.is_running => "it is not running",
            Pause if self.is_paused => "it is already paused",
            Resume if !self.is_paused => "it is not paused",
            Isolate if self.is_isolated => "it is already isolated",
            StallDisk if self.is_disk_stalled => "the disk is already stalled",
            ResumeDisk if !self.is_disk_stalled => "the disk is not stalled",
            // Registration and controlled shutdown would wait for the controller until a timeout.
            Stop if self.is_paused => "it is paused; resume it first",
            Start | Stop if is_broker && self.is_isolated => "it is isolated; heal it first",
            Start | Stop if is_broker && !self.reaches_quorum => {
                "it cannot reach a majority of the controllers; start or heal them first"
            }
            _ => return Ok(()),
        };
        Err(format!("cannot {} {self}: {reason}", action.describe()))
    }

    /// Returns once the action has taken effect.
    pub(super) async fn apply(
        &self,
        action: Action,
        cluster: &mut EmbeddedCluster,
    ) -> Result<(), EmbeddedError> {
        let id = BrokerId(self.id);
        match (action, self.role) {
            (Action::Kill, Role::Broker) => cluster.kill_broker(id).await,
            (Action::Kill, Role::Controller) => cluster.kill_controller_node(id).await,
            (Action::Stop, Role::Broker) => cluster.stop_broker(id).await,
            (Action::Stop, Role::Controller) => cluster.stop_controller_node(id).await,
            (Action::Start, Role::Broker) => {
                let started = cluster.start_broker(id).await;
                if started.is_err() {
                    // A failed broker that remained in the cluster would end `klamm up`.
                    let _ = cluster.kill_broker(id).await;
                }
                started
            }
            (Action::Start, Role::Controller) => cluster.start_controller_node(id).await,
            (Action::Pause, _) => cluster.pause_broker(id),
            (Action::Resume, _) => cluster.resume_broker(id),
            (Action::Isolate, _) => cluster.isolate(id),
            (Action::Heal, Role::Broker) => cluster.reconnect(id).and(cluster.heal_clients(id)),
            (Action::Heal, Role::Controller) => cluster.reconnect(id),
            (Action::StallDisk, _) => cluster.stall_disk(id),
            (Action::ResumeDisk, _) => cluster.resume_disk(id),
        }
    }

    /// Like [`Self::status`], but also names a client fault.
    pub(super) fn timeline_label(&self) -> &'static str {
        match (self.status(), self.client_fault) {
            ("running", Some(label)) | (label, _) => label,
        }
    }

    /// The most severe fault in one word, or `running`.
    pub(super) fn status(&self) -> &'static str {
        let faults = [
            (!self.is_running, "stopped"),
            (self.is_paused, "paused"),
            (self.is_isolated, "isolated"),
            (self.is_disk_stalled, "stalled"),
        ];
        let worst = faults.into_iter().find(|(is_active, _)| *is_active);
        worst.map_or("running", |(_, status)| status)
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Role::Broker => write!(f, "broker {}", self.id),
            Role::Controller => write!(f, "controller {}", self.id),
        }
    }
}
