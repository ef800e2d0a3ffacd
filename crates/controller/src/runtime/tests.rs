//! Single-node tests with a manually flushed log. The simulator covers several voters.

use std::ops::Range;

use bytes::Bytes;
use klamm_metadata::{Loader, Record};
use klamm_protocol::data::metadata::{
    FeatureLevelRecord, PartitionChangeRecord, ProducerIdsRecord, RemoveTopicRecord,
};
use klamm_protocol::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use klamm_protocol::messages::vote::VoteRequest;
use klamm_protocol::records::{Batch, Batches, DecompressLimit, RecordBatch};
use klamm_protocol::{BrokerId, Uuid, VersionRange};
use klamm_raft::{
    AnswerId, Append, ControlRecords, ElectionState, Endpoint, Endpoints, Inbound, KRaftVersion,
    OffsetAndEpoch, ReplicaKey, Request, Settings, SnapshotPart, Start, Storage, Voter, VoterSet,
};

use super::*;
use crate::testing::{Fixture, NODE, topic_id};
use crate::{Decision, Reason, allocate_producer_ids, fence};

/// The metadata batches in `bytes`, each with its records.
pub(super) fn decode(bytes: Bytes) -> Vec<(RecordBatch, Vec<Record>)> {
    let mut decoded = Vec::new();
    for batch in Batches::new(bytes) {
        let Ok(Batch::V2(batch)) = batch else {
            panic!("expected a v2 record batch, got {batch:?}")
        };
        if !batch.header().attributes.is_control() {
            let mut records = Vec::new();
            for record in &batch.records(DecompressLimit::DEFAULT).unwrap() {
                records.push(Record::decode(&record.unwrap().value_bytes().unwrap()).unwrap());
            }
            decoded.push((batch, records));
        }
    }
    decoded
}

#[derive(Default)]
struct MemoryStorage {
    bootstrap: Vec<Record>,
    log: Vec<Append>,
    is_full: bool,
}

impl Storage for MemoryStorage {
    type Error = &'static str;

    fn persist(
        &mut self,
        _: ElectionState,
        _: KRaftVersion,
        _: &VoterSet,
    ) -> Result<(), Self::Error> {
        if self.is_full {
            Err("disk full")
        } else {
            Ok(())
        }
    }

    fn append(&mut self, append: Append, _: Now) -> Result<(), Self::Error> {
        self.log.push(append);
        Ok(())
    }

    fn truncate(&mut self, _: Offset) -> Result<(), Self::Error> {
        Err("unexpected truncation")
    }

    fn write_snapshot(&mut self, _: &SnapshotPart) -> Result<(), Self::Error> {
        Err("unexpected snapshot")
    }

    fn install_snapshot(
        &mut self,
        _: OffsetAndEpoch,
    ) -> Result<(u64, ControlRecords), Self::Error> {
        Err("unexpected snapshot")
    }
}

impl MetadataStorage for MemoryStorage {
    fn load_snapshot(&mut self, _: OffsetAndEpoch) -> Result<Loader, Self::Error> {
        Err("unexpected snapshot")
    }

    fn replay(&mut self, range: Range<Offset>, loader: &mut Loader) -> Result<u64, Self::Error> {
        let mut bytes = 0;
        for append in self
            .log
            .iter()
            .filter(|append| range.contains(&append.base))
        {
            bytes += append.batches.len() as u64;
            for (_, records) in decode(append.batches.clone()) {
                records
                    .into_iter()
                    .for_each(|record| loader.apply(record).unwrap());
            }
        }
        Ok(bytes)
    }

    fn bootstrap_records(&mut self) -> Result<Vec<Record>, Self::Error> {
        Ok(self.bootstrap.clone())
    }
}

pub(super) struct Node {
    pub(super) runtime: Runtime<&'static str>,
    pub(super) raft: DurableRaft,
    storage: MemoryStorage,
    pub(super) now: Now,
}

