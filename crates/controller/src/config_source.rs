//! Config sources and inheritance.

use std::borrow::Cow;

use klamm_metadata::ConfigResource;
use klamm_metadata::config_keys::{ConfigKey, broker_key};

use crate::View;

/// The source of a config value. The discriminants are the DescribeConfigs wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConfigSource {
    /// A dynamic topic config.
    Topic = 1,
    /// A dynamic per-node config.
    Node = 2,
    /// A dynamic cluster default.
    AllNodes = 3,
    /// The node's static configuration.
    File = 4,
    /// The built-in default.
    Default = 5,
    /// A dynamic client metrics config.
    ClientMetrics = 7,
    /// A dynamic group config.
    Group = 8,
}

impl ConfigSource {
    /// Returns the numeric code of this config source in DescribeConfigs and CreateTopics
    /// responses.
    pub(crate) fn to_wire(self) -> i8 {
        self as i8
    }
}

impl<'a> View<'a> {
    /// Looks up a broker or controller config in one source, such as the cluster defaults.
    pub(crate) fn node_value_of(&self, source: ConfigSource, name: &str) -> Option<&'a str> {
        let configs = self.image().configs();
        match source {
            ConfigSource::Node => configs.value(&ConfigResource::node(self.config().node_id), name),
            ConfigSource::AllNodes => configs.value(&ConfigResource::all_nodes(), name),
            ConfigSource::File => self.file_value(name),
            ConfigSource::Default => broker_key(name)?.default,
            _ => None,
        }
    }

    /// Looks up a static config. `broker.id` and `node.id` are synonyms.
    fn file_value(&self, name: &str) -> Option<&'a str> {
        let file = &self.config().properties;
        let other = match name {
            "broker.id" => "node.id",
            "node.id" => "broker.id",
            _ => name,
        };
        file.get(name)
            .or_else(|| file.get(other))
            .map(|value| &**value)
    }

    /// Returns the inherited value of `key` and its source, for a topic or group that does not set
    /// `key`. The value comes from the key's broker-level synonyms, or else from its default.
    /// `of_node` looks up one broker config in one source.
    pub(crate) fn inherited(
        &self,
        key: &ConfigKey,
        of_node: impl Fn(&Self, ConfigSource, &str) -> Option<&'a str>,
    ) -> (ConfigSource, Option<Cow<'a, str>>) {
        for source in [
            ConfigSource::Node,
            ConfigSource::AllNodes,
            ConfigSource::File,
        ] {
            let mut values = key.synonyms.iter().filter_map(|synonym| {
                let value = of_node(self, source, synonym.name)?;
                Some(synonym.convert(value))
            });
            if let Some(value) = values.next() {
                return (source, Some(value));
            }
        }
        (ConfigSource::Default, key.default.map(Cow::Borrowed))
    }
}
