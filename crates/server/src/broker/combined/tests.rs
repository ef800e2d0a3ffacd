use bytes::Bytes;
use klamm_controller::runtime::testing::encode;
use klamm_log::{LogOptions, OsDir, SnapshotId};
use klamm_metadata::{MetadataVersion, Record};
use klamm_protocol::data::metadata::{FeatureLevelRecord, TopicRecord};
use klamm_protocol::{LeaderEpoch, Uuid};
use tempfile::TempDir;
use tokio::sync::watch;

use super::*;
use crate::broker::{MetadataDelta, Published};
use crate::format::SnapshotBatches;
use crate::quorum::Store;
use crate::quorum::shared::Progress;

const EPOCH: LeaderEpoch = LeaderEpoch(1);
const VERSION: MetadataVersion = MetadataVersion::LATEST_PRODUCTION;

/// The metadata log of a node, as its controller writes it.
struct Controller {
    store: std::sync::Arc<Store>,
    progress: watch::Sender<Progress>,
    _active: watch::Sender<Option<crate::quorum::shared::ActiveController>>,
    _dir: TempDir,
}

impl Controller {
    fn new() -> (Self, Combined) {
        let dir = tempfile::tempdir().unwrap();
        let files = OsDir::open(dir.path()).unwrap();
        let store = Store::open(files, LogOptions::METADATA).unwrap().store;
        let store = std::sync::Arc::new(store);
        let (progress, is_so_far) = watch::channel(Progress::default());
        let (active, is_active) = watch::channel(None);
        let shared = LocalLog {
            store: std::sync::Arc::clone(&store),
            progress: is_so_far,
            active: is_active,
        };
        let controller = Self {
            store,
            progress,
            _active: active,
            _dir: dir,
        };
        (controller, Combined::new(shared, Feed::default()))
    }

    /// Appends one batch per topic.
    fn append(&self, topics: std::ops::Range<u8>) {
        for topic in topics {
            let base = self.store.log().end();
            let batch = encode(&[record(topic)], base, EPOCH);
            self.store.log_mut().append(batch, 1).unwrap();
        }
        self.store.log_mut().flush().unwrap();
    }

    /// A snapshot that has these topics.
    fn snapshot(&self, end: i64, topics: std::ops::Range<u8>) {
        let id = SnapshotId {
            end: Offset(end),
            epoch: EPOCH,
        };
        let mut file = self.store.snapshots().create(id).unwrap();
        let (mut batches, begin) = SnapshotBatches::begin(EPOCH, &[], 1, 1);
        let version = FeatureLevelRecord {
            name: MetadataVersion::FEATURE.into(),
            feature_level: VERSION.level(),
            ..FeatureLevelRecord::default()
        };
        let values: Vec<Bytes> = std::iter::once(version.into())
            .chain(topics.map(record))
            .map(|record| record.encode(record.version(VERSION)).unwrap())
            .collect();
        file.append(&begin).unwrap();
        file.append(&batches.records(&values).unwrap()).unwrap();
        file.append(&batches.end()).unwrap();
        file.finish().unwrap();
    }

    fn commit(&self, end: i64) {
        self.progress.send_replace(Progress {
            committed: Offset(end),
            kraft_version: 1,
        });
    }
}

fn record(topic: u8) -> Record {
    TopicRecord {
        name: format!("t{topic}").as_str().into(),
        topic_id: Uuid::from_bytes([topic + 1; 16]),
        ..TopicRecord::default()
    }
    .into()
}

/// The next update: end offset, topic count and whether it is a full reload.
async fn next_update(combined: &Combined) -> (i64, usize, bool) {
    let (Published { image, end, .. }, delta) = combined.feed.next().await;
    (end.0, image.topics().len(), delta == MetadataDelta::All)
}

#[tokio::test]
async fn combined_node_publishes_only_committed_metadata_to_its_broker() {
    let (controller, mut combined) = Controller::new();
    controller.append(0..3);
    combined.follow().unwrap();
    controller.commit(1);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (1, 1, true));
    controller.commit(3);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (3, 3, false));
}

#[tokio::test]
async fn combined_mode_broker_loads_the_snapshot_if_unread_metadata_records_were_deleted() {
    let (controller, mut combined) = Controller::new();
    controller.append(0..2);
    controller.commit(2);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (2, 2, true));
    controller.append(2..5);
    controller.snapshot(4, 0..4);
    controller.store.log_mut().delete_before(Offset(4)).unwrap();
    controller.commit(5);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (5, 5, true));
}

#[tokio::test]
async fn combined_node_publishes_a_fetched_metadata_snapshot_only_once_it_is_committed() {
    let (controller, mut combined) = Controller::new();
    controller.append(0..2);
    controller.commit(2);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (2, 2, true));
    controller.snapshot(9, 0..7);
    controller.store.log_mut().reset_to(Offset(9)).unwrap();
    // The earlier notification refers to the replaced log.
    combined.follow().unwrap();
    controller.commit(9);
    combined.follow().unwrap();
    assert_eq!(next_update(&combined).await, (9, 7, true));
}

#[tokio::test]
async fn combined_node_metadata_reader_stops_without_error_after_the_controller_exits() {
    let (controller, combined) = Controller::new();
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let running = tokio::spawn(combined.run(stopped));
    drop(controller.progress);
    stop.send(()).unwrap();
    running.await.unwrap().unwrap();
}