impl Node {
    /// One of `voters` voters, which bootstraps the log with the fixture's metadata.
    pub(super) fn new(voters: i32, fixture: &Fixture) -> Self {
        let endpoint = Endpoint {
            host: "controller".into(),
            port: 9093,
        };
        let voter = |index| Voter {
            key: ReplicaKey {
                id: BrokerId(NODE.0 + index),
                directory: None,
            },
            endpoints: Endpoints::one("CONTROLLER", endpoint.clone()),
            kraft_versions: VersionRange::new(0, 0),
        };
        let start = Start {
            static_voters: (0..voters).map(voter).collect(),
            ..Start::default()
        };
        let settings = Settings::new(NODE, Uuid::from_bytes([9; 16]), "CONTROLLER", endpoint);
        let config = Config::new(String::new(), testing::registration(NODE, 1));
        Self {
            runtime: Runtime::new(config, SnapshotPolicy::new(u64::MAX, None)),
            raft: DurableRaft::new(Raft::new(settings, start, Now::default())),
            storage: MemoryStorage {
                bootstrap: fixture.image.snapshot().collect(),
                ..MemoryStorage::default()
            },
            now: Now::default(),
        }
    }

    /// An active sole voter with two brokers and a partition that broker 1 leads.
    fn active() -> Self {
        let mut fixture = Fixture::new(2);
        fixture.topic("orders", &[&[1, 2]]);
        let mut node = Self::new(1, &fixture);
        node.bootstrap();
        assert!(node.runtime.is_activating());
        node.flush();
        assert!(node.runtime.is_active() && !node.runtime.is_activating());
        node
    }

    /// Writes the fixture, then activates again so that its brokers get sessions.
    pub(super) fn bootstrap(&mut self) {
        self.drain();
        self.runtime.active = None;
        self.drain();
    }

    /// The records of each batch in the log.
    pub(super) fn batches(&self) -> impl Iterator<Item = Vec<Record>> {
        let appends = self.storage.log.iter();
        let batches = appends.flat_map(|append| decode(append.batches.clone()));
        batches.map(|(_, records)| records)
    }

    fn poll(&mut self) -> Result<Option<Output<&'static str>>, Error<&'static str>> {
        self.runtime
            .poll(&mut self.raft, &mut self.storage, self.now)
    }

    /// The outputs, without Raft's and without append notifications.
    fn drain(&mut self) -> Vec<Output<&'static str>> {
        std::iter::from_fn(|| self.poll().unwrap())
            .filter(|output| !matches!(output, Output::Raft(_) | Output::Appended(_)))
            .collect()
    }

    pub(super) fn flush(&mut self) -> Vec<Output<&'static str>> {
        self.raft
            .flushed(self.storage.log.last().unwrap().id, self.now);
        self.drain()
    }

    pub(super) fn tick(
        &mut self,
        millis: u64,
        queued_since: Option<u64>,
    ) -> Vec<Output<&'static str>> {
        self.now.elapsed = Duration::from_millis(millis);
        self.runtime.tick(
            &mut self.raft,
            self.now,
            queued_since.map(Duration::from_millis),
        );
        self.drain()
    }

    pub(super) fn write(&mut self, records: Vec<Record>) -> Result<(), WriteError> {
        let mut active = self.runtime.active(&mut self.raft, self.now).unwrap();
        active
            .write(
                Decision {
                    records,
                    ..Decision::answer(())
                },
                None,
            )
            .map(drop)
    }

    /// Activates the controller anew, with this time on its wall clock.
    fn activate_at(&mut self, timestamp_ms: i64) {
        self.now.timestamp_ms = timestamp_ms;
        self.runtime.active = None;
        self.drain();
    }

    /// Allocates a block of producer ids to broker 1, and returns its first id.
    fn allocate_block(&mut self) -> i64 {
        let request = AllocateProducerIdsRequest {
            broker_id: 1,
            broker_epoch: 1,
            ..Default::default()
        };
        let basis = self.runtime.begin_decision();
        let view = basis.view(&self.runtime.config.controller).unwrap();
        let decision = allocate_producer_ids(&view, &request);
        assert_eq!(decision.response.error_code, 0);

        assert!(self.runtime.end_decision(basis.revision()));
        self.write(decision.records).unwrap();
        self.drain();
        decision.response.producer_id_start
    }

    fn fence_broker_1(&mut self) {
        let mut active = self.runtime.active(&mut self.raft, self.now).unwrap();
        let broker = active.image().cluster().broker(BrokerId(1)).unwrap();
        let decision = fence(&active.view().unwrap(), broker, Reason::FenceRequested);
        let pending = active.write(decision, Some("User:admin")).unwrap();
        self.runtime.respond_after(pending.at, "write");
        assert!(self.drain().is_empty());
    }
}

