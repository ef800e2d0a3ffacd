use klamm_log::LogOptions;
use klamm_log::testing::MemDir;
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{LeaderEpoch, Offset};
use klamm_raft::OffsetAndEpoch;

use super::*;

const BATCHES: i64 = 10;
const SNAPSHOT: OffsetAndEpoch = OffsetAndEpoch {
    offset: Offset(BATCHES),
    epoch: LeaderEpoch(1),
};

fn append(store: &Store, offset: i64, fill: u8) -> Bytes {
    let mut batch = BatchBuilder::new(BatchOptions {
        base_offset: Offset(offset),
        partition_leader_epoch: LeaderEpoch(1),
        ..BatchOptions::default()
    });
    let record = NewRecord {
        value: Some(&vec![fill; CHUNK_BYTES / 3]),
        ..NewRecord::default()
    };
    batch.append(&record).unwrap();
    let batch = batch.finish().unwrap().bytes().clone();
    store.log_mut().append(batch.clone(), 0).unwrap();
    batch
}

/// A store whose log and snapshot both contain the returned bytes.
fn store() -> (Arc<Store>, Vec<u8>) {
    let opened = Store::open(Arc::new(MemDir::default()), LogOptions::METADATA);
    let store = opened.unwrap().store;
    let batches = (0..BATCHES).flat_map(|offset| append(&store, offset, offset as u8));
    let bytes: Vec<u8> = batches.collect();
    let mut snapshot = store.snapshots().create(snapshot_id(SNAPSHOT)).unwrap();
    snapshot.append(&bytes).unwrap();
    snapshot.finish().unwrap();
    (Arc::new(store), bytes)
}

/// Reads of the log and of the snapshot, from the second batch.
fn reads(bytes: &[u8], max_bytes: usize) -> [Read; 2] {
    let max_bytes = max_bytes as u32;
    let log = Read::Log {
        from: Offset(1),
        max_bytes,
    };
    let snapshot = Read::Snapshot {
        id: SNAPSHOT,
        position: bytes.len() as u64 / BATCHES as u64,
        max_bytes,
    };
    [log, snapshot]
}

async fn open(store: &Arc<Store>, read: Read, permits: &Arc<Semaphore>) -> Payload {
    Payload::open(Records::Files(Arc::clone(store), read), permits).await
}

#[tokio::test]
async fn large_metadata_log_fetch_is_streamed_from_disk_in_chunks() {
    let (store, bytes) = store();
    let permits = Arc::new(Semaphore::new(1));
    let rest = &bytes[bytes.len() / BATCHES as usize..];
    for max_bytes in [CHUNK_BYTES + 1, 8 << 20] {
        for read in reads(&bytes, max_bytes) {
            let Payload::File(region) = open(&store, read, &permits).await else {
                panic!("{read:?} should be streamed from the file, not buffered");
            };
            assert_eq!(permits.available_permits(), 0);
            let mut sent = Vec::new();
            while sent.len() < region.len() {
                let chunk = region.read(sent.len(), CHUNK_BYTES).await.unwrap();
                assert!((1..=CHUNK_BYTES).contains(&chunk.len()));
                sent.extend(chunk);
            }
            assert!(
                sent == rest[..rest.len().min(max_bytes)],
                "{read:?} returned the wrong bytes"
            );
        }
    }
}

#[tokio::test]
async fn metadata_log_fetch_that_is_not_streamed_buffers_at_most_one_chunk_in_memory() {
    let (store, bytes) = store();
    let expected = &bytes[bytes.len() / BATCHES as usize..][..CHUNK_BYTES];
    for (count, max_bytes) in [(0, 8 << 20), (1, CHUNK_BYTES)] {
        let permits = Arc::new(Semaphore::new(count));
        for read in reads(&bytes, max_bytes) {
            let payload = open(&store, read, &permits).await;
            assert!(matches!(payload, Payload::Memory(it) if it == expected));
            assert_eq!(permits.available_permits(), count);
        }
    }
}

#[tokio::test]
async fn streamed_metadata_fetch_fails_after_the_log_is_truncated_and_rewritten() {
    let (store, bytes) = store();
    let [read, _] = reads(&bytes, 8 << 20);
    let Payload::File(region) = open(&store, read, &Arc::new(Semaphore::new(1))).await else {
        panic!("the log should be streamed from the file, not buffered");
    };
    assert!(region.read(0, CHUNK_BYTES).await.is_ok());
    store.log_mut().truncate_to(Offset(2)).unwrap();
    (2..BATCHES).for_each(|offset| drop(append(&store, offset, u8::MAX)));
    assert!(region.read(CHUNK_BYTES, CHUNK_BYTES).await.is_err());
}
