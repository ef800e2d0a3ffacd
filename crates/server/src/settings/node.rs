//! Settings common to all process roles.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_config::{ConfigError, Properties, Reading, Warning};
use klamm_protocol::BrokerId;
use klamm_security::server::SecurityReader;

use super::listeners::listeners;
use super::{Listener, QuorumSettings, flag, keys};

/// A value of `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Hosts partitions and serves clients.
    Broker,
    /// Takes part in the metadata quorum.
    Controller,
}

/// A node's identity, roles, listeners and directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSettings {
    /// `node.id`.
    pub id: BrokerId,
    /// `process.roles`.
    pub roles: BTreeSet<Role>,
    /// `log.dirs`, or else `log.dir`, without duplicates.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or else the first log directory.
    pub metadata_log_dir: PathBuf,
    /// `controller.listener.names`, in upper case and without duplicates.
    pub controller_listener_names: Vec<String>,
    /// The listeners named in `controller.listener.names`, in that order; empty on a broker-only
    /// node.
    pub controller_listeners: Vec<Listener>,
    /// The client and inter-broker listeners, in file order; empty on a controller-only node.
    pub broker_listeners: Vec<Listener>,
    /// Controller quorum settings.
    pub quorum: QuorumSettings,
    /// `unstable.feature.versions.enable`: whether feature levels that are not for production may
    /// be used.
    pub unstable_features: bool,
}

impl NodeSettings {
    /// Parses the common settings of a node with any roles. The security and broker keys are left
    /// to the node's startup, and cause no warning here.
    pub fn read(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = keys::KEYS.begin(properties);
        let node = Self::parse(&mut reading);
        let values = reading.finish()?;
        let is_read_at_startup = |key: &str| {
            SecurityReader::reads_key(key)
                || node.roles.contains(&Role::Broker) && keys::BROKER_KEYS.key(key).is_some()
        };
        let mut warnings = values.warnings().to_vec();
        warnings.retain(|Warning { key, .. }| {
            !is_read_at_startup(key)
                || keys::KEYS.key(key).is_some()
                || properties.resolution_error(key).is_some()
        });
        Ok((node, warnings))
    }

    /// The distinct storage directories, including the metadata log directory.
    pub fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        let is_apart = !self.log_dirs.contains(&self.metadata_log_dir);
        let apart = is_apart.then_some(&self.metadata_log_dir);
        self.log_dirs.iter().chain(apart)
    }

    /// Whether the node has the controller role.
    pub fn is_controller(&self) -> bool {
        self.roles.contains(&Role::Controller)
    }

    pub(super) fn parse(reading: &mut Reading<'_>) -> Self {
        let id = id(reading);
        let roles = roles(reading);
        let log_dirs = log_dirs(reading);
        let own = reading.values().string("metadata.log.dir");
        let own = own.filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let first = log_dirs.first().cloned().unwrap_or_default();
        let quorum = QuorumSettings::parse(reading);
        let names = controller_listener_names(reading);
        let voter = quorum.static_voters.iter().find(|voter| voter.id == id);
        let listeners = listeners(
            reading,
            names.first().zip(voter.map(|voter| &voter.address)),
        );
        let of_controllers = controller_listeners(reading, &listeners, &names, &roles);
        let [is_broker, is_controller] =
            [Role::Broker, Role::Controller].map(|role| roles.contains(&role));
        let is_of_brokers =
            |listener: &Listener| is_broker && !(is_controller && names.contains(&listener.name));
        let of_brokers = listeners.into_iter().filter(is_of_brokers).collect();
        let node = Self {
            id,
            metadata_log_dir: own.unwrap_or(first),
            log_dirs,
            controller_listener_names: names,
            broker_listeners: of_brokers,
            controller_listeners: of_controllers,
            unstable_features: flag(reading.values(), "unstable.feature.versions.enable"),
            quorum,
            roles,
        };
        node.check_voters(reading);
        node
    }

    fn check_voters(&self, reading: &mut Reading<'_>) {
        let voters = &self.quorum.static_voters;
        let is_voter = voters.iter().any(|voter| voter.id == self.id);
        if !voters.is_empty() && is_voter != self.is_controller() && !self.roles.is_empty() {
            let id = self.id;
            let what = if is_voter {
                format!("node.id {id} is among the voters, but process.roles has no controller")
            } else {
                format!("node.id {id} is a controller by process.roles, but not among the voters")
            };
            reading.wrong("controller.quorum.voters", what);
        }
    }

    /// Checks that `role` is the node's only role. Otherwise records an error and returns false.
    pub(super) fn check_only_role(&self, role: Role, reading: &mut Reading<'_>) -> bool {
        if self.roles.is_empty() || self.roles == BTreeSet::from([role]) {
            return true;
        }
        let of = |role| match role {
            Role::Broker => "broker",
            Role::Controller => "controller",
        };
        let it = of(role);
        let what = match self.roles.first().filter(|_| self.roles.len() == 1) {
            Some(other) => {
                let other = of(*other);
                format!("must be {it} for klamm {it}; use klamm {other} with this file")
            }
            None => format!("must be {it} for klamm {it}; klamm server runs both in one process"),
        };
        reading.wrong("process.roles", what);
        false
    }

    /// The listeners of both roles.
    pub(super) fn listeners(&self) -> impl Iterator<Item = &Listener> {
        self.controller_listeners
            .iter()
            .chain(&self.broker_listeners)
    }
}