fn remove_topic(name: &str) -> Record {
    RemoveTopicRecord {
        topic_id: topic_id(name),
        ..Default::default()
    }
    .into()
}

#[test]
fn controller_defers_responses_and_leader_change_events_until_the_records_are_committed() {
    let mut node = Node::active();
    node.fence_broker_1();
    node.write(vec![remove_topic("orders")]).unwrap();
    node.runtime
        .respond_after(node.runtime.end(&node.raft), "read");
    assert!(node.drain().is_empty());
    assert_eq!(node.runtime.pending_responses(), 2);
    let outputs = node.flush();
    let [
        Output::LeadersChanged(changes),
        Output::Respond("write"),
        Output::Respond("read"),
    ] = &outputs[..]
    else {
        panic!("expected a leader change and two responses, got {outputs:?}")
    };
    assert_eq!(changes.principal(), Some("User:admin"));
    assert!(
        changes
            .iter()
            .map(|(topic, change)| (topic, change.to.0))
            .eq([("orders", 2)])
    );
}

#[test]
fn controller_resignation_fails_uncommitted_requests_with_not_controller() {
    let mut node = Node::active();
    node.fence_broker_1();
    node.raft.resign(node.raft.epoch(), node.now);
    assert!(matches!(node.drain()[..], [Output::NotController("write")]));
    assert!(node.runtime.image().cluster().is_active(BrokerId(1)));
    assert!(node.flush().is_empty());
}

#[test]
fn controller_resignation_after_a_large_uncommitted_write_restores_the_committed_image() {
    let mut node = Node::active();
    let mut fixture = Fixture::new(2);
    fixture.topic("large", &vec![&[1][..]; checkpoints::LARGE_WRITE_RECORDS]);
    let is_topic = |it: &Record| matches!(it, Record::Topic(_) | Record::Partition(_));
    let committed = node.runtime.image().clone();
    let state = node.runtime.active.as_mut().unwrap();
    state.checkpoints = Checkpoints::new(Replay::new(committed.clone(), state.end));
    node.write(fixture.image.snapshot().filter(is_topic).collect())
        .unwrap();
    node.drain();
    // The committed metadata must not come from the disk.
    node.storage.log.clear();
    node.raft.resign(node.raft.epoch(), node.now);
    node.drain();
    assert_eq!(*node.runtime.image(), committed);
}

#[test]
fn controller_that_resigns_before_its_first_commit_writes_no_snapshot() {
    let mut node = Node::new(1, &Fixture::new(2));
    node.runtime.snapshots = SnapshotPolicy::new(u64::MAX, Some(Duration::from_millis(10)));
    node.drain();
    node.raft.resign(node.raft.epoch(), node.now);
    node.drain();
    assert_eq!(node.runtime.end(&node.raft), Offset(0));
    let outputs = node.tick(10, None);
    assert!(
        outputs.is_empty(),
        "no snapshot may start before the first commit, got {outputs:?}"
    );
}

#[test]
fn partition_leader_change_event_is_emitted_if_its_record_commits_after_a_quorum_election() {
    let mut node = Node::active();
    node.fence_broker_1();
    node.raft.resign(node.raft.epoch(), node.now);
    node.drain();
    // A node with an overdue flush starts no election.
    assert!(node.flush().is_empty());
    for millis in [2_000, 4_000] {
        assert!(node.tick(millis, None).is_empty());
    }
    let outputs = node.flush();
    assert!(
        matches!(outputs[..], [Output::LeadersChanged(_)]),
        "expected only the partition leader change, got {outputs:?}"
    );
}

