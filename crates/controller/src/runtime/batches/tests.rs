use super::*;
use crate::runtime::tests::decode;
use klamm_protocol::data::metadata::{FeatureLevelRecord, NoOpRecord, TopicRecord};

fn target(version: &str) -> Target {
    Target {
        base: Offset(7),
        epoch: LeaderEpoch(3),
        version: version.parse().ok(),
        timestamp_ms: 5,
        batch_bytes: 1 << 20,
        atomic_batch_bytes: 8 << 20,
    }
}

fn topics(count: usize) -> Vec<Record> {
    let topic = |id: usize| {
        Record::from(TopicRecord {
            name: format!("topic-{id}").as_str().into(),
            ..TopicRecord::default()
        })
    };
    (0..count).map(topic).collect()
}

/// The batches' sizes in records, and all records with their offsets checked.
fn read(bytes: Bytes) -> (Vec<usize>, Vec<Record>) {
    let (mut sizes, mut found) = (Vec::new(), Vec::new());
    for (batch, records) in decode(bytes) {
        assert_eq!(batch.header().partition_leader_epoch, LeaderEpoch(3));
        assert_eq!(batch.header().base_offset, Offset(7 + found.len() as i64));
        sizes.push(records.len());
        found.extend(records);
        assert_eq!(batch.header().last_offset(), Offset(6 + found.len() as i64));
    }
    (sizes, found)
}

#[test]
fn small_metadata_write_is_one_batch() {
    for atomic in [false, true] {
        let records = topics(10_000);
        let (sizes, found) = read(batches(&records, atomic, target("4.4")).unwrap());
        assert_eq!((sizes, found), (vec![10_000], records));
    }
}

#[test]
fn large_metadata_write_is_split_into_batches() {
    let records = topics(25_000);
    let (sizes, found) = read(batches(&records, false, target("3.3")).unwrap());
    assert_eq!((sizes, found), (vec![10_000, 10_000, 5_000], records));
}

#[test]
fn atomic_write_of_more_than_10_000_records_uses_a_metadata_transaction() {
    let records = topics(10_001);
    let (sizes, found) = read(batches(&records, true, target("3.6-IV1")).unwrap());
    assert_eq!(sizes, [10_000, 3]);
    assert!(matches!(found[0], Record::BeginTransaction(_)));
    assert!(matches!(found[10_002], Record::EndTransaction(_)));
    assert_eq!(found[1..10_002], records);
    let refused = batches(&records, true, target("3.6-IV0"));
    assert!(matches!(refused, Err(WriteError::NoTransactions(10_001))));
}

#[test]
fn multi_record_batches_do_not_exceed_the_size_limit() {
    let records = topics(10);
    let long = |limit| Target {
        batch_bytes: limit,
        atomic_batch_bytes: limit,
        ..target("4.4")
    };
    let (sizes, found) = read(batches(&records, false, long(1)).unwrap());
    assert_eq!((sizes, &found), (vec![1; 10], &records));
    let (sizes, found) = read(batches(&records, true, long(1)).unwrap());
    assert_eq!((sizes, &found[1..11]), (vec![1; 12], &records[..]));
    let whole = batches(&records, true, long(1_000)).unwrap();
    assert_eq!(read(whole).0, [10]);
}

#[test]
fn records_after_a_metadata_version_record_are_encoded_at_that_version() {
    let level = |feature_level| {
        Record::from(FeatureLevelRecord {
            name: MetadataVersion::FEATURE.into(),
            feature_level,
            ..FeatureLevelRecord::default()
        })
    };
    let records = [level(33), NoOpRecord::default().into()];
    let empty = Target {
        version: None,
        ..target("4.4")
    };
    let (_, found) = read(batches(&records, true, empty).unwrap());
    assert_eq!(found, records);
}
