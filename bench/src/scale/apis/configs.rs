//! Describes and changes the configuration keys that the toolkit uses. At first, no topic overrides
//! a value. The min ISR is a cluster-wide default, as Kafka requires with eligible leader replicas.

use klamm_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeConfigsSynonym,
};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use klamm_protocol::{ErrorCode, SmallString};

use super::{Handler, error_code};
use crate::Result;
use crate::scale::cluster::{Cluster, DEFAULT_BACKOFF_MS, HOST, RETENTION_HOURS, SharedCluster};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
/// The number of settings that Apache Kafka 4.4.0 describes for a broker.
const BROKER_KEYS: usize = 314;
/// Kafka's default `log.segment.bytes`.
const SEGMENT_BYTES: &str = "1073741824";

/// Kafka's `ConfigSource`.
#[derive(Clone, Copy)]
enum Source {
    DynamicTopic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
}

struct Config {
    key: SmallString,
    value: SmallString,
    source: Source,
}

impl Handler for DescribeConfigsRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> Result<DescribeConfigsResponse> {
        let cluster = cluster.read();
        let (of_cluster, of_topic) = ([min_isr()], topic_configs());
        let of_broker = broker_configs(&cluster, broker);
        let mut results = Vec::with_capacity(self.resources.len());
        for resource in self.resources {
            let name = resource.resource_name;
            let keys = resource.configuration_keys.unwrap_or_default();
            let found = match resource.resource_type {
                BROKER if name.is_empty() => Ok(&of_cluster[..]),
                TOPIC if keys.is_empty() => return Err("all topic keys are not modelled".into()),
                BROKER if name.parse() == Ok(broker) => Ok(&of_broker[..]),
                BROKER => Err(ErrorCode::INVALID_REQUEST),
                TOPIC if cluster.topic(&name).is_some() => Ok(&of_topic[..]),
                TOPIC => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                other => return Err(format!("resource type {other} is not modelled").into()),
            };
            let is_requested = |it: &&Config| keys.is_empty() || keys.contains(&it.key);
            let dynamic = dynamic_configs(&cluster, resource.resource_type, &name);
            let is_in_effect = |it: &&Config| dynamic.iter().all(|other| other.key != it.key);
            let inherited = found.unwrap_or_default().iter().filter(is_in_effect);
            let requested = inherited.chain(&dynamic).filter(is_requested);
            let mut configs = Vec::with_capacity(keys.len());
            configs.extend(requested.map(|it| it.describe(self.include_synonyms)));
            if keys.is_empty() && !name.is_empty() && found.is_ok() {
                let fillers = (configs.len()..BROKER_KEYS).map(|index| {
                    let key = format!("unmodelled.broker.setting.{index}");
                    Config::new(&key, "60000", Source::Default).describe(self.include_synonyms)
                });
                configs.extend(fillers);
            }
            results.push(DescribeConfigsResult {
                error_code: error_code(&found),
                resource_type: resource.resource_type,
                resource_name: name,
                configs,
                ..Default::default()
            });
        }
        Ok(DescribeConfigsResponse {
            results,
            ..Default::default()
        })
    }
}

impl Handler for IncrementalAlterConfigsRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<IncrementalAlterConfigsResponse> {
        let mut cluster = cluster.write();
        let mut responses = Vec::new();
        for resource in self.resources {
            let id = (resource.resource_type, resource.resource_name.clone());
            let configs = cluster.dynamic_configs.entry(id).or_default();
            for change in resource.configs.into_iter().filter(|_| !self.validate_only) {
                let old = configs.remove(&change.name).unwrap_or_default();
                let operand = change.value.unwrap_or_default();
                let new = altered(&old, change.config_operation, &operand)?;
                configs.extend(new.map(|value| (change.name, value.as_str().into())));
            }

            responses.push(AlterConfigsResourceResponse {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            });
        }
        Ok(IncrementalAlterConfigsResponse {
            responses,
            ..Default::default()
        })
    }
}

