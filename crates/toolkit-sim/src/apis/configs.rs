//! Describes the configuration keys that the toolkit reads.

use klamm_metadata::{ConfigResource, ConfigResourceKind};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};

use super::{Context, Handler};
use crate::cluster::LISTENER;
use crate::scenario::{DeniedApi, NEW_SETTING, SECRET};

type Configs = Result<Vec<(&'static str, String)>, ErrorCode>;

impl Handler for DescribeConfigsRequest {
    fn handle(self, context: Context<'_>) -> DescribeConfigsResponse {
        let results = self.resources.into_iter().map(|resource| {
            let configs = match ConfigResourceKind(resource.resource_type) {
                ConfigResourceKind::TOPIC => topic_configs(&context, &resource.resource_name),
                _ => broker_configs(&context, &resource.resource_name),
            };
            let keys = resource.configuration_keys.as_ref();
            let is_requested =
                |key| keys.is_none_or(|keys| keys.iter().any(|it| it.as_str() == key));
            let requested = configs.iter().flatten().filter(|it| is_requested(it.0));
            let entries = requested.map(|(key, value)| DescribeConfigsResourceResult {
                name: (*key).into(),
                is_sensitive: key.ends_with("password"),
                value: Some(value.as_str().into()),
                ..Default::default()
            });
            DescribeConfigsResult {
                configs: entries.collect(),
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
    const KEY: &str = "min.insync.replicas";
    let configs = context.node().memory.metadata.image.configs();
    let value = configs.value(&ConfigResource::topic(name), KEY);
    let value = value.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(vec![
        (KEY, value.to_owned()),
        ("cleanup.policy", "delete".to_owned()),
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
    let value = if node.memory.has_new_setting {
        new_value
    } else {
        "1048588"
    };
    Ok(vec![
        ("broker.id", name.to_owned()),
        (key, value.to_owned()),
        ("log.retention.ms", node.retention_ms().to_string()),
        ("ssl.key.password", format!("{SECRET}-{}", node.incarnation)),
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