fn id(reading: &mut Reading<'_>) -> BrokerId {
    let values = reading.values();
    let (id, old) = (values.int("node.id"), values.int("broker.id"));
    match (id, old) {
        (Some(id), Some(old)) if id != old => {
            reading.wrong(
                "broker.id",
                format!("node.id is {id}: keep that one and remove this"),
            );
        }
        (None, None) if !reading.has("node.id") && !reading.has("broker.id") => {
            let what = "is missing: give the node an id that is unique in the cluster";
            reading.wrong("node.id", what);
        }
        _ => {}
    }
    // The placeholder is never used, because an error was recorded.
    BrokerId(id.or(old).unwrap_or(-1))
}

pub(super) fn roles(reading: &mut Reading<'_>) -> BTreeSet<Role> {
    const KEY: &str = "process.roles";
    let mut roles = BTreeSet::new();
    let names = reading.values().list(KEY).to_vec();
    if names.is_empty() {
        reading.wrong(KEY, "must be controller, broker, or broker,controller");
    }
    for name in names {
        match &*name {
            "broker" => roles.insert(Role::Broker),
            "controller" => roles.insert(Role::Controller),
            _ => {
                reading.wrong(
                    KEY,
                    format!("unknown role {name:?}; roles are broker and controller"),
                );
                return BTreeSet::new();
            }
        };
    }
    roles
}

fn log_dirs(reading: &mut Reading<'_>) -> Vec<PathBuf> {
    let key = if reading.has("log.dirs") {
        "log.dirs"
    } else {
        "log.dir"
    };
    let mut dirs = Vec::new();
    for dir in reading.values().list(key).iter().map(PathBuf::from) {
        if !dirs.contains(&dir) {
            dirs.push(dir);
        }
    }
    if dirs.is_empty() {
        reading.wrong(key, "must name a directory");
    }
    dirs
}

const LISTENER_NAMES: &str = "controller.listener.names";

fn controller_listener_names(reading: &mut Reading<'_>) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for name in reading.values().list(LISTENER_NAMES) {
        let name = name.to_uppercase();
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if names.is_empty() {
        let what = "must name the listeners of controllers, such as CONTROLLER";
        reading.wrong(LISTENER_NAMES, what);
    }
    names
}

fn controller_listeners(
    reading: &mut Reading<'_>,
    listeners: &[Listener],
    names: &[String],
    roles: &BTreeSet<Role>,
) -> Vec<Listener> {
    if !roles.contains(&Role::Controller) {
        return Vec::new();
    }
    let is_alone = !roles.contains(&Role::Broker);
    let is_of_controllers = |listener: &&Listener| names.contains(&listener.name);
    if !is_alone && !names.is_empty() && !listeners.is_empty() {
        let count = listeners.iter().filter(is_of_controllers).count();
        if count == 0 {
            let what = "a controller must have at least one of these in listeners";
            reading.wrong(LISTENER_NAMES, what);
        } else if count == listeners.len() {
            let what = "a broker must have a listener that is not in controller.listener.names";
            reading.wrong("listeners", what);
        }
    }
    for listener in listeners
        .iter()
        .filter(|listener| !names.contains(&listener.name))
    {
        if is_alone && !names.is_empty() {
            let what = format!(
                "{} must be in controller.listener.names on a controller-only node",
                listener.name
            );
            reading.wrong("listeners", what);
        }
    }
    let named = |name: &String| {
        listeners
            .iter()
            .find(|listener| listener.name == *name)
            .cloned()
    };
    let found: Vec<Option<Listener>> = names.iter().map(named).collect();
    for (name, found) in names.iter().zip(&found) {
        if found.is_none() && is_alone {
            reading.wrong(LISTENER_NAMES, format!("{name} is not in listeners"));
        }
    }
    found.into_iter().flatten().collect()
}
