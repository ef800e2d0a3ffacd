//! Logs each administrative change, with the client that requested it.
//!
//! Changes are described from a request's records, so one that is rejected, only validated or
//! without effect logs nothing.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};

use klamm_metadata::config_keys::{broker_key, config_key};
use klamm_metadata::{
    ConfigResourceKind, Image, Operation, PatternType, Permission, Record, ResourceType,
    ScramMechanism,
};
use klamm_protocol::data::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, ConfigRecord, PartitionChangeRecord,
};
use klamm_protocol::{ApiKey, Uuid};

use crate::rpc::Client;

/// The most changes that one request logs. A further line counts the rest.
const MAX_CHANGES: usize = 1_000;
/// The most characters of a name or value that are logged. Every topic name fits.
const MAX_CHARS: usize = 256;

/// The administrative changes of one request.
#[derive(Debug)]
pub(super) struct AdminChanges {
    client: Client,
    descriptions: Vec<String>,
}

impl AdminChanges {
    /// Returns `None` if there are no changes.
    pub(super) fn new(client: &Client, changes: impl IntoIterator<Item = String>) -> Option<Self> {
        let mut changes = changes.into_iter().fuse();
        let mut descriptions = Vec::from_iter(changes.by_ref().take(MAX_CHANGES));
        if let omitted @ 1.. = changes.count() {
            descriptions.push(format!("made {omitted} more changes, which are not logged"));
        }
        (!descriptions.is_empty()).then(|| Self {
            client: client.clone(),
            descriptions,
        })
    }

    /// Logs the changes. If they are not known to be committed, the next leader decides.
    pub(super) fn log(&self, is_committed: bool) {
        let (by, host) = (truncate(&self.client.principal), self.client.host);
        for change in &self.descriptions {
            if is_committed {
                tracing::info!(target: "klamm::admin", by, %host, "{change}");
            } else {
                let caveat = "leadership was lost before the commit, so this may not take effect";
                tracing::warn!(target: "klamm::admin", by, %host, "{caveat}: {change}");
            }
        }
    }
}

/// Describes the administrative changes among the records of a request for `api`. `image` is the
/// metadata before them.
pub(super) fn describe<'a>(
    api: ApiKey,
    records: &'a [Record],
    image: &'a Image,
) -> impl Iterator<Item = String> + 'a {
    let mut new_partitions = BTreeMap::<Uuid, usize>::new();
    for record in records {
        if let Record::Partition(partition) = record {
            *new_partitions.entry(partition.topic_id).or_default() += 1;
        }
    }
    records.iter().filter_map(move |record| {
        let topic_name = |id| Some(Quoted(image.topics().by_id(id)?.name()));
        Some(match record {
            Record::Topic(topic) => {
                let (name, id) = (Quoted(&topic.name), topic.topic_id);
                let partitions = new_partitions.remove(&id).unwrap_or_default();
                format!("created topic {name} id={id} partitions={partitions}")
            }
            Record::Partition(partition) => {
                let added = new_partitions.remove(&partition.topic_id)?;
                let name = topic_name(partition.topic_id)?;
                format!("added partitions to topic {name} added={added}")
            }
            Record::RemoveTopic(topic) => {
                let id = topic.topic_id;
                format!("deleted topic {} id={id}", topic_name(id)?)
            }
            // Other partition changes are elections, which have their own log, or ISR changes.
            Record::PartitionChange(change) if api == ApiKey::ALTER_PARTITION_REASSIGNMENTS => {
                reassignment(topic_name(change.topic_id)?, change)
            }
            Record::Config(record) => config(record),
            Record::ClientQuota(record) => quota(record),
            Record::AccessControlEntry(record) => format!("created ACL {}", acl(record)?),
            Record::RemoveAccessControlEntry(record) => {
                let removed = image.acls().by_id(record.id)?.to_record(record.id);
                format!("deleted ACL {}", acl(&removed)?)
            }
            Record::UserScramCredential(user) => {
                format!("set {}", credential(user.mechanism, &user.name)?)
            }
            Record::RemoveUserScramCredential(user) => {
                format!("deleted {}", credential(user.mechanism, &user.name)?)
            }
            Record::DelegationToken(token) => {
                let is_new = api == ApiKey::CREATE_DELEGATION_TOKEN;
                format!(
                    "{} delegation token {} owner={} expiry_ms={}",
                    if is_new { "created" } else { "updated" },
                    Quoted(&token.token_id),
                    Quoted(&token.owner),
                    token.expiration_timestamp
                )
            }
            Record::RemoveDelegationToken(token) => {
                format!("deleted delegation token {}", Quoted(&token.token_id))
            }
            Record::FeatureLevel(feature) => feature_level(&feature.name, feature.feature_level),
            Record::UnregisterController(record) => {
                format!("unregistered controller {}", record.controller_id)
            }
            _ => return None,
        })
    })
}

