//! Storage and lookup of dynamic configs.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;
use klamm_protocol::data::metadata::ConfigRecord;

use crate::{Record, SharedMap};

/// The resource that a dynamic config applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// The kind of resource.
    pub kind: ConfigResourceKind,
    /// The resource name, such as a topic name or node id. Empty for the cluster default.
    pub name: Box<str>,
}

/// The wire code of a config resource type. Unknown codes are preserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResourceKind(pub i8);

impl ConfigResourceKind {
    /// A topic.
    pub const TOPIC: Self = Self(2);
    /// The resource type for the configs of one broker or controller, and for cluster defaults.
    pub const BROKER: Self = Self(4);
    /// A node's loggers.
    pub const BROKER_LOGGER: Self = Self(8);
    /// A client metrics subscription.
    pub const CLIENT_METRICS: Self = Self(16);
    /// A group.
    pub const GROUP: Self = Self(32);
}

impl ConfigResource {
    /// Creates a config resource from its type and name.
    pub fn new(kind: ConfigResourceKind, name: &str) -> Self {
        let name = name.into();
        Self { kind, name }
    }

    /// The config resource of a topic.
    pub fn topic(name: &str) -> Self {
        Self::new(ConfigResourceKind::TOPIC, name)
    }

    /// The config resource of one broker or controller.
    pub fn node(id: BrokerId) -> Self {
        Self::new(ConfigResourceKind::BROKER, &id.to_string())
    }

    /// The cluster default for all brokers and controllers.
    pub fn all_nodes() -> Self {
        Self::new(ConfigResourceKind::BROKER, "")
    }
}

/// The dynamic configs of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs {
    /// Each resource's configs, nested by resource type and name so that a lookup need not allocate
    /// a `ConfigResource`.
    resources: BTreeMap<ConfigResourceKind, SharedMap<Box<str>, Values>>,
}

/// One resource's configs, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Values(BTreeMap<Box<str>, Box<str>>);

impl Configs {
    /// The value set directly on the resource, without inheritance.
    pub fn value(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        self.lookup(resource.kind, &resource.name, key)
    }

    /// The configs set directly on the resource, sorted by key.
    pub fn values(&self, resource: &ConfigResource) -> impl Iterator<Item = (&str, &str)> {
        let names = self.resources.get(&resource.kind);
        let values = names.and_then(|names| names.get(&resource.name));
        let values = values.into_iter().flat_map(|values| &values.0);
        values.map(|(key, value)| (&**key, &**value))
    }

    /// The sorted names of the resources of this type that have dynamic configs.
    pub fn names(&self, kind: ConfigResourceKind) -> impl Iterator<Item = &str> {
        let names = self.resources.get(&kind).into_iter();
        names.flatten().map(|(name, _)| &**name)
    }

    /// Every resource that has dynamic configs.
    pub fn resources(&self) -> impl Iterator<Item = ConfigResource> {
        let kinds = self.resources.keys().copied();
        kinds.flat_map(|kind| {
            self.names(kind)
                .map(move |name| ConfigResource::new(kind, name))
        })
    }

    /// The node's dynamic value, falling back to the cluster default.
    pub fn node_value(&self, id: BrokerId, key: &str) -> Option<&str> {
        // Fast path: most clusters have no dynamic node configs.
        self.resources.get(&ConfigResourceKind::BROKER)?;
        let of_node = self.lookup(ConfigResourceKind::BROKER, &id.to_string(), key);
        of_node.or_else(|| self.lookup(ConfigResourceKind::BROKER, "", key))
    }

    /// Looks up the dynamic value of `key` for a topic. Tries the topic, then the node, then the
    /// cluster default. If the result is `None`, the static configuration or Kafka's default
    /// applies.
    pub fn topic_value(&self, topic: &str, node: BrokerId, key: &str) -> Option<&str> {
        let of_topic = self.lookup(ConfigResourceKind::TOPIC, topic, key);
        of_topic.or_else(|| self.node_value(node, key))
    }

    fn lookup(&self, kind: ConfigResourceKind, name: &str, key: &str) -> Option<&str> {
        let value = self.resources.get(&kind)?.get(name)?.0.get(key)?;
        Some(value)
    }

    pub(crate) fn set(&mut self, record: &ConfigRecord) {
        let kind = ConfigResourceKind(record.resource_type);
        let name = &*record.resource_name;
        match &record.value {
            Some(value) => {
                let names = self.resources.entry(kind).or_default();
                let values = names.get_or_default_cow(Box::from(name));
                values
                    .0
                    .insert(Box::from(&*record.name), Box::from(&**value));
            }
            None => self.change(kind, name, |values| _ = values.0.remove(&*record.name)),
        }
    }

    pub(crate) fn forget_topic(&mut self, name: &str) {
        self.change(ConfigResourceKind::TOPIC, name, |values| values.0.clear());
    }

    /// Modifies a resource's configs, and removes the resource if none remain.
    fn change(&mut self, kind: ConfigResourceKind, name: &str, change: impl FnOnce(&mut Values)) {
        let Some(names) = self.resources.get_mut(&kind) else {
            return;
        };
        if let Some(values) = names.get_mut_cow(name) {
            change(values);
            if values.0.is_empty() {
                names.remove_cow(&Box::<str>::from(name));
            }
        }
        if names.len() == 0 {
            self.resources.remove(&kind);
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.resources.iter().flat_map(|(kind, names)| {
            names.into_iter().flat_map(|(resource, values)| {
                values.0.iter().map(|(key, value)| {
                    Record::Config(ConfigRecord {
                        resource_type: kind.0,
                        resource_name: (&**resource).into(),
                        name: (&**key).into(),
                        value: Some((&**value).into()),
                        ..Default::default()
                    })
                })
            })
        })
    }
}
