//! The broker's settings and credentials, which change while the guard runs.

use std::path::PathBuf;
use std::time::Duration;

use klamm_metadata::{ConfigResource, Image};
use klamm_protocol::BrokerId;
use klamm_security::ClientSecurity;
use klamm_server::settings::GuardedBroker;

use crate::ui::errors::Problem;
use crate::ui::properties;

/// The guard's configuration for one broker process.
#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) source: Source,
    pub(crate) broker: GuardedBroker,
    pub(crate) timeout: Duration,
    pub(crate) dry_run: bool,
    /// The result of [`lock_memory`](super::lock_memory).
    pub(crate) memory_lock: Result<(), String>,
}

/// The broker's file and `--override` flags.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    pub(crate) overrides: Vec<(String, String)>,
}

/// The broker's dynamic configs for the key stores and trust stores of its listeners.
#[derive(Clone, Default, PartialEq)]
pub(super) struct DynamicStores(Vec<(String, String)>);

/// The broker's credentials. A handshake with them reads no store, which may be on a hung disk.
pub(super) struct Credentials {
    pub(super) to_brokers: ClientSecurity,
    pub(super) to_controllers: ClientSecurity,
}

impl Config {
    /// Reloads the stores that have changed. One that fails to load is logged, and keeps its
    /// previous contents. This blocks.
    pub(super) fn credentials(&self, dynamic: &DynamicStores) -> Credentials {
        let (broker, dynamic) = (&self.broker, self.source.resolve(dynamic));
        let current = |security: &ClientSecurity, listener: &str| {
            if let Some(stores) = security.tls().and_then(|it| it.stores()) {
                let prefix = format!("listener.name.{}.", listener.to_lowercase());
                let own = dynamic.0.iter().filter_map(|(key, value)| {
                    Some((key.strip_prefix(&prefix)?.into(), value.trim().into()))
                });
                stores.set_overrides(own.collect());
            }
            let tls = security.tls().map(|it| it.snapshot());
            security.clone().with_tls(tls)
        };
        Credentials {
            to_brokers: current(&broker.to_brokers, &broker.inter_broker_listener.name),
            to_controllers: current(
                &broker.to_controllers,
                &broker.node.controller_listener_names[0],
            ),
        }
    }
}

impl Source {
    /// Reads the file, and the files that it names. This blocks.
    pub(crate) fn load(&self) -> Result<GuardedBroker, Problem> {
        let properties = properties::read_with_overrides(&self.path, "--config", &self.overrides)?;
        let is_set = |key| {
            properties
                .get(key)
                .is_some_and(|it| !it.value.trim().is_empty())
        };
        let file = properties.file();
        if is_set("zookeeper.connect") && !is_set("process.roles") {
            return Err(
                Problem::misuse(format!("{file} is for a broker in ZooKeeper mode"))
                    .because("the guard needs a KRaft controller")
                    .next("migrate the cluster to KRaft first"),
            );
        }
        GuardedBroker::read(&properties).map_err(|error| {
            Problem::misuse(format!("{file} is not a valid configuration for a guard"))
                .because(error.to_string())
        })
    }

    /// Resolves references to the file's config providers. A store whose reference remains then
    /// fails to load.
    fn resolve(&self, dynamic: &DynamicStores) -> DynamicStores {
        let mut resolved = dynamic.clone();
        let overrides = [&self.overrides[..], &dynamic.0].concat();
        if dynamic.0.iter().any(|(_, value)| value.contains("${"))
            && let Ok(file) = properties::read_with_overrides(&self.path, "--config", &overrides)
        {
            for (key, value) in &mut resolved.0 {
                value.clone_from(&file.get(key).expect("each override is set").value);
            }
        }
        resolved
    }
}

impl DynamicStores {
    pub(super) fn of(image: &Image, broker: BrokerId) -> Self {
        let resource = ConfigResource::node(broker);
        let is_store = |key: &str| key.contains(".ssl.key") || key.contains(".ssl.truststore.");
        let stores = image
            .configs()
            .values(&resource)
            .filter(|it| is_store(it.0));
        Self(stores.map(|(key, it)| (key.into(), it.into())).collect())
    }
}
