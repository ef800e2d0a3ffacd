use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use klamm_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_protocol::{BrokerId, SmallString};

use super::Admin;
use crate::ClientError;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::error::ItemError;

/// The configuration of each resource, or the reason why it is unknown.
type Described = BTreeMap<ConfigResource, Result<BTreeMap<SmallString, ConfigEntry>, ItemError>>;

/// A resource that has a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// The kind of the resource.
    pub kind: ConfigResourceKind,
    /// The topic name or node id; empty for the cluster-wide broker default.
    pub name: SmallString,
}

impl ConfigResource {
    /// Creates the resource that identifies a topic's configuration.
    pub fn topic(name: impl Into<SmallString>) -> Self {
        Self {
            kind: ConfigResourceKind::Topic,
            name: name.into(),
        }
    }

    /// Creates the resource that identifies one broker's or controller's configuration.
    pub fn broker(node: BrokerId) -> Self {
        Self {
            kind: ConfigResourceKind::Broker,
            name: node.to_string().into(),
        }
    }

    /// Creates the resource that identifies the cluster-wide dynamic defaults for brokers.
    pub fn broker_default() -> Self {
        Self {
            kind: ConfigResourceKind::Broker,
            name: SmallString::new(),
        }
    }

    /// The node that must serve requests for this resource, if it is node-specific.
    fn node(&self) -> Option<BrokerId> {
        match self.kind {
            ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger => {
                self.name.parse().ok().map(BrokerId)
            }
            _ => None,
        }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() {
            write!(f, "{} default", self.kind)
        } else {
            write!(f, "{} {}", self.kind, self.name)
        }
    }
}

/// The type of a [`ConfigResource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConfigResourceKind {
    /// A topic.
    Topic,
    /// A broker or controller, or the cluster-wide default.
    Broker,
    /// A broker's log levels.
    BrokerLogger,
    /// A client metrics subscription.
    ClientMetrics,
    /// A group, such as a consumer group or share group.
    Group,
    /// The wire code of a resource type that this release does not know.
    Other(i8),
}

impl ConfigResourceKind {
    fn wire(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
            Self::Other(number) => number,
        }
    }

    fn from_wire(number: i8) -> Self {
        match number {
            2 => Self::Topic,
            4 => Self::Broker,
            8 => Self::BrokerLogger,
            16 => Self::ClientMetrics,
            32 => Self::Group,
            number => Self::Other(number),
        }
    }
}

impl fmt::Display for ConfigResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic => f.write_str("topic"),
            Self::Broker => f.write_str("broker"),
            Self::BrokerLogger => f.write_str("broker logger"),
            Self::ClientMetrics => f.write_str("client metrics"),
            Self::Group => f.write_str("group"),
            Self::Other(number) => write!(f, "resource type {number}"),
        }
    }
}

/// The source of a configuration value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConfigSource {
    /// The topic's own dynamic configuration.
    DynamicTopic,
    /// The broker's own dynamic configuration.
    DynamicBroker,
    /// The dynamic default of all brokers.
    DynamicBrokerDefault,
    /// The broker's properties file.
    StaticBroker,
    /// Kafka's default.
    Default,
    /// The broker logger's dynamic configuration.
    DynamicBrokerLogger,
    /// The client metrics subscription's own configuration.
    ClientMetrics,
    /// The group's own configuration.
    Group,
    /// The wire code of a source that this release does not know, or 0 for Kafka's `UNKNOWN`.
    Other(i8),
}

impl ConfigSource {
    fn from_wire(number: i8) -> Self {
        match number {
            1 => Self::DynamicTopic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicBrokerDefault,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::DynamicBrokerLogger,
            7 => Self::ClientMetrics,
            8 => Self::Group,
            number => Self::Other(number),
        }
    }
}

/// The value and attributes of a configuration key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The value; `None` if it is unset or sensitive.
    pub value: Option<SmallString>,
    /// Whether the key cannot be changed dynamically.
    pub read_only: bool,
    /// Whether the value is sensitive, such as a password.
    pub sensitive: bool,
    /// The source of the value.
    pub source: ConfigSource,
    /// All sources of the value in order of precedence, if requested.
    pub synonyms: Vec<ConfigSynonym>,
    /// The key's documentation, if requested.
    pub documentation: Option<SmallString>,
}

