use std::ops::Range;

use bytes::Bytes;
use klamm_controller::runtime::testing::encode;
use klamm_log::LogOptions;
use klamm_log::testing::{Crash, Fault, MemDir, Operation};
use klamm_metadata::{Image, MetadataVersion};
use klamm_protocol::data::metadata::{
    FeatureLevelRecord, NoOpRecord, PartitionRecord, TopicRecord,
};
use klamm_protocol::{BrokerId, LeaderEpoch, Uuid};
use klamm_raft::{Endpoint, ReplicaKey, Settings, SnapshotPart, Storage};
use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::format::SnapshotBatches;
use crate::quorum::snapshots::SnapshotJob;
use crate::quorum::storage::LogStorage;
use crate::quorum::{DiskEvent, Durability, retention};
use crate::settings::MetadataLogSettings;

/// A segment holds four batches.
const BROKER: LogOptions = LogOptions {
    segment_bytes: 300,
    ..LogOptions::METADATA
};
const VOTER: LogOptions = LogOptions {
    refuse_emptied: true,
    ..BROKER
};

fn open(dir: &MemDir, options: LogOptions) -> Result<Store, StoreError> {
    let Opened { store, start, .. } = Store::open(Arc::new(dir.clone()), options)?;
    if options.refuse_emptied {
        let endpoint = Endpoint {
            host: "controller".into(),
            port: 9093,
        };
        let settings = Settings::new(BrokerId(1), Uuid::from_bytes([1; 16]), "C", endpoint);
        store.start_voter(&settings, &start)?;
    }
    Ok(store)
}

fn refusal(dir: &MemDir, options: LogOptions) -> String {
    open(dir, options).unwrap_err().to_string()
}

fn id(end: i64, epoch: i32) -> SnapshotId {
    SnapshotId {
        end: Offset(end),
        epoch: LeaderEpoch(epoch),
    }
}

fn level(name: &str, feature_level: i16) -> Record {
    Record::from(FeatureLevelRecord {
        name: name.into(),
        feature_level,
        ..Default::default()
    })
}

fn version() -> Record {
    level(
        MetadataVersion::FEATURE,
        MetadataVersion::LATEST_PRODUCTION.level(),
    )
}

/// The header, data and footer batches of a snapshot.
fn snapshot(records: &[Record]) -> [Bytes; 3] {
    let (mut batches, header) = SnapshotBatches::begin(LeaderEpoch(1), &[], 1, 1);
    let encode = |record: &Record| {
        record
            .encode(record.version(MetadataVersion::MINIMUM))
            .unwrap()
    };
    let values: Vec<Bytes> = records.iter().map(encode).collect();
    [header, batches.records(&values).unwrap(), batches.end()]
}

