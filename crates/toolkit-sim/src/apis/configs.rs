//! Describes the configuration keys that the toolkit reads, and changes the dynamic ones.

use std::collections::BTreeMap;

use klamm_controller::IncrementalAlterConfigs;
use klamm_metadata::{ConfigResource, ConfigResourceKind};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use klamm_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::{Context, Handler};
use crate::cluster::{DELETION_DELAY, LISTENER, MIN_ISR};
use crate::fault::{BadChange, Read};
use crate::scenario::{Change, DeniedApi, NEW_SETTING, SECRET, SECRET_KEY};
use crate::steps::StepKind;

const DYNAMIC_TOPIC_SOURCE: i8 = 1;
const DYNAMIC_BROKER_SOURCE: i8 = 2;
const STATIC_BROKER_SOURCE: i8 = 4;

/// The values that follow from a broker's properties file.
type Configs = Result<Vec<(&'static str, String)>, ErrorCode>;

impl Handler for IncrementalAlterConfigsRequest {
    const IS_FORWARDED: bool = true;

    fn handle(self, context: Context<'_>) -> Self::Response {
        let Context { cluster, steps, .. } = context;
        let change = IncrementalAlterConfigs {
            request: &self,
            forwarded: true,
            may_alter: &|_, _| true,
            may_act: true,
        };
        let decision = change.decide(&cluster.controller.view());
        if !self.validate_only {
            for resource in &self.resources {
                for config in &resource.configs {
                    let (name, key, value) = (&resource.resource_name, &config.name, &config.value);
                    cluster.trace(format_args!("klamm sets {key} of {name} to {value:?}"));
                }
            }
            steps.take(cluster, StepKind::Configs, None);
        }
        cluster.commit(decision)
    }
}

impl Handler for DescribeConfigsRequest {
    fn handle(self, context: Context<'_>) -> DescribeConfigsResponse {
        let results = self.resources.into_iter().map(|resource| {
            let (kind, name) = (
                ConfigResourceKind(resource.resource_type),
                &resource.resource_name,
            );
            let (configs, source) = match kind {
                ConfigResourceKind::TOPIC => (topic_configs(&context, name), DYNAMIC_TOPIC_SOURCE),
                _ => (broker_configs(&context, name), DYNAMIC_BROKER_SOURCE),
            };
            let mut values = BTreeMap::new();
            if let Ok(configs) = &configs {
                let inherited = configs.iter().map(|(key, value)| (*key, value.as_str()));
                values.extend(inherited.map(|(key, value)| (key, (value, STATIC_BROKER_SOURCE))));
                let image = &context.node().memory.metadata.image;
                let own = ConfigResource::new(kind, name);
                let dynamic = Vec::from_iter(image.configs().values(&own));
                values.extend(
                    dynamic
                        .into_iter()
                        .map(|(key, value)| (key, (value, source))),
                );
            }
            if let Some(keys) = &resource.configuration_keys {
                values.retain(|key, _| keys.iter().any(|it| it.as_str() == *key));
            }
            let entries =
                Vec::from_iter(values.into_iter().map(|(key, (value, config_source))| {
                    DescribeConfigsResourceResult {
                        name: key.into(),
                        is_sensitive: key.ends_with("password"),
                        value: Some(value.into()),
                        config_source,
                        ..Default::default()
                    }
                }));
            DescribeConfigsResult {
                configs: entries,
                error_code: configs.err().map_or(0, |code| code.0),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
                ..Default::default()
            }
        });
        DescribeConfigsResponse {
            results: results.collect(),
            ..Default::default()
        }
    }
}

fn topic_configs(context: &Context<'_>, name: &str) -> Configs {
    let topic = context.node().memory.metadata.image.topics().by_name(name);
    topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if context.fails(Read::Configs, name, None) {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let policy = if context.cluster.spec.has_compacted_topics {
        "compact,delete"
    } else {
        context.node().cleanup_policy()
    };
    let is_tiered = context.cluster.spec.has_tiered_topics.to_string();
    Ok(vec![
        (MIN_ISR, context.node().default_min_isr().to_string()),
        ("cleanup.policy", policy.to_owned()),
        ("remote.log.copy.disable", is_tiered.clone()),
        ("remote.storage.enable", is_tiered),
        ("retention.ms", context.node().retention_ms().to_string()),
    ])
}

fn broker_configs(context: &Context<'_>, name: &str) -> Configs {
    let (node, spec) = (context.node(), &context.cluster.spec);
    if spec.denied == Some(DeniedApi::DescribeBrokerConfigs) {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    if name.parse() != Ok(node.id.0) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if context.fails_all(Read::Configs) {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let roles = if node.is_voter {
        "broker,controller"
    } else {
        "broker"
    };
    let mut listeners = format!("{LISTENER}://{}", node.broker_address());
    if spec.has_second_listener {
        listeners += &format!(",SASL_PLAINTEXT://{}", node.second_address());
    }
    let (key, new_value) = NEW_SETTING;
    let value = if node.memory.has_change && spec.change == Change::Setting {
        new_value
    } else {
        "1048588"
    };
    let threads = match node.memory.defect {
        Some(BadChange::AddsSetting) => 16,
        _ => 8,
    };
    Ok(vec![
        ("num.io.threads", threads.to_string()),
        ("log.cleanup.policy", node.cleanup_policy().to_owned()),
        (MIN_ISR, node.default_min_isr().to_string()),
        ("broker.id", name.to_owned()),
        (key, value.to_owned()),
        ("log.retention.ms", node.retention_ms().to_string()),
        (SECRET_KEY, format!("{SECRET}-{}", node.incarnation)),
        (
            "log.segment.delete.delay.ms",
            DELETION_DELAY.as_millis().to_string(),
        ),
        ("node.id", name.to_owned()),
        ("process.roles", roles.to_owned()),
        ("advertised.listeners", listeners),
        (
            "replica.fetch.backoff.ms",
            spec.fetch_backoff.as_millis().to_string(),
        ),
        (
            "replica.lag.time.max.ms",
            spec.max_lag.as_millis().to_string(),
        ),
    ])
}
