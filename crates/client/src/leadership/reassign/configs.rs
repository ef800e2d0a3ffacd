//! Reads and writes the temporary configs of a reassignment.
//!
//! Each read goes to every broker. One broker's stale value could be recorded as an original, and a
//! leader must have applied a lower min ISR before its partition gains replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{ConfigUpdates, ConfigValues, TemporaryConfig, View};

use super::ReassignError;
use crate::leadership::read::view::Brokers;
use crate::leadership::{LeadershipError, Poller};
use crate::{
    Admin, AlterConfigsOptions, ApiKey, ConfigChange, ConfigOperation, ConfigResource,
    ConfigSource, DescribeConfigsOptions, ErrorCode,
};

/// The most resources in one request. Apache Kafka's controller allows 10,000 records.
const BATCH_SIZE: usize = 1_000;

/// The DescribeConfigs version of Kafka 2.6. Earlier brokers hide their rates (KAFKA-9625).
const MIN_DESCRIBE_VERSION: i16 = 3;

/// Fails if the brokers would not report a rate, so that klamm could not tell its own from another.
pub(super) async fn require_visible_rates(admin: &Admin) -> Result<(), LeadershipError> {
    let versions = admin.api_versions(Default::default()).await?;
    if versions.offered(ApiKey::DESCRIBE_CONFIGS).max < MIN_DESCRIBE_VERSION {
        let cause = "brokers before Kafka 2.6 hide them; use kafka-reassign-partitions.sh";
        return Err(LeadershipError::unreadable(
            "the replication throttles",
            cause,
        ));
    }
    Ok(())
}

/// Returns the values of `configs`, once the brokers agree on them.
pub(super) async fn read(
    admin: &Admin,
    view: &View,
    configs: &[TemporaryConfig],
) -> Result<ConfigValues, LeadershipError> {
    read_until(admin, view, configs, api_timeout(admin), |_| true).await
}

/// Fails if the cluster would reject one of the updates.
pub(super) async fn validate(admin: &Admin, updates: &ConfigUpdates) -> Result<(), ReassignError> {
    let options = AlterConfigsOptions {
        validate_only: true,
        ..Default::default()
    };
    alter(admin, updates, options).await
}

/// Applies the updates, and waits up to `timeout` until the brokers report them.
pub(super) async fn write(
    admin: &Admin,
    view: &View,
    updates: &ConfigUpdates,
    timeout: Duration,
) -> Result<(), ReassignError> {
    alter(admin, updates, Default::default()).await?;

    let configs: Vec<_> = updates.keys().cloned().collect();
    let is_applied = |values: &ConfigValues| {
        updates
            .iter()
            .all(|(config, value)| values.get(config) == value.as_ref())
    };
    read_until(admin, view, &configs, timeout, is_applied).await?;
    Ok(())
}

pub(super) fn api_timeout(admin: &Admin) -> Duration {
    admin.client.config().default_api_timeout
}

/// Polls the brokers until they agree on the topics' values, and `is_expected` accepts all values.
async fn read_until(
    admin: &Admin,
    view: &View,
    configs: &[TemporaryConfig],
    timeout: Duration,
    is_expected: impl Fn(&ConfigValues) -> bool,
) -> Result<ConfigValues, LeadershipError> {
    if configs.is_empty() {
        return Ok(ConfigValues::new());
    }

    let mut brokers = Brokers::responding(admin, view);
    brokers.addresses.retain(|&id, _| view.is_configurable(id));

    let mut poller = Poller::new(timeout);
    while poller.tick().await {
        let mut responses = brokers.spawn(|id, broker| {
            let mut configs = configs.to_vec();
            configs.retain(|config| config.broker().is_none_or(|owner| owner == id));
            async move { describe(&broker, &configs).await }
        });

        let mut values = ConfigValues::new();
        let mut topic_values = BTreeSet::new();
        while let Some(response) = responses.join_next().await {
            let mut reported = response.expect("the task is never aborted").1?;
            values.extend(reported.clone());
            reported.retain(|config, _| config.topic().is_some());
            topic_values.insert(reported);
        }

        let brokers_agree = topic_values.len() == 1;
        if brokers_agree && is_expected(&values) {
            return Ok(values);
        }
    }
    Err(LeadershipError::Unconfirmed(timeout))
}

/// Returns the values that are set on the resources themselves. A deleted topic has none.
pub(crate) async fn describe(
    admin: &Admin,
    configs: &[TemporaryConfig],
) -> Result<ConfigValues, LeadershipError> {
    let mut values = ConfigValues::new();
    for batch in configs.chunks(BATCH_SIZE) {
        let resources: BTreeSet<_> = batch.iter().map(resource).collect();
        let resources: Vec<_> = resources.into_iter().collect();
        let keys: BTreeSet<_> = batch.iter().map(TemporaryConfig::key).collect();
        let options = DescribeConfigsOptions {
            keys: Some(keys.into_iter().map(Into::into).collect()),
            ..Default::default()
        };
        let described = admin.poll_topic_configs(&resources, &options).await?;

        for config in batch {
            let entry = match &described[&resource(config)] {
                Ok(entries) => entries.get(config.key()),
                Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => None,
                Err(error) => return Err(LeadershipError::unreadable(config.to_string(), error)),
            };

            let own_source = match config.broker() {
                Some(_) => ConfigSource::DynamicBroker,
                None => ConfigSource::DynamicTopic,
            };
            let Some(entry) = entry.filter(|entry| entry.source == own_source) else {
                continue;
            };
            let Some(value) = &entry.value else {
                let cause = "the broker hides the value";
                return Err(LeadershipError::unreadable(config.to_string(), cause));
            };
            values.insert(config.clone(), value.to_string());
        }
    }
    Ok(values)
}

/// The configs of one resource change atomically. A rejected resource does not hold up the others.
pub(super) async fn alter(
    admin: &Admin,
    updates: &ConfigUpdates,
    options: AlterConfigsOptions,
) -> Result<(), ReassignError> {
    let mut changes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (config, value) in updates {
        let operation = match value {
            Some(value) => ConfigOperation::Set(value.as_str().into()),
            None => ConfigOperation::Delete,
        };
        let change = ConfigChange {
            name: config.key().into(),
            operation,
        };
        changes.entry(resource(config)).or_default().push(change);
    }
    let changes: Vec<_> = changes.into_iter().collect();

    let mut outcome = Ok(());
    for batch in changes.chunks(BATCH_SIZE) {
        let changes = batch.iter().cloned().collect();
        let results = admin
            .incremental_alter_configs(&changes, options.clone())
            .await?;
        for (resource, result) in results {
            outcome = outcome.and(result.map_err(|error| ReassignError::Config(resource, error)));
        }
    }
    outcome
}

fn resource(config: &TemporaryConfig) -> ConfigResource {
    match config.broker() {
        Some(id) => ConfigResource::broker(id),
        None => ConfigResource::topic(config.topic().unwrap_or_default()),
    }
}
