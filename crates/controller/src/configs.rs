//! Validates config changes and converts them to records.
//!
//! These cases differ from Apache Kafka:
//!
//! - An unknown operation, or APPEND without a value, gets INVALID_REQUEST for its resource. Kafka
//!   fails the whole request with UNKNOWN_SERVER_ERROR.
//! - The configs of a registered controller can be altered even if it is not in
//!   `controller.quorum.voters`. Kafka returns BROKER_ID_NOT_REGISTERED.
//! - In the `match` of a client metrics subscription, only brackets, repetitions and escapes are
//!   checked. Kafka compiles it as a Java regular expression.
//! - A value that is too long for a record gets INVALID_CONFIG. Kafka counts characters instead of
//!   bytes, and accepts some such values.
//! - A cluster default of `min.insync.replicas` that is not a number counts as unset. Kafka's
//!   controller resigns when it next unfences a broker.

mod forwarding;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::config_keys::{
    self, ConfigError, ConfigType, broker_key, config_key, validate_client_metrics, validate_group,
    validate_topic,
};
use klamm_metadata::{ConfigResource, ConfigResourceKind, Record};
use klamm_protocol::data::metadata::{ClearElrRecord, ConfigRecord};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::assignment::check_size;
use crate::create_topics::check_name;
use crate::refusal::Refusal;
use crate::{ElectionConfig, View};

pub use forwarding::{validate_alter_configs, validate_incremental_alter_configs};
pub(crate) use requests::{Request, authorize, guard, resource};

use requests::kind_name;

/// The maximum value length that a record can encode, in bytes.
const MAX_VALUE_LEN: usize = i16::MAX as usize;

/// The config that lists the log directories that accept no new replicas. Only a request forwarded
/// by the broker may add a directory. A request sent directly to the controller may only remove
/// directories.
const CORDONED: &str = "cordoned.log.dirs";

/// A change of one config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op<'a> {
    /// Sets the value, or deletes it if `None`.
    Set(Option<&'a str>),
    /// Adds items to a list.
    Append(&'a str),
    /// Removes items from a list.
    Subtract(&'a str),
}

impl<'a> Op<'a> {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    const APPEND: i8 = 2;
    const SUBTRACT: i8 = 3;

    /// Decodes an operation of IncrementalAlterConfigs.
    pub(crate) fn from_wire(key: &str, code: i8, value: Option<&'a str>) -> Result<Self, Refusal> {
        let items =
            || value.ok_or_else(|| invalid(format!("Null value not supported for : {key}")));
        match code {
            Self::SET => Ok(Self::Set(value)),
            Self::DELETE => Ok(Self::Set(None)),
            Self::APPEND => items().map(Self::Append),
            Self::SUBTRACT => items().map(Self::Subtract),
            _ => Err(invalid(format!("Unknown operations type {code}"))),
        }
    }

    /// Returns the key's new value, or `None` if the key is deleted.
    fn apply(
        self,
        resource: &ConfigResource,
        key: &str,
        old: Option<&str>,
    ) -> Result<Option<String>, Refusal> {
        Ok(match self {
            Self::Set(value) => value.map(str::to_owned),
            Self::Append(items) => {
                let mut list = list(resource, key, old, "APPEND")?;
                let mut known: BTreeSet<String> = list.iter().cloned().collect();
                list.extend(
                    split(items)
                        .into_iter()
                        .filter(|it| known.insert(it.clone())),
                );
                Some(list.join(","))
            }
            Self::Subtract(items) => {
                let mut list = list(resource, key, old, "SUBTRACT")?;
                // Each item removes one occurrence.
                let mut removals: BTreeMap<String, usize> = BTreeMap::new();
                for item in split(items) {
                    *removals.entry(item).or_default() += 1;
                }
                list.retain(|item| match removals.get_mut(item) {
                    Some(left) if *left > 0 => {
                        *left -= 1;
                        false
                    }
                    _ => true,
                });
                Some(list.join(","))
            }
        })
    }
}

/// Where a change comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client sent the config change directly to the controller.
    Direct,
    /// A broker validated the config change and forwarded it to the controller.
    Forwarded,
    /// The config is set as part of creating its resource, such as a topic.
    Creation,
}

/// Accumulates the config records of one request.
pub(crate) struct ConfigChanges<'a> {
    view: View<'a>,
    origin: Origin,
    records: Vec<Record>,
}