#[test]
fn controller_responds_to_read_requests_before_it_knows_the_quorum_high_watermark() {
    let mut node = Node::new(3, &Fixture::new(0));
    node.drain();
    assert_eq!(node.raft.high_watermark(), None);
    assert_eq!(node.runtime.committed_features().metadata_version(), None);
    node.runtime
        .respond_after(node.runtime.end(&node.raft), "read");
    assert!(matches!(node.drain()[..], [Output::Respond("read")]));
}

#[test]
fn feature_upgrade_is_not_reported_as_finalized_until_its_record_is_committed() {
    let mut node = Node::active();
    let before = node.runtime.image().features().clone();
    let upgrade = FeatureLevelRecord {
        name: "group.version".into(),
        feature_level: 1,
        ..Default::default()
    };
    node.write(vec![upgrade.into()]).unwrap();
    node.drain();
    assert_eq!(*node.runtime.committed_features(), before);
    node.flush();
    assert_ne!(*node.runtime.committed_features(), before);
}

#[test]
fn controller_does_not_respond_to_a_vote_request_if_it_cannot_persist_the_quorum_state() {
    for is_full in [false, true] {
        let mut node = Node::new(1, &Fixture::new(0));
        node.storage.is_full = is_full;
        let vote = Inbound {
            id: AnswerId(1),
            listener: "CONTROLLER".into(),
            version: 2,
            request: Request::Vote(VoteRequest::default()),
        };
        node.raft.handle_request(vote, node.now);
        // This driver ignores errors and keeps polling.
        let results: Vec<_> = std::iter::from_fn(|| node.poll().transpose()).collect();
        assert_eq!(results.iter().any(Result::is_err), is_full);
        let responded = results
            .iter()
            .any(|result| matches!(result, Ok(Output::Raft(klamm_raft::Effect::Respond(_)))));
        assert_eq!(responded, !is_full);
        assert_eq!(node.storage.log.is_empty(), is_full);
    }
}

#[test]
fn broker_session_does_not_expire_while_an_earlier_heartbeat_may_still_be_queued() {
    let mut node = Node::active();
    for millis in (0..20_000).step_by(100) {
        assert!(node.tick(millis, Some(millis.min(8_999))).is_empty());
    }
    // The queue does not have to become empty.
    let outputs = node.tick(20_000, Some(9_001));
    assert!(matches!(
        outputs[..],
        [Output::Fencing(..), Output::Fencing(..)]
    ));
}

#[test]
fn controller_fences_one_broker_per_event_loop_iteration_if_each_has_many_partitions() {
    let mut fixture = Fixture::new(3);
    fixture.topic("orders", &vec![&[1, 2, 3][..]; 10_000]);
    let mut node = Node::new(1, &fixture);
    node.bootstrap();
    for millis in (100..9_000).step_by(100) {
        node.tick(millis, None);
    }
    for fenced in 1..=3 {
        assert!(node.runtime.deadline(&node.raft) <= Some(Duration::from_millis(9_001)));
        node.tick(9_001, None);
        let brokers = node.runtime.image().cluster().brokers();
        assert_eq!(brokers.filter(|it| it.fenced).count(), fenced);
    }
}

#[test]
fn controller_pause_longer_than_the_session_timeout_does_not_fence_brokers() {
    let mut node = Node::active();
    assert!(matches!(node.tick(12_000, None)[..], [Output::Stalled(_)]));
}

#[test]
fn leader_rebalance_pauses_after_each_batch_of_elections() {
    let mut fixture = Fixture::new(2);
    fixture.topic("orders", &vec![&[1, 2][..]; 2_500]);
    for index in 0..2_500 {
        fixture.change(
            "orders",
            index,
            PartitionChangeRecord {
                leader: 2,
                ..Default::default()
            },
        );
    }
    let mut node = Node::new(1, &fixture);
    node.runtime.config.rebalance_interval = Some(Duration::from_millis(10));
    node.bootstrap();
    for (millis, remaining) in [(10, 2_450), (20, 2_400), (30, 2_350)] {
        assert_eq!(
            node.runtime.deadline(&node.raft),
            Some(Duration::from_millis(millis))
        );
        node.tick(millis, None);
        assert_eq!(
            node.runtime.image().topics().off_preferred_count(),
            remaining
        );
    }
}