pub(super) fn feature_level(name: &str, level: i16) -> String {
    format!("set feature {} to level {level}", Quoted(name))
}

fn reassignment(topic: Quoted<'_>, change: &PartitionChangeRecord) -> String {
    let partition = change.partition_id;
    let mut text = format!("reassigned partition {partition} of topic {topic}");
    for (name, replicas) in [
        ("replicas", &change.replicas),
        ("adding", &change.adding_replicas),
        ("removing", &change.removing_replicas),
    ] {
        if let Some(replicas) = replicas {
            text += &format!(" {name}={:?}", &replicas[..]);
        }
    }
    text
}

fn config(record: &ConfigRecord) -> String {
    let (kind, name) = (
        ConfigResourceKind(record.resource_type),
        Quoted(&record.resource_name),
    );
    let resource = match kind {
        ConfigResourceKind::TOPIC => format!("topic {name}"),
        ConfigResourceKind::BROKER if name.0.is_empty() => "all brokers".to_owned(),
        ConfigResourceKind::BROKER => format!("broker {name}"),
        ConfigResourceKind::GROUP => format!("group {name}"),
        ConfigResourceKind::CLIENT_METRICS => format!("client metrics subscription {name}"),
        ConfigResourceKind(code) => format!("resource {name} of type {code}"),
    };
    let value_type = match kind {
        ConfigResourceKind::BROKER => broker_key(&record.name).map(|key| key.kind),
        _ => config_key(kind, &record.name).map(|key| key.kind),
    };
    let key = Quoted(&record.name);
    match &record.value {
        None => format!("deleted config {key} of {resource}"),
        // As in DescribeConfigs, an unknown key may hold a secret.
        Some(_) if value_type.is_none_or(|it| it.is_secret()) => {
            format!("set config {key} of {resource} to [hidden]")
        }
        Some(value) => format!("set config {key} of {resource} to {}", Quoted(value)),
    }
}

fn quota(record: &ClientQuotaRecord) -> String {
    let entity = record.entity.iter().map(|part| match &part.entity_name {
        Some(name) => format!("{} {}", part.entity_type, Quoted(name)),
        None => format!("the default {}", part.entity_type),
    });
    let (key, entity) = (Quoted(&record.key), Vec::from_iter(entity).join(" and "));
    if record.remove {
        format!("deleted quota {key} of {entity}")
    } else {
        format!("set quota {key} of {entity} to {}", record.value)
    }
}

fn acl(record: &AccessControlEntryRecord) -> Option<String> {
    Some(format!(
        "{:?} {:?} on {:?} {:?} {} for {} from {}",
        Permission::from_wire(record.permission_type)?,
        Operation::from_wire(record.operation)?,
        PatternType::from_wire(record.pattern_type)?,
        ResourceType::from_wire(record.resource_type)?,
        Quoted(&record.resource_name),
        Quoted(&record.principal),
        Quoted(&record.host),
    ))
}

fn credential(mechanism: i8, user: &str) -> Option<String> {
    let mechanism = ScramMechanism::from_wire(mechanism)?.name();
    Some(format!("{mechanism} credential of user {}", Quoted(user)))
}

/// Displays a client's text quoted, escaped and truncated, so that it cannot forge a log line.
struct Quoted<'a>(&'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = truncate(self.0);
        Debug::fmt(shown, f)?;
        f.write_str(if shown.len() < self.0.len() {
            "..."
        } else {
            ""
        })
    }
}

fn truncate(text: &str) -> &str {
    let end = text.char_indices().nth(MAX_CHARS);
    end.map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests;