/// Returns the value after an operation, unless that deletes it.
fn altered(old: &str, operation: i8, operand: &str) -> Result<Option<String>> {
    let operands: Vec<_> = operand.split(',').collect();
    let mut items: Vec<_> = old.split(',').collect();
    items.retain(|item| !item.is_empty() && !operands.contains(item));

    match operation {
        SET => Ok(Some(operand.to_owned())),
        DELETE => Ok(None),
        APPEND => Ok(Some([items, operands].concat().join(","))),
        SUBTRACT => Ok(Some(items.join(","))),
        other => Err(format!("config operation {other} is not modelled").into()),
    }
}

fn dynamic_configs(cluster: &Cluster, resource_type: i8, name: &SmallString) -> Vec<Config> {
    let source = match resource_type {
        TOPIC => Source::DynamicTopic,
        _ => Source::DynamicBroker,
    };
    let configs = cluster.dynamic_configs.get(&(resource_type, name.clone()));
    configs
        .into_iter()
        .flatten()
        .map(|(key, value)| Config::new(key, value, source))
        .collect()
}

impl Config {
    fn new(key: &str, value: &str, source: Source) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            source,
        }
    }

    /// The only synonym is the value in effect.
    fn describe(&self, include_synonyms: bool) -> DescribeConfigsResourceResult {
        let synonym = include_synonyms.then(|| DescribeConfigsSynonym {
            name: self.key.clone(),
            value: Some(self.value.clone()),
            source: self.source as i8,
            ..Default::default()
        });
        DescribeConfigsResourceResult {
            name: self.key.clone(),
            value: Some(self.value.clone()),
            config_source: self.source as i8,
            synonyms: synonym.into_iter().collect(),
            ..Default::default()
        }
    }
}

fn min_isr() -> Config {
    Config::new("min.insync.replicas", "2", Source::DynamicDefaultBroker)
}

fn topic_configs() -> [Config; 10] {
    let default = |key, value: &str| Config::new(key, value, Source::Default);
    [
        min_isr(),
        default("cleanup.policy", "delete"),
        default("follower.replication.throttled.replicas", ""),
        default("leader.replication.throttled.replicas", ""),
        default("remote.storage.enable", "false"),
        default("retention.bytes", "-1"),
        default("retention.ms", &(RETENTION_HOURS * 3_600_000).to_string()),
        default("segment.bytes", SEGMENT_BYTES),
        default("segment.ms", "604800000"),
        default("unclean.leader.election.enable", "false"),
    ]
}

fn broker_configs(cluster: &Cluster, id: i32) -> Vec<Config> {
    let own = |key, value: &str| Config::new(key, value, Source::StaticBroker);
    let default = |key, value: &str| Config::new(key, value, Source::Default);
    let listener = format!("PLAINTEXT://{HOST}:{}", cluster.broker(id).port);
    let backoff = cluster.spec.backoff_ms;
    let backoff_source = match backoff {
        DEFAULT_BACKOFF_MS => Source::Default,
        _ => Source::StaticBroker,
    };
    vec![
        min_isr(),
        own("advertised.listeners", &listener),
        default("authorizer.class.name", ""),
        own("broker.id", &id.to_string()),
        own("controller.listener.names", "CONTROLLER"),
        own(
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        ),
        own("listeners", &listener),
        default("log.cleanup.policy", "delete"),
        default("log.retention.bytes", "-1"),
        default("log.retention.hours", &RETENTION_HOURS.to_string()),
        default("log.roll.hours", "168"),
        default("log.segment.bytes", SEGMENT_BYTES),
        own("node.id", &id.to_string()),
        own("process.roles", "broker"),
        Config::new(
            "replica.fetch.backoff.ms",
            &backoff.to_string(),
            backoff_source,
        ),
        default("replica.lag.time.max.ms", "30000"),
    ]
}