#[test]
fn write_with_an_invalid_record_changes_neither_the_metadata_log_nor_the_image() {
    let mut node = Node::active();
    node.fence_broker_1();
    let (image, end) = (node.runtime.image().clone(), node.raft.log().end());
    let valid = ProducerIdsRecord {
        next_producer_id: 7,
        ..Default::default()
    };
    let result = node.write(vec![valid.into(), remove_topic("unknown")]);
    assert!(matches!(result, Err(WriteError::Apply(_))));
    assert!(matches!(node.drain()[..], [Output::ImageRebuilt]));
    assert_eq!((node.runtime.image(), node.raft.log().end()), (&image, end));
}

#[test]
fn bootstrap_records_are_written_in_one_metadata_transaction_at_any_batch_size() {
    for batch_bytes in [1, 100, 200, 8 << 20] {
        let mut node = Node::new(1, &Fixture::new(2));
        node.runtime.config.atomic_batch_bytes = batch_bytes;
        node.drain();
        let records = node.batches().flatten();
        assert_eq!(records.filter(batches::is_transaction_marker).count(), 2);
    }
}

#[test]
fn controller_does_not_write_bootstrap_records_to_a_non_empty_metadata_log() {
    let Node {
        runtime,
        mut storage,
        ..
    } = Node::new(1, &Fixture::new(2));
    let mut records = |end| {
        activation::records(
            &Loader::default(),
            Offset(end),
            &runtime.config,
            &mut storage,
        )
    };
    assert!(!records(0).unwrap().is_empty());
    assert!(matches!(
        records(7),
        Err(Error::NoMetadataVersion(Offset(7)))
    ));
}

#[test]
fn controller_discards_the_result_of_an_in_progress_request_if_it_fences_a_broker_meanwhile() {
    let mut node = Node::active();
    let is_active = |image: &Image| image.cluster().is_active(BrokerId(1));
    let basis = node.runtime.begin_decision();
    node.tick(100, None);
    assert!(node.runtime.end_decision(basis.revision()));

    let basis = node.runtime.begin_decision();
    for millis in (200..=9_100).step_by(100) {
        node.tick(millis, None);
    }
    assert!(!is_active(node.runtime.image()) && is_active(basis.image()));
    assert!(!node.runtime.end_decision(basis.revision()));
}

#[test]
fn controller_resignation_discards_the_result_of_a_request_that_is_being_processed() {
    let mut node = Node::active();
    let basis = node.runtime.begin_decision();
    node.raft.resign(node.raft.epoch(), node.now);
    node.drain();
    assert!(!node.runtime.end_decision(basis.revision()));
    // A standby's metadata is committed, so a response that reflects it is always valid.
    let basis = node.runtime.begin_decision();
    assert!(!basis.is_active() && node.runtime.end_decision(basis.revision()));
}

#[test]
fn periodic_tasks_are_deferred_while_a_request_is_being_processed() {
    let mut node = Node::new(1, &Fixture::new(0));
    node.runtime.config.max_idle_interval = Some(Duration::from_millis(10));
    node.bootstrap();
    node.flush();
    let (basis, end) = (node.runtime.begin_decision(), node.raft.log().end());
    node.tick(20, None);
    assert_eq!(node.raft.log().end(), end);
    let deadline = node.runtime.deadline(&node.raft);
    assert!(deadline.is_none_or(|at| at > node.now.elapsed));
    assert!(node.runtime.end_decision(basis.revision()));
    node.tick(21, None);
    assert!(node.raft.log().end() > end);
}

#[test]
fn controller_that_inherits_a_log_skips_the_producer_ids_that_the_log_may_have_lost() {
    let mut node = Node::new(1, &Fixture::new(1));
    node.activate_at(5_000);
    assert_eq!(node.allocate_block(), 0, "a new cluster has lost none");

    node.activate_at(7_000);
    assert_eq!(node.allocate_block(), 7_000_000);
    assert_eq!(node.allocate_block(), 7_001_000);

    node.activate_at(6_000);
    assert_eq!(node.allocate_block(), 7_002_000, "the clock is behind");
}