/// Files that have valid CRCs, but are not complete snapshots.
fn incomplete_snapshots() -> [(Vec<u8>, &'static str); 5] {
    let [header, data, footer] = snapshot(&[version()]);
    [
        (Vec::new(), "is empty"),
        (header.to_vec(), "no footer"),
        ([&header[..], &data].concat(), "no footer"),
        ([&data[..], &footer].concat(), "no header"),
        ([&header[..], &footer].concat(), "no metadata.version"),
    ]
}

fn write_snapshot(store: &Store, id: SnapshotId) -> Result<SnapshotWriter, StoreError> {
    let mut writer = store.snapshots().create(id)?;
    writer.append(&snapshot(&[version()]).concat())?;
    Ok(writer)
}

fn vote(store: &Store, epoch: i32) -> Result<(), StoreError> {
    let state = ElectionState {
        epoch: LeaderEpoch(epoch),
        leader: None,
        voted: Some(ReplicaKey::new(BrokerId(2), Uuid::ZERO)),
    };
    store.persist(state, KRaftVersion::STATIC, &VoterSet::default())
}

fn append(store: &Store, offsets: Range<i64>, epoch: i32) -> Result<(), StoreError> {
    for offset in offsets {
        let records = [Record::from(NoOpRecord::default())];
        let batch = encode(&records, Offset(offset), LeaderEpoch(epoch));
        store.log_mut().append(batch, 1)?;
    }
    Ok(())
}

/// A voter's directory with the records 0 to 14 of epoch 1, and snapshots at these offsets.
fn directory(snapshots: &[i64]) -> (MemDir, Store) {
    let dir = MemDir::default();
    let store = open(&dir, VOTER).unwrap();
    vote(&store, 1).unwrap();
    append(&store, 0..15, 1).unwrap();
    store.flush().unwrap();
    assert_eq!(store.log().segments().next_back(), Some(Offset(12)));
    for &end in snapshots {
        write_snapshot(&store, id(end, 1))
            .unwrap()
            .finish()
            .unwrap();
    }
    (dir, store)
}

const LAST_SEGMENT: &str = "00000000000000000012.log";

#[test]
fn incomplete_snapshot_is_refused_by_controllers_and_brokers() {
    for (bytes, reason) in incomplete_snapshots() {
        let (dir, store) = directory(&[6]);
        store.delete_before(Offset(6)).unwrap();
        let name = id(6, 1).file_name();
        dir.put(&name, &bytes);
        let running = store.load(Offset(15)).unwrap_err().to_string();
        for error in [running, refusal(&dir, VOTER), refusal(&dir, BROKER)] {
            assert!(
                error.contains(&name) && error.contains(reason),
                "the error must name the snapshot file and the cause: {error}"
            );
        }
    }
}

#[test]
fn bootstrap_snapshot_without_a_metadata_version_record_is_accepted() {
    for (bytes, reason) in incomplete_snapshots() {
        let dir = MemDir::default();
        dir.put(&SnapshotId::BOOTSTRAP.file_name(), &bytes);
        assert_eq!(open(&dir, VOTER).is_ok(), reason == "no metadata.version");
    }
}

#[test]
fn metadata_snapshot_without_metadata_records_is_discarded_at_startup() {
    let (dir, _) = directory(&[]);
    let [header, _, footer] = snapshot(&[version()]);
    dir.put(&id(1, 1).file_name(), &[header, footer].concat());
    let store = open(&dir, VOTER).unwrap();
    assert_eq!(store.snapshots().list().unwrap(), []);
    assert_eq!(store.log().end(), Offset(15));
}

#[test]
fn corrupt_or_incomplete_fetched_snapshot_is_discarded() {
    let (dir, store) = directory(&[]);
    let (events, _received) = unbounded_channel();
    let mut storage = LogStorage::start(Arc::new(store), Durability::Flushed, events).unwrap();
    let mut is_accepted = |bytes: Vec<u8>| {
        let part = SnapshotPart {
            id: offset_and_epoch(id(20, 1)),
            position: 0,
            bytes: bytes.into(),
        };
        storage.write_snapshot(&part).unwrap();
        storage.validate_snapshot(None).unwrap()
    };
    let intact = snapshot(&[version()]).concat();
    let mut corrupt = intact.clone();
    corrupt[70] ^= 1;
    assert!(!is_accepted(corrupt));
    for (bytes, reason) in incomplete_snapshots() {
        assert!(
            !is_accepted(bytes),
            "an incomplete snapshot must be rejected: {reason}"
        );
    }
    assert!(
        !dir.names()
            .unwrap()
            .iter()
            .any(|name| name.contains(".checkpoint"))
    );
    assert!(is_accepted(intact));
}

#[test]
fn voter_refuses_to_start_after_losing_flushed_records() {
    let (dir, _) = directory(&[6]);
    let intact = dir.bytes(LAST_SEGMENT).unwrap();
    let mut corrupt = intact.clone();
    *corrupt.last_mut().unwrap() ^= 1;
    let truncated = (0..intact.len()).map(|len| &intact[..len]);
    for bytes in truncated.chain([&corrupt[..]]) {
        dir.put(LAST_SEGMENT, bytes);
        let error = refusal(&dir, VOTER);
        assert!(
            error.contains(LAST_SEGMENT),
            "the startup error must name the damaged segment: {error}"
        );
        assert_eq!(dir.bytes(LAST_SEGMENT).unwrap(), bytes);
    }
    dir.remove(LAST_SEGMENT).unwrap();
    assert!(refusal(&dir, VOTER).contains(LAST_SEGMENT));
    // A broker fetches the records again.
    assert_eq!(open(&dir, BROKER).unwrap().log().end(), Offset(12));
}

#[test]
fn corrupt_or_missing_quorum_state_never_lets_a_voter_vote_twice() {
    let (dir, store) = directory(&[]);
    vote(&store, 3).unwrap();
    let files = [QuorumState::FILE_NAME, voter_checkpoint::FILE_NAME];
    let [intact, checkpoint] = files.map(|name| dir.bytes(name).unwrap());
    for bit in 0..intact.len() * 8 {
        let mut corrupt = intact.clone();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        dir.put(files[0], &corrupt);
        dir.put(files[1], &checkpoint);
        if open(&dir, VOTER).is_ok() {
            let state = QuorumState::read(&dir).unwrap().unwrap();
            let voted = state.voted.map(|vote| vote.id);
            assert!(
                state.leader_epoch.0 > 3 || (state.leader_epoch.0, voted) == (3, Some(BrokerId(2)))
            );
        }
    }
    for name in files {
        dir.remove(name).unwrap();
        assert!(refusal(&dir, VOTER).contains("quorum-state: the file is missing"));
    }
}

#[test]
fn voter_starts_after_a_missing_quorum_state_file_is_restored_as_the_docs_describe() {
    let (dir, _) = directory(&[]);
    dir.remove(QuorumState::FILE_NAME).unwrap();
    let error = refusal(&dir, VOTER);
    assert!(
        error.contains("\"Restoring quorum-state\""),
        "the error must name the docs section on restoring quorum-state: {error}"
    );

    let page = include_str!("../../../../../docs/nodes/quorum-recovery.md");
    let (_, section) = page.split_once("## Restoring quorum-state").unwrap();
    let json = section.lines().find(|line| line.starts_with('{')).unwrap();
    dir.put(QuorumState::FILE_NAME, json.as_bytes());
    assert_eq!(open(&dir, VOTER).unwrap().log().end(), Offset(15));
}

/// Apache Kafka and earlier releases do not update `voter-checkpoint`.
#[test]
fn voter_starts_on_a_metadata_log_truncated_by_apache_kafka_or_an_earlier_release() {
    let (dir, _) = directory(&[]);
    let other = open(&dir, BROKER).unwrap();
    vote(&other, 2).unwrap();
    other.truncate(Offset(10)).unwrap();
    assert_eq!(open(&dir, VOTER).unwrap().log().end(), Offset(10));
}

#[test]
fn damaged_segment_is_deleted_if_a_snapshot_covers_it() {
    let name = "00000000000000000004.log";
    let (dir, _) = directory(&[8]);
    dir.put(name, b"");
    let store = open(&dir, VOTER).unwrap();
    assert_eq!(
        (store.log().start(), store.log().end()),
        (Offset(8), Offset(15))
    );

    let (dir, _) = directory(&[7]);
    dir.put(name, b"");
    assert!(refusal(&dir, VOTER).contains(name));
}

/// Performs every kind of write. `durable` is the log end offset that a restart must find.
fn write_everything(
    dir: &MemDir,
    options: LogOptions,
    durable: &mut i64,
) -> Result<(), StoreError> {
    let store = open(dir, options)?;
    vote(&store, 1)?;
    append(&store, 0..10, 1)?;
    store.flush()?;
    *durable = 6;
    write_snapshot(&store, id(5, 1))?.finish()?;
    store.delete_before(Offset(5))?;
    vote(&store, 3)?;
    store.truncate(Offset(6))?;
    append(&store, 6..9, 2)?;
    store.flush()?;
    *durable = 9;
    write_snapshot(&store, id(9, 2))?.finish()?;
    store.delete_before(Offset(9))?;
    append(&store, 9..10, 2)?;
    append(&store, 10..19, 3)?;
    store.flush()?;
    vote(&store, 4)?;
    append(&store, 19..20, 3)?;
    // The snapshot diverges from the log, and ends before it.
    store.install(write_snapshot(&store, id(12, 4))?)?;
    *durable = 12;
    append(&store, 12..14, 4)?;
    store.install(write_snapshot(&store, id(30, 4))?)?;
    *durable = 30;
    append(&store, 30..31, 4)
}

#[test]
fn metadata_store_reopens_after_a_crash_at_any_write() {
    let mut rng = fastrand::Rng::with_seed(1);
    let operations = [
        Operation::Write,
        Operation::Sync,
        Operation::SyncDir,
        Operation::Name,
    ];
    let crashes = [Crash::Process, Crash::Lose, Crash::Random];
    for (options, crash) in [VOTER, BROKER]
        .into_iter()
        .flat_map(|it| crashes.map(|crash| (it, crash)))
    {
        for operation in operations {
            for after in 0.. {
                let (dir, mut durable) = (MemDir::default(), 0);
                let error = io::ErrorKind::StorageFull;
                dir.fail(Fault {
                    operation,
                    after,
                    error,
                });
                let is_done = write_everything(&dir, options, &mut durable).is_ok();
                // Power can also fail right after the restart.
                for crash in [crash, Crash::Random] {
                    dir.crash(crash, |below| rng.usize(..below));
                    let case = format!("{operation:?} {after}, {crash:?}, {dir:?}");
                    let store = open(&dir, options).unwrap_or_else(|error| {
                        panic!("failed to reopen the log after the crash ({case}: {error})")
                    });
                    assert!(
                        store.log().end() >= Offset(durable),
                        "flushed records were lost in the crash: {case}"
                    );
                }
                if is_done {
                    break;
                }
            }
        }
    }
}

#[test]
fn unsupported_feature_level_in_the_metadata_log_is_an_error_on_controllers_only() {
    let elr = "eligible.leader.replicas.version";
    for (name, value, is_supported) in [
        (elr, 1, true),
        (elr, 2, false),
        ("new.version", 0, true),
        ("new.version", 1, false),
    ] {
        let records = [version(), level(name, value)];
        let (dir, store) = directory(&[]);
        let batch = encode(&records[1..], Offset(15), LeaderEpoch(1));
        store.log_mut().append(batch, 1).unwrap();
        let from_log = store.load(Offset(16)).map(drop);
        for id in [SnapshotId::BOOTSTRAP, id(16, 1)] {
            dir.put(&id.file_name(), &snapshot(&records).concat());
        }
        for result in [
            from_log,
            store.load(Offset(16)).map(drop),
            store.bootstrap().map(drop),
        ] {
            let message = format!("{name} level {value} is not supported");
            assert_eq!(result.is_ok(), is_supported);
            assert!(
                result
                    .err()
                    .is_none_or(|error| error.to_string().contains(&message))
            );
        }
        open(&dir, BROKER).unwrap().load(Offset(16)).unwrap();
    }
}

#[test]
fn snapshot_may_list_partitions_in_any_order() {
    let topic_id = Uuid::from_bytes([7; 16]);
    let topic = TopicRecord {
        name: "orders".into(),
        topic_id,
        ..Default::default()
    };
    let partition = |partition_id| {
        Record::from(PartitionRecord {
            topic_id,
            partition_id,
            ..Default::default()
        })
    };
    let (dir, store) = directory(&[]);
    let records = [version(), topic.into(), partition(1), partition(0)];
    dir.put(&id(15, 1).file_name(), &snapshot(&records).concat());
    let image = store.load(Offset(15)).unwrap().loader.into_image();
    assert_eq!(image.topics().partition_count(), 2);
}

fn no_retention() -> MetadataLogSettings {
    MetadataLogSettings {
        options: VOTER,
        max_batch_bytes: 8 << 20,
        max_retention_bytes: Some(0),
        max_retention: None,
        max_idle_interval: None,
        max_bytes_between_snapshots: 1,
        max_snapshot_interval: None,
    }
}

#[test]
fn metadata_log_retention_skips_and_reports_a_corrupt_snapshot() {
    for (damaged, kept) in [(3, 9), (6, 9), (9, 6)] {
        let (dir, store) = directory(&[3, 6, 9]);
        let name = id(damaged, 1).file_name();
        let mut bytes = dir.bytes(&name).unwrap();
        bytes[70] ^= 1;
        dir.put(&name, &bytes);
        let (trim_to, errors) = retention::check(&store, &no_retention(), 1);
        assert_eq!(trim_to, Some(id(kept, 1)));
        assert!(matches!(errors[..], [DiskEvent::SnapshotDamaged(id, _)] if id.end.0 == damaged));
    }
}

#[test]
fn metadata_retention_skips_snapshots_before_the_log_start_offset() {
    let (_, store) = directory(&[3, 6, 9]);
    store.delete_before(Offset(6)).unwrap();
    let (trim_to, errors) = retention::check(&store, &no_retention(), 1);
    assert_eq!((trim_to, errors.len()), (Some(id(9, 1)), 0));
}

#[test]
fn metadata_log_retention_still_runs_when_the_disk_is_too_full_to_write_a_snapshot() {
    let (dir, store) = directory(&[3, 9]);
    dir.fail(Fault {
        operation: Operation::Write,
        after: 0,
        error: io::ErrorKind::StorageFull,
    });
    let (events, mut received) = unbounded_channel();
    let (written, log_written) = std::sync::mpsc::channel();
    written.send(()).unwrap();
    let job = SnapshotJob {
        id: id(15, 1),
        image: Image::new().freeze(),
        control: Vec::new(),
        timestamp_ms: 1,
        log_written,
        store: Arc::new(store),
        events,
        settings: no_retention(),
    };
    job.start();
    let events: Vec<_> = std::iter::from_fn(|| received.blocking_recv()).collect();
    let [DiskEvent::Expired(kept), DiskEvent::SnapshotFailed(_)] = events[..] else {
        panic!("expected retention to run and the snapshot to fail, got {events:?}");
    };
    assert_eq!(kept, id(9, 1));
}
