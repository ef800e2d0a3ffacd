//! Tests against batches written by Apache Kafka's Java client. Uncompressed batches must re-encode
//! byte for byte.

use std::string::String;

use super::*;
use crate::LeaderEpoch;

const LONG: &[u8] =
    b"the quick brown fox, the quick brown fox, the quick brown fox, the quick brown fox";

fn vector(name: &str) -> Bytes {
    let line = include_str!("kafka-clients-4.4.0.txt")
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        .unwrap_or_else(|| panic!("missing test vector {name}"));
    let digits: Vec<_> = line
        .chars()
        .map(|c| c.to_digit(16).unwrap() as u8)
        .collect();
    digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect()
}

fn one_batch(name: &str) -> RecordBatch {
    let batch = RecordBatch::parse(vector(name)).unwrap();
    batch.verify_crc().unwrap();
    batch
}

fn v2_records(append_time: Option<i64>) -> Vec<Owned> {
    let mut first = Owned::new(100, 1_700_000_000_000, Some(b"key"), Some(b"value"));
    first.headers = [("h1", Some("one")), ("h2", None)]
        .map(|(key, value): (&str, Option<&str>)| (key.into(), value.map(Vec::from)))
        .into();
    let mut records = Vec::from([
        first,
        Owned::new(101, 1_700_000_000_500, None, Some(LONG)),
        Owned::new(102, 1_699_999_999_000, Some(b""), None),
        Owned::new(110, 1_700_000_000_001, Some(b"gap"), Some(b"")),
    ]);
    for record in &mut records {
        record.timestamp = append_time.unwrap_or(record.timestamp);
    }
    records
}

fn v2_options() -> BatchOptions {
    BatchOptions {
        base_offset: Offset(100),
        partition_leader_epoch: LeaderEpoch(5),
        producer_id: 4000,
        producer_epoch: 7,
        base_sequence: 41,
        transactional: true,
        ..BatchOptions::default()
    }
}

#[test]
fn java_client_batches_are_read_with_every_codec() {
    for codec in CODECS {
        for (suffix, append_time) in [("", None), ("-append", Some(1_700_000_009_999))] {
            let batch = one_batch(&std::format!("v2-{codec}{suffix}"));
            let header = batch.header();
            assert_eq!(header.compression(), Ok(codec));
            assert_eq!(header.append_time(), append_time);
            assert_eq!(header.last_offset(), Offset(110));
            assert_eq!(header.last_sequence(), Some(51));
            assert_eq!(header.record_count, 4);
            assert_eq!(
                header.max_timestamp,
                append_time.unwrap_or(1_700_000_000_500)
            );
            assert!(header.attributes.is_transactional() && !header.attributes.is_control());
            let mut options = BatchOptions::like(header).unwrap();
            assert_eq!(options.last_offset.take(), Some(Offset(110)));
            assert_eq!(
                options,
                BatchOptions {
                    append_time,
                    codec: codec.into(),
                    ..v2_options()
                }
            );

            let records = batch.records(DecompressLimit::DEFAULT).unwrap();
            assert_eq!(
                owned(&records).unwrap(),
                v2_records(append_time),
                "{codec}: decoded records differ from those that the Java client wrote"
            );
            let sequences: Vec<_> = records.iter().map(|r| r.unwrap().sequence()).collect();
            assert_eq!(sequences, [Some(41), Some(42), Some(43), Some(51)]);
        }
    }
}

#[test]
fn uncompressed_batches_match_the_java_client_byte_for_byte() {
    for (name, append_time) in [
        ("v2-none", None),
        ("v2-none-append", Some(1_700_000_009_999)),
    ] {
        let mut builder = BatchBuilder::new(BatchOptions {
            append_time,
            ..v2_options()
        });
        for record in v2_records(None) {
            record.append_to(&mut builder).unwrap();
        }
        assert_eq!(
            builder.finish().unwrap().into_bytes(),
            vector(name),
            "{name}: encoded batch differs from the Java client's"
        );
    }
}

#[test]
fn v0_and_v1_message_sets_written_by_the_java_client_are_decoded() {
    for codec in CODECS
        .into_iter()
        .filter(|codec| *codec != Compression::Zstd)
    {
        for (name, magic, append) in [("v0", 0, false), ("v1", 1, false), ("v1", 1, true)] {
            let suffix = if append { "-append" } else { "" };
            let field = vector(&std::format!("{name}-{codec}{suffix}"));
            for batch in Batches::new(field.clone()) {
                let Batch::Legacy(batch) = batch.unwrap() else {
                    panic!("{name} should be a legacy message set")
                };
                assert_eq!((batch.magic(), batch.compression()), (magic, Ok(codec)));
            }
            let timestamp = |timestamp| match (magic, append) {
                (0, _) => NO_TIMESTAMP,
                (_, true) => 1_700_000_009_999,
                _ => timestamp,
            };
            let records = [
                Owned::new(
                    20,
                    timestamp(1_700_000_000_000),
                    Some(b"key"),
                    Some(b"value"),
                ),
                Owned::new(21, timestamp(1_700_000_000_500), None, Some(LONG)),
                Owned::new(22, timestamp(1_699_999_999_000), Some(b"gone"), None),
            ];
            assert_eq!(
                read_all(field).unwrap(),
                records,
                "{name}-{codec}{suffix}: wrong records decoded"
            );
        }
    }
}

