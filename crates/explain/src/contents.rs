//! The record formats of Kafka's internal topics.

use std::sync::OnceLock;

use klamm_protocol::schemas;
use klamm_schema::{Kind, Schema};

use crate::catalog::schema;

/// The format of a topic's keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Contents {
    /// Application data, which is not decoded.
    #[default]
    Opaque,
    /// Records of the KRaft metadata log. Each value starts with a frame version, a record type and
    /// a schema version, followed by the record's fields.
    Metadata,
    /// Records of `__consumer_offsets`: group offsets, members and assignments. Each key starts
    /// with a record type, and each value with a schema version.
    Groups,
    /// Records of `__transaction_state`. Each key starts with a record type, and each value with a
    /// schema version.
    Transactions,
    /// Records of `__share_group_state`. Each key starts with a record type, and each value with a
    /// schema version.
    ShareStates,
    /// Records of `__remote_log_metadata` (KIP-405). Each value has a record type and a schema
    /// version before the record's fields.
    RemoteLog,
}

impl Contents {
    /// The record format and name of each Kafka internal topic.
    pub const TOPICS: [(Self, &'static str); 5] = [
        (Self::Metadata, "__cluster_metadata"),
        (Self::Groups, "__consumer_offsets"),
        (Self::Transactions, "__transaction_state"),
        (Self::ShareStates, "__share_group_state"),
        (Self::RemoteLog, "__remote_log_metadata"),
    ];

    /// The record format of a topic.
    pub fn of_topic(topic: &str) -> Self {
        let mut topics = Self::TOPICS.iter();
        let known = topics.find(|(_, name)| *name == topic);
        known.map_or(Self::Opaque, |(contents, _)| *contents)
    }

    /// The record format for a partition directory name, such as `__consumer_offsets-12`.
    pub fn of_directory(name: &str) -> Self {
        name.rsplit_once('-')
            .map_or(Self::Opaque, |(topic, _)| Self::of_topic(topic))
    }

    /// The topic that uses this format; `None` for [`Contents::Opaque`].
    pub fn topic(self) -> Option<&'static str> {
        let mut topics = Self::TOPICS.iter();
        topics
            .find(|(contents, _)| *contents == self)
            .map(|(_, name)| *name)
    }

    /// The record types of this format, ordered by type code.
    pub fn record_types(self) -> impl Iterator<Item = &'static RecordType> {
        all().iter().filter(move |kind| kind.contents == self)
    }

    /// Looks up a record type by code.
    pub fn record_type(self, code: i64) -> Option<&'static RecordType> {
        self.record_types()
            .find(|kind| i64::from(kind.code) == code)
    }
}

/// A record type of one of Kafka's internal topics.
#[derive(Clone, Copy, Debug)]
pub struct RecordType {
    /// Identifies the internal topic that stores records of this type.
    pub contents: Contents,
    /// The number that identifies this record type within its topic: the schema's `apiKey`.
    pub code: i16,
    /// The record type's name, such as `TopicRecord` or `OffsetCommit`.
    pub name: &'static str,
    /// The key schema, if records of this type have a key.
    pub key: Option<&'static Schema>,
    /// The schema of the record's value.
    pub value: &'static Schema,
}

impl RecordType {
    /// All record types, starting with those of the metadata log.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        all().iter()
    }

    /// Finds a type by case-insensitive name, with an optional `Key` or `Value` suffix.
    pub fn find(name: &str) -> Option<&'static Self> {
        let is_it = |known: &str| known.eq_ignore_ascii_case(name);
        Self::all().find(|kind| {
            is_it(kind.name)
                || is_it(&kind.value.name)
                || kind.key.is_some_and(|key| is_it(&key.name))
        })
    }
}

/// Maps each directory of record schema files to the internal topic that stores those records.
const FOLDERS: [(&str, Contents); 5] = [
    ("metadata", Contents::Metadata),
    ("group-coordinator", Contents::Groups),
    ("transaction-coordinator", Contents::Transactions),
    ("share-coordinator", Contents::ShareStates),
    ("storage", Contents::RemoteLog),
];

fn all() -> &'static [RecordType] {
    static ALL: OnceLock<Vec<RecordType>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut found: Vec<RecordType> = Vec::new();
        for (folder, contents) in FOLDERS {
            let texts = schemas::ALL.iter().filter(|text| text.folder == folder);
            let mut types: Vec<RecordType> = texts
                .filter_map(|text| of_schema(schema(text.name)?, contents))
                .collect();
            types.sort_by_key(|kind| kind.code);
            found.extend(types);
        }
        found
    })
}

fn of_schema(value: &'static Schema, contents: Contents) -> Option<RecordType> {
    let (name, key) = match value.kind {
        Kind::Metadata => (value.name.as_str(), None),
        Kind::CoordinatorValue => {
            let name = value.name.strip_suffix("Value")?;
            (name, Some(schema(&format!("{name}Key"))?))
        }
        _ => return None,
    };
    Some(RecordType {
        contents,
        code: value.api_key?,
        name,
        key,
        value,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_internal_topic_record_type_is_found_by_name() {
        let counts = Contents::TOPICS.map(|(contents, _)| contents.record_types().count());
        assert_eq!(counts, [27, 22, 1, 2, 4]);
        for kind in RecordType::all() {
            assert_eq!(
                RecordType::find(kind.name).unwrap().value.name,
                kind.value.name
            );
            assert_eq!(kind.key.is_some(), kind.name != kind.value.name);
            if let Some(key) = kind.key {
                assert_eq!(key.api_key, Some(kind.code));
            }
        }
    }

    #[test]
    fn internal_topic_is_recognized_from_its_topic_name_or_partition_directory_name() {
        for (contents, topic) in Contents::TOPICS {
            assert_eq!(Contents::of_topic(topic), contents);
            assert_eq!(Contents::of_directory(&format!("{topic}-0")), contents);
            assert_eq!(contents.topic(), Some(topic));
        }
        assert_eq!(Contents::of_topic("orders"), Contents::Opaque);
        assert_eq!(Contents::Opaque.topic(), None);
    }
}
