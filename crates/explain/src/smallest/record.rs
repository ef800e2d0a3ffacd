use bytes::Bytes;
use klamm_schema::Schema;
use klamm_schema::value::{encode, smallest};

use crate::walk::Embedded;
use crate::{Contents, Options, RecordType, Tree, decode};

/// A minimal example of one record type of an internal topic.
#[derive(Clone, Debug)]
pub struct SmallestRecord {
    /// The decoded key; `None` if the topic's records have no keys.
    pub key: Option<Tree>,
    /// The decoded value.
    pub value: Tree,
}

/// Builds a minimal example of a record type, including the type and version prefixes that it has
/// in a log. Returns `None` for an unsupported version.
pub fn smallest_record(kind: &RecordType, version: i16) -> Option<SmallestRecord> {
    if !kind.value.valid_versions.contains(version) {
        return None;
    }
    let message =
        |schema: &'static Schema, version| encode(schema, version, &smallest(schema, version));
    let explained = |front: Vec<u8>, schema, version, embedded| {
        let bytes = Bytes::from([front, message(schema, version)].concat());
        decode::opened(bytes, embedded, &Options::default())
    };
    let numbers = [kind.code, version].map(|number| number as u8);
    let (front, embedded) = match kind.contents {
        // Types and versions are below 128, so each varint is one byte.
        Contents::Metadata | Contents::RemoteLog => (
            [&[1], &numbers[..]].concat(),
            Embedded::Metadata(kind.contents),
        ),
        _ => (
            version.to_be_bytes().to_vec(),
            Embedded::Versioned(kind.value),
        ),
    };
    Some(SmallestRecord {
        key: kind.key.map(|schema| {
            let front = kind.code.to_be_bytes().to_vec();
            explained(front, schema, 0, Embedded::Key(kind.contents))
        }),
        value: explained(front, kind.value, version, embedded),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimal_internal_topic_record_of_every_type_and_version_decodes() {
        let mut count = 0;
        for kind in RecordType::all() {
            assert!(kind.code < 128 && kind.value.valid_versions.max < 128);
            for version in kind.value.valid_versions.iter() {
                let record = smallest_record(kind, version).unwrap();
                let place = format!("{} v{version}", kind.name);
                for tree in record.key.iter().chain([&record.value]) {
                    assert!(
                        tree.problems.is_empty(),
                        "{place}: unexpected decode errors: {:?}",
                        tree.problems
                    );
                }
                assert_eq!(
                    record.value.subject.message,
                    Some(&*kind.value.name),
                    "{place}: wrong record type decoded"
                );
                assert_eq!(
                    record.value.subject.message_version,
                    Some(version),
                    "{place}: wrong record version decoded"
                );
                count += 1;
            }
            assert!(smallest_record(kind, kind.value.valid_versions.max + 1).is_none());
        }
        assert!(
            count >= RecordType::all().count(),
            "expected at least one record per type, checked {count}"
        );
    }
}