impl<'a> ConfigChanges<'a> {
    pub(crate) fn new(view: View<'a>, origin: Origin) -> Self {
        Self {
            view,
            origin,
            records: Vec::new(),
        }
    }

    /// Validates incremental changes to a resource and adds their records. If any change is
    /// invalid, no record is added.
    pub(crate) fn change(
        &mut self,
        resource: &ConfigResource,
        ops: &[(&str, Op<'_>)],
    ) -> Result<(), Refusal> {
        let mut records = Vec::new();
        // If a key is repeated, the last operation wins.
        let last: BTreeMap<&str, usize> = (0..).zip(ops).map(|(at, (key, _))| (*key, at)).collect();
        for (at, (key, op)) in ops.iter().enumerate() {
            if last.get(key) != Some(&at) {
                continue;
            }
            let old = stored(self.view, resource, key);
            let new = op.apply(resource, key, old)?;
            // Write unchanged node configs too, because that makes the node reload files such as
            // key stores.
            if old != new.as_deref() || resource.kind == ConfigResourceKind::BROKER {
                records.push(record(resource, key, new.as_deref()));
            }
        }
        self.take(resource, records)
    }

    /// Replaces all configs of a resource.
    pub(crate) fn replace(
        &mut self,
        resource: &ConfigResource,
        values: &BTreeMap<&str, Option<&str>>,
    ) -> Result<(), Refusal> {
        let mut records = Vec::new();
        for (key, value) in values {
            let is_changed = stored(self.view, resource, key) != *value;
            if is_changed || resource.kind == ConfigResourceKind::BROKER {
                records.push(record(resource, key, *value));
            }
        }
        for (key, _) in supported(self.view, resource) {
            if !values.contains_key(key) {
                records.push(record(resource, key, None));
            }
        }
        self.take(resource, records)
    }

    /// Returns the records of all config changes. A change of `min.insync.replicas` also clears the
    /// affected ELRs. The guarantee that ELR members have every committed record depends on the old
    /// min ISR.
    pub(crate) fn into_records(self) -> Vec<Record> {
        let mut records = self.records;
        if !self.view.image().features().elr_enabled() {
            return records;
        }
        let clears = records.iter().filter_map(|record| {
            let Record::Config(config) = record else {
                return None;
            };
            let is_topic = config.resource_type == ConfigResourceKind::TOPIC.0;
            let topic_name = config.resource_name.clone();
            let is_min_isr = *config.name == *ElectionConfig::MinInsyncReplicas.key();
            is_min_isr.then(|| {
                Record::from(ClearElrRecord {
                    topic_name: if is_topic { topic_name } else { "".into() },
                    ..Default::default()
                })
            })
        });
        let clears: Vec<Record> = clears.collect();
        records.extend(clears);
        records
    }

    fn take(
        &mut self,
        resource: &ConfigResource,
        records: Vec<ConfigRecord>,
    ) -> Result<(), Refusal> {
        self.check(resource, &records)?;
        check_size(&self.view, self.records.len(), records.len())?;
        self.records.extend(records.into_iter().map(Record::from));
        Ok(())
    }

    fn check(&self, resource: &ConfigResource, records: &[ConfigRecord]) -> Result<(), Refusal> {
        let view = self.view;
        let mut new: BTreeMap<&str, &str> = supported(view, resource).collect();
        for record in records {
            self.check_record(resource, record)?;
            match &record.value {
                Some(value) => new.insert(&record.name, value),
                None => new.remove(&*record.name),
            };
        }
        let node = |key: &str| view.node_value(key);
        match resource.kind {
            ConfigResourceKind::TOPIC => {
                check_topic_name(&resource.name)?;
                let old = |key: &str| stored(view, resource, key);
                validate_topic(&new, old, &node)?;
            }
            ConfigResourceKind::BROKER => check_node_name(&resource.name)?,
            ConfigResourceKind::CLIENT_METRICS => validate_client_metrics(&resource.name, &new)?,
            ConfigResourceKind::GROUP if resource.name.is_empty() => {
                return Err(invalid("Default group resources are not allowed."));
            }
            ConfigResourceKind::GROUP => validate_group(&new, &node)?,
            kind => return Err(unknown_kind(kind)),
        }
        match self.origin {
            Origin::Creation => Ok(()),
            Origin::Direct | Origin::Forwarded => check_exists(view, resource),
        }
    }

    fn check_record(
        &self,
        resource: &ConfigResource,
        record: &ConfigRecord,
    ) -> Result<(), Refusal> {
        let refuse = |text: String| Err(Refusal::new(ErrorCode::INVALID_CONFIG, text));
        let is_node = resource.kind == ConfigResourceKind::BROKER;
        let min_isr = ElectionConfig::MinInsyncReplicas.key();
        let is_held =
            is_node && *record.name == *min_isr && self.view.image().features().elr_enabled();
        if is_held && !resource.name.is_empty() {
            let text = format!("Broker-level {min_isr} cannot be altered while ELR is enabled.");
            return refuse(text);
        }
        if is_held && record.value.is_none() {
            let text = format!("Cluster-level {min_isr} cannot be removed while ELR is enabled.");
            return refuse(text);
        }
        if is_node && *record.name == *CORDONED {
            self.check_cordoned(resource, record)?;
        }
        match &record.value {
            Some(value) if value.len() > MAX_VALUE_LEN => refuse(format!(
                "The configuration value cannot be added because it exceeds the maximum value \
                 size of {MAX_VALUE_LEN} bytes."
            )),
            _ => Ok(()),
        }
    }

    fn check_cordoned(
        &self,
        resource: &ConfigResource,
        record: &ConfigRecord,
    ) -> Result<(), Refusal> {
        let refuse = |text: &str| Err(Refusal::new(ErrorCode::INVALID_CONFIG, text));
        if !self.view.metadata_version().allows_cordoned_log_dirs() {
            return refuse(
                "The cordoned.log.dirs configuration value cannot be set because it requires \
                 metadata.version >= 4.3-IV0",
            );
        }
        // As in Apache Kafka, empty items count, and an empty value contains one empty item.
        let items = |text: &str| -> BTreeSet<String> {
            text.split(',').map(|item| item.trim().to_owned()).collect()
        };
        let old = self.view.image().configs().value(resource, CORDONED);
        let old = old.map(items).unwrap_or_default();
        let value = record.value.as_ref();
        match value.filter(|value| !value.trim().is_empty()) {
            Some(value) if self.origin == Origin::Direct && !items(value).is_subset(&old) => {
                refuse(
                    "When updating cordoned.log.dirs via controllers,  the new value must be a \
                     subset of the current configuration value.",
                )
            }
            _ => Ok(()),
        }
    }
}

impl From<ConfigError> for Refusal {
    fn from(error: ConfigError) -> Self {
        let code = match error {
            ConfigError::UnknownClientMetricsKey(_)
            | ConfigError::NoSubscription
            | ConfigError::Interval(_) => ErrorCode::INVALID_REQUEST,
            _ => ErrorCode::INVALID_CONFIG,
        };
        Self::new(code, error.to_string())
    }
}

/// Validates the name of a topic resource.
pub(crate) fn check_topic_name(name: &str) -> Result<(), Refusal> {
    match name {
        "" => Err(invalid("Default topic resources are not allowed.")),
        _ => check_name(name),
    }
}

fn check_node_name(name: &str) -> Result<(), Refusal> {
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(()),
        Ok(0..) => Ok(()),
        Ok(_) => Err(invalid("Invalid negative broker ID.")),
        Err(_) => Err(invalid("Unable to parse broker name as a base 10 number.")),
    }
}

fn check_exists(view: View<'_>, resource: &ConfigResource) -> Result<(), Refusal> {
    let name = &*resource.name;
    let cluster = view.image().cluster();
    match resource.kind {
        ConfigResourceKind::BROKER => {
            let id = name.parse().ok().map(BrokerId);
            let is_known =
                id.is_none_or(|id| cluster.broker(id).is_some() || view.is_controller(id));
            let text = format!("No node with id {name} found.");
            match is_known {
                true => Ok(()),
                false => Err(Refusal::new(ErrorCode::BROKER_ID_NOT_REGISTERED, text)),
            }
        }
        ConfigResourceKind::TOPIC if view.image().topics().by_name(name).is_none() => {
            let text = format!("The topic '{name}' does not exist.");
            Err(Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text))
        }
        _ => Ok(()),
    }
}

