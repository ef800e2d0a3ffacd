//! Dynamic configs, which Apache Kafka's own tool changes.

use klamm_harness::{Cluster, Wire};
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

use crate::BROKERS;

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// What a config applies to.
#[derive(Clone, Copy)]
pub(crate) enum Entity<'a> {
    AllBrokers,
    Broker(u32),
    Topic(&'a str),
}

impl Entity<'_> {
    /// Sets a config, and waits until the brokers report it.
    pub(crate) fn set(self, cluster: &Cluster, key: &str, value: i64) {
        self.alter(cluster, "--add-config", &format!("{key}={value}"));
        self.wait(cluster, key, |found| found == Some(value));
    }

    /// Deletes a config, and waits until the brokers report another value.
    pub(crate) fn delete(self, cluster: &Cluster, key: &str) {
        let old = self.read(cluster, self.brokers()[0], key);
        self.alter(cluster, "--delete-config", key);
        self.wait(cluster, key, |found| found != old);
    }

    /// Returns the value that `broker` reports for a numeric config.
    pub(crate) fn read(self, cluster: &Cluster, broker: u32, key: &str) -> Option<i64> {
        let (resource_type, name) = match self {
            Self::AllBrokers => (BROKER_RESOURCE, String::new()),
            Self::Broker(id) => (BROKER_RESOURCE, id.to_string()),
            Self::Topic(name) => (TOPIC_RESOURCE, name.to_owned()),
        };
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type,
                resource_name: name.as_str().into(),
                configuration_keys: None,
                ..Default::default()
            }],
            ..Default::default()
        };

        let response = Wire::connect(&cluster.broker(broker)).call(4, &request);
        let mut configs = response.results[0].configs.iter();
        let config = configs.find(|config| config.name == key)?;
        config.value.as_ref()?.parse().ok()
    }

    fn alter(self, cluster: &Cluster, operation: &str, operand: &str) {
        let entity = match self {
            Self::AllBrokers => "--broker-defaults".to_owned(),
            Self::Broker(id) => format!("--broker={id}"),
            Self::Topic(name) => format!("--topic={name}"),
        };
        let (status, output) =
            cluster.tool("ConfigCommand", &[&entity, "--alter", operation, operand]);
        assert_eq!(status, 0, "{output}");
    }

    fn wait(self, cluster: &Cluster, key: &str, is_applied: impl Fn(Option<i64>) -> bool) {
        for broker in self.brokers() {
            cluster.wait(key, || is_applied(self.read(cluster, broker, key)));
        }
    }

    fn brokers(self) -> Vec<u32> {
        match self {
            Self::Broker(id) => vec![id],
            Self::AllBrokers | Self::Topic(_) => BROKERS.into(),
        }
    }
}