/// The value of a configuration key in one configuration source, such as the topic's override or
/// the broker's properties file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The configuration key as it is named in `source`. For example, the topic key `retention.ms`
    /// is `log.retention.ms` in a broker's configuration.
    pub name: SmallString,
    /// The value that `source` defines for the configuration key.
    pub value: Option<SmallString>,
    /// Where this value is defined.
    pub source: ConfigSource,
}

/// Options of [`Admin::describe_configs`].
#[derive(Clone, Debug, Default)]
pub struct DescribeConfigsOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
    /// The keys to describe; all if `None`.
    pub keys: Option<Vec<SmallString>>,
    /// Whether to include each key's synonyms.
    pub synonyms: bool,
    /// Whether to include each key's documentation.
    pub documentation: bool,
}

/// An operation on a configuration key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    /// Sets the value.
    Set(SmallString),
    /// Reverts the key to its default.
    Delete,
    /// Appends to a list value.
    Append(SmallString),
    /// Removes from a list value.
    Subtract(SmallString),
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The configuration key, such as `retention.ms`.
    pub name: SmallString,
    /// The operation to apply.
    pub operation: ConfigOperation,
}

/// Options of [`Admin::incremental_alter_configs`].
#[derive(Clone, Debug, Default)]
pub struct AlterConfigsOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
}

impl Admin {
    /// Describes configurations. Node-specific resources are requested from their node, and others
    /// from any node.
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
        options: &DescribeConfigsOptions,
    ) -> Result<
        BTreeMap<ConfigResource, Result<BTreeMap<SmallString, ConfigEntry>, ItemError>>,
        ClientError,
    > {
        let deadline = self.deadline(options.timeout);
        let mut results = placeholders(resources);
        for (route, resources) in by_route(resources, Route::Any) {
            let call = Call::new(route, Effect::Read, deadline);
            self.describe_some(call, &resources, options, &mut results)
                .await?;
        }
        Ok(results)
    }

    /// Like [`Self::describe_configs`] for `topics`, but safe to repeat while ZooKeeper is down.
    /// Many topics take several requests, each with its own timeout.
    #[cfg(feature = "leadership")]
    pub(crate) async fn poll_topic_configs(
        &self,
        topics: &[ConfigResource],
        options: &DescribeConfigsOptions,
    ) -> Result<Described, ClientError> {
        let mut results = placeholders(topics);
        for topics in topics.chunks(self.max_polled_topics()) {
            let mut call = Call::new(Route::Any, Effect::Read, self.deadline(options.timeout));
            call.is_polled = true;
            self.describe_some(call, topics, options, &mut results)
                .await?;
        }
        Ok(results)
    }

    /// The number of topics in one request of [`Self::poll_topic_configs`].
    #[cfg(feature = "leadership")]
    pub(crate) fn max_polled_topics(&self) -> usize {
        if self.client.pool().has_zookeeper_broker() {
            // The broker reads the topics from ZooKeeper one by one.
            100
        } else {
            // This is small enough for a slow uplink.
            5_000
        }
    }

    /// Changes configurations (KIP-339), atomically for each resource.
    pub async fn incremental_alter_configs(
        &self,
        changes: &BTreeMap<ConfigResource, Vec<ConfigChange>>,
        options: AlterConfigsOptions,
    ) -> Result<BTreeMap<ConfigResource, Result<(), ItemError>>, ClientError> {
        let deadline = self.deadline(options.timeout);
        let resources: Vec<_> = changes.keys().cloned().collect();
        let mut results = placeholders(&resources);
        for (route, resources) in by_route(&resources, Route::Controller) {
            // Append and subtract are idempotent too, so retrying is safe.
            let effect = if options.validate_only {
                Effect::Read
            } else {
                Effect::Repeatable
            };
            let wire: Vec<_> = resources
                .iter()
                .filter_map(|resource| Some(alterable(resource, changes.get(resource)?)))
                .collect();
            let reply = Call::new(route, effect, deadline)
                .make(
                    &self.client,
                    |_version, _timeout_ms| IncrementalAlterConfigsRequest {
                        resources: wire.clone(),
                        validate_only: options.validate_only,
                        ..Default::default()
                    },
                    |_version, response| {
                        Verdict::of_items(response.responses.iter().map(|item| item.error_code))
                    },
                )
                .await?;
            results.extend(reply.response.responses.into_iter().map(|item| {
                let kind = ConfigResourceKind::from_wire(item.resource_type);
                let resource = ConfigResource {
                    kind,
                    name: item.resource_name,
                };
                (
                    resource,
                    ItemError::check(item.error_code, item.error_message),
                )
            }));
        }
        Ok(results)
    }

    async fn describe_some(
        &self,
        mut call: Call,
        resources: &[ConfigResource],
        options: &DescribeConfigsOptions,
        results: &mut Described,
    ) -> Result<(), ClientError> {
        let wire: Vec<_> = resources
            .iter()
            .map(|resource| DescribeConfigsResource {
                resource_type: resource.kind.wire(),
                resource_name: resource.name.clone(),
                configuration_keys: options.keys.clone(),
                ..Default::default()
            })
            .collect();
        if options.documentation {
            call = call.needing(3, "documentation");
        }
        let reply = call
            .make(
                &self.client,
                |_version, _timeout_ms| DescribeConfigsRequest {
                    resources: wire.clone(),
                    include_synonyms: options.synonyms,
                    include_documentation: options.documentation,
                    ..Default::default()
                },
                |_version, response| {
                    Verdict::of_items(response.results.iter().map(|item| item.error_code))
                },
            )
            .await?;
        results.extend(reply.response.results.into_iter().map(|item| {
            let kind = ConfigResourceKind::from_wire(item.resource_type);
            let resource = ConfigResource {
                kind,
                name: item.resource_name,
            };
            let entries = item.configs.into_iter().map(entry).collect();
            (
                resource,
                ItemError::check(item.error_code, item.error_message).map(|()| entries),
            )
        }));
        Ok(())
    }
}