fn unknown_kind(kind: ConfigResourceKind) -> Refusal {
    invalid(format!("Unknown resource type {}", kind_name(kind)))
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}

/// Iterates over a resource's dynamic configs. Keys unknown to this release are skipped, but stay
/// in the metadata. For a broker resource, no keys are skipped.
pub(crate) fn supported<'a>(
    view: View<'a>,
    resource: &ConfigResource,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let kind = resource.kind;
    let values = view.image().configs().values(resource);
    values.filter(move |(key, _)| is_supported(kind, key))
}

fn stored<'a>(view: View<'a>, resource: &ConfigResource, key: &str) -> Option<&'a str> {
    let value = view.image().configs().value(resource, key);
    value.filter(|_| is_supported(resource.kind, key))
}

fn is_supported(kind: ConfigResourceKind, key: &str) -> bool {
    kind == ConfigResourceKind::BROKER || config_key(kind, key).is_some()
}

/// The current items of a list config, falling back to its default.
fn list(
    resource: &ConfigResource,
    key: &str,
    old: Option<&str>,
    op: &str,
) -> Result<Vec<String>, Refusal> {
    let known = match resource.kind {
        ConfigResourceKind::TOPIC => {
            config_keys::config_key(resource.kind, key).map(|key| (key.kind, key.default))
        }
        // As in Apache Kafka, listener-prefixed keys have no known type here.
        ConfigResourceKind::BROKER => broker_key(key)
            .filter(|known| known.name == key)
            .map(|known| (known.kind, known.default)),
        _ => None,
    };
    let Some((ConfigType::List, default)) = known else {
        let text = format!("Can't {op} to key {key} because its type is not LIST.");
        return Err(Refusal::new(ErrorCode::INVALID_CONFIG, text));
    };
    let items = old.or(default).unwrap_or_default().split(',');
    let items = items.filter(|item| !item.is_empty());
    Ok(items.map(str::to_owned).collect())
}

/// Splits on commas and drops trailing empty items, like Java's `String.split`.
fn split(items: &str) -> Vec<String> {
    let kept = match items {
        "" => items,
        _ => items.trim_end_matches(','),
    };
    let is_none = kept.is_empty() && !items.is_empty();
    let kept = kept.split(',').filter(|_| !is_none);
    kept.map(str::to_owned).collect()
}

fn record(resource: &ConfigResource, key: &str, value: Option<&str>) -> ConfigRecord {
    ConfigRecord {
        resource_type: resource.kind.0,
        resource_name: (&*resource.name).into(),
        name: key.into(),
        value: value.map(Into::into),
        ..Default::default()
    }
}