/// The frame declares a window size of 128 MiB.
#[cfg(feature = "compression")]
#[test]
fn small_batch_compressed_at_zstd_level_22_does_not_exceed_the_decompression_limit() {
    let batch = one_batch("zstd22");
    let records = batch.records(DecompressLimit(1000)).unwrap();
    assert_eq!(
        owned(&records).unwrap(),
        [Owned::new(0, 1, Some(b"k"), Some(LONG))]
    );
}

#[test]
fn control_batches_are_read_and_written() {
    let marker = |epoch: i32| [&0i16.to_be_bytes()[..], &epoch.to_be_bytes()].concat();
    let transactional = BatchOptions {
        base_offset: Offset(12),
        partition_leader_epoch: LeaderEpoch(3),
        producer_id: 4000,
        producer_epoch: 7,
        transactional: true,
        control: true,
        ..BatchOptions::default()
    };
    let raft = BatchOptions {
        partition_leader_epoch: LeaderEpoch(1),
        control: true,
        ..BatchOptions::default()
    };
    // Version 0 of a LeaderChangeMessage with leader 3 and no voters.
    let leader_change = b"\0\0\0\0\0\x03\x01\x01\0".to_vec();
    for (name, options, kind, value) in [
        ("commit", &transactional, ControlType::Commit, marker(9)),
        ("abort", &transactional, ControlType::Abort, marker(9)),
        ("leader", &raft, ControlType::LeaderChange, leader_change),
    ] {
        let batch = one_batch(name);
        assert!(Batch::V2(batch.clone()).is_control());
        let records = batch.records(DecompressLimit::DEFAULT).unwrap();
        let record = records.iter().next().unwrap().unwrap();
        assert_eq!(ControlKey::parse(record.key()), Ok(ControlKey::new(kind)));
        assert_eq!(record.value(), Some(&value[..]));

        let mut builder = BatchBuilder::new(options.clone());
        builder
            .append_control(kind, 1_700_000_000_000, &value)
            .unwrap();
        assert_eq!(
            builder.finish().unwrap().bytes(),
            batch.bytes(),
            "{name}: control batch differs from the Java client's"
        );

        let mut builder = BatchBuilder::new(BatchOptions::like(batch.header()).unwrap());
        builder.append_record(&record).unwrap();
        assert_eq!(
            builder.finish().unwrap(),
            batch,
            "{name}: rebuilt control batch differs from the original"
        );
    }
}

#[cfg(feature = "compression")]
#[test]
fn compacted_record_batches_match_those_written_by_apache_kafka() {
    let source = one_batch("v2-gzip");
    let empty = source.without_records();
    assert_eq!(empty.bytes(), &vector("compact-empty"));
    assert_eq!(read_all(empty.into_bytes()), Ok(Vec::new()));

    let some = one_batch("compact-some");
    assert_eq!(some.header().delete_horizon(), Some(1_700_000_001_000));
    assert_eq!(
        read_all(some.bytes().clone()).unwrap(),
        v2_records(None)[1..3]
    );

    let mut options = BatchOptions::like(source.header()).unwrap();
    options.delete_horizon = Some(1_700_000_001_000);
    let mut builder = BatchBuilder::new(options);
    for record in source
        .records(DecompressLimit::DEFAULT)
        .unwrap()
        .iter()
        .skip(1)
        .take(2)
    {
        builder.append_record(&record.unwrap()).unwrap();
    }
    let ours = builder.finish().unwrap();
    // The deflate output may differ from Java's, and so may the length and the CRC.
    let same = |header: &BatchHeader| BatchHeader {
        crc: 0,
        batch_length: 0,
        ..*header
    };
    assert_eq!(same(ours.header()), same(some.header()));
    assert_eq!(read_all(ours.into_bytes()), read_all(some.into_bytes()));
}

#[test]
fn control_record_type_names_match_apache_kafka() {
    let names: Vec<_> = (0..8)
        .map(|code| std::string::ToString::to_string(&ControlType::from_code(code)))
        .collect();
    let names: String = names.join(" ");
    assert_eq!(
        names,
        "ABORT COMMIT LEADER_CHANGE SNAPSHOT_HEADER SNAPSHOT_FOOTER KRAFT_VERSION KRAFT_VOTERS \
         UNKNOWN(7)"
    );
    for code in [i16::MIN, -1, 0, 6, 7, i16::MAX] {
        assert_eq!(ControlType::from_code(code).code(), code);
    }
    assert_eq!(
        ControlKey::parse(None),
        Err(RecordsError::ControlKeyLength(0))
    );
    assert_eq!(
        ControlKey::parse(Some(b"\0\0\0")),
        Err(RecordsError::ControlKeyLength(3))
    );
    assert_eq!(
        ControlKey::parse(Some(b"\xff\xff\0\0")),
        Err(RecordsError::ControlKeyVersion(-1))
    );
    let later = ControlKey {
        version: 3,
        kind: ControlType::Commit,
    };
    assert_eq!(ControlKey::parse(Some(b"\0\x03\0\x01more")), Ok(later));
}