/// Groups config resources by the server to send their request to. A resource that belongs to one
/// node goes to that node. All remaining resources use the `other` route.
fn by_route(resources: &[ConfigResource], other: Route) -> Vec<(Route, Vec<ConfigResource>)> {
    let mut groups: Vec<(Route, Vec<ConfigResource>)> = Vec::new();
    for resource in resources {
        let route = resource.node().map_or(other, Route::Node);
        match groups.iter_mut().find(|(known, _)| *known == route) {
            Some((_, group)) => group.push(resource.clone()),
            None => groups.push((route, vec![resource.clone()])),
        }
    }
    groups
}

fn placeholders<T>(resources: &[ConfigResource]) -> BTreeMap<ConfigResource, Result<T, ItemError>> {
    resources
        .iter()
        .map(|resource| (resource.clone(), Err(ItemError::left_out())))
        .collect()
}

fn alterable(resource: &ConfigResource, changes: &[ConfigChange]) -> AlterConfigsResource {
    let configs = changes.iter().map(|change| {
        let (config_operation, value) = match &change.operation {
            ConfigOperation::Set(value) => (0, Some(value)),
            ConfigOperation::Delete => (1, None),
            ConfigOperation::Append(value) => (2, Some(value)),
            ConfigOperation::Subtract(value) => (3, Some(value)),
        };
        AlterableConfig {
            name: change.name.clone(),
            config_operation,
            value: value.cloned(),
            ..Default::default()
        }
    });
    AlterConfigsResource {
        resource_type: resource.kind.wire(),
        resource_name: resource.name.clone(),
        configs: configs.collect(),
        ..Default::default()
    }
}

fn entry(config: DescribeConfigsResourceResult) -> (SmallString, ConfigEntry) {
    let synonyms = config.synonyms.into_iter().map(|synonym| ConfigSynonym {
        name: synonym.name,
        value: synonym.value,
        source: ConfigSource::from_wire(synonym.source),
    });
    let entry = ConfigEntry {
        value: config.value,
        read_only: config.read_only,
        sensitive: config.is_sensitive,
        source: ConfigSource::from_wire(config.config_source),
        synonyms: synonyms.collect(),
        documentation: config.documentation,
    };
    (config.name, entry)
}
