use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Context, Coordinator, Outbox, Producer, Record, RequestId};
use klamm_metadata::Image;
use klamm_protocol::data::metadata::{
    FeatureLevelRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use klamm_protocol::messages::list_transactions::ListTransactionsRequest;
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset, Uuid};

use super::*;
use crate::transaction::Transaction;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);
const LEADERLESS: i32 = 2;
const FENCED: Outcome = Err(ErrorCode::PRODUCER_FENCED);
const CONCURRENT: Outcome = Err(ErrorCode::CONCURRENT_TRANSACTIONS);
const INVALID_STATE: Outcome = Err(ErrorCode::INVALID_TXN_STATE);

type Outcome = Result<Reply, ErrorCode>;

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

fn granted(id: i64, epoch: i16) -> Outcome {
    Ok(Reply::Producer(producer(id, epoch)))
}

/// A coordinator with the transactional id "id". New producers get id 2.
struct Fixture {
    coordinator: TransactionCoordinator,
    image: Image,
    is_v2: bool,
    now: Duration,
    max_batch_bytes: usize,
    log: Vec<Record>,
    markers: Vec<MarkerRequest>,
}

impl Fixture {
    /// Starts with producer 1 in `epoch`, at the given `transaction.version`.
    fn new(level: i16, epoch: i16) -> Self {
        let mut image = Image::new();
        let feature = FeatureLevelRecord {
            name: "transaction.version".into(),
            feature_level: level,
            ..Default::default()
        };
        image.apply(&feature.into()).unwrap();
        let topic = TopicRecord {
            name: "t".into(),
            topic_id: TOPIC,
            ..Default::default()
        };
        image.apply(&topic.into()).unwrap();
        for (partition_id, leader) in [(0, 0), (1, 1), (LEADERLESS, -1)] {
            let partition = PartitionRecord {
                topic_id: TOPIC,
                partition_id,
                leader,
                replicas: (0..2).collect(),
                isr: (0..2).collect(),
                ..Default::default()
            };
            image.apply(&partition.into()).unwrap();
        }
        let transaction = Transaction::empty(producer(1, epoch), None, 60_000);
        let mut fixture = Self {
            coordinator: TransactionCoordinator::new(Config::default(), LeaderEpoch(0)),
            image,
            is_v2: level == 2,
            now: Duration::ZERO,
            max_batch_bytes: usize::MAX,
            log: vec![record::encode("id", &transaction, level)],
            markers: Vec::new(),
        };
        fixture.fail_over(0);
        fixture
    }

    fn event(
        &mut self,
        run: impl FnOnce(&mut TransactionCoordinator, &Context<'_>, &mut Outbox<TransactionCoordinator>),
    ) -> Option<Outcome> {
        let mut context = Context::new(self.now, self.now.as_millis() as i64, &self.image);
        context.max_batch_bytes = self.max_batch_bytes;
        let mut out = Outbox::default();
        run(&mut self.coordinator, &context, &mut out);
        self.log
            .extend(out.batches.into_iter().flat_map(|batch| batch.0));
        for effect in out.effects {
            if let Effect::WriteMarkers(request) = effect {
                self.markers.push(request);
            }
        }
        Some(out.responses.pop()?.1)
    }

    fn fail_over(&mut self, epoch: i32) {
        self.markers.clear();
        self.coordinator = TransactionCoordinator::new(Config::default(), LeaderEpoch(epoch));
        for record in &self.log {
            self.coordinator.replay(Offset(0), record, None).unwrap();
        }
        self.event(Coordinator::activate);
    }

    fn advance(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        assert!(self.coordinator.deadline().unwrap() <= self.now);
        self.event(Coordinator::tick);
    }

    fn request(&mut self, request: Request) -> Outcome {
        self.event(|it, context, out| it.handle(RequestId(0), request, context, out))
            .unwrap()
    }

    fn execute(&mut self, id: &str, operation: Operation) -> Outcome {
        let request = |new_producer_id| Request::Transaction {
            id: id.into(),
            operation: operation.clone(),
            new_producer_id,
        };
        match self.request(request(None)) {
            Ok(Reply::NeedsProducerId) => self.request(request(Some(2))),
            outcome => outcome,
        }
    }

    fn init(&mut self, current: Option<Producer>) -> Outcome {
        self.execute(
            "id",
            Operation::InitProducerId {
                timeout_ms: 60_000,
                current,
            },
        )
    }

    fn add(&mut self, producer: Producer, index: i32) -> Outcome {
        let partitions = [TopicPartition::new("t", index)].into();
        self.execute(
            "id",
            Operation::AddPartitions {
                producer,
                partitions,
                is_v2: self.is_v2,
            },
        )
    }

    fn end(&mut self, producer: Producer, is_commit: bool) -> Outcome {
        self.execute(
            "id",
            Operation::End {
                producer,
                is_commit,
                is_v2: self.is_v2,
            },
        )
    }

    /// Responds to the oldest marker request and returns it.
    fn respond(&mut self, error: ErrorCode) -> MarkerRequest {
        let request = self.markers.remove(0);
        let errors = vec![error; request.partitions.len()];
        self.request(Request::MarkersWritten(request.clone(), errors))
            .unwrap();
        request
    }

    fn describe(&mut self) -> String {
        let Ok(Reply::Description(it)) = self.execute("id", Operation::Describe) else {
            return "not found".into();
        };
        let partitions: Vec<_> = it.topics.iter().flat_map(|it| &it.partitions).collect();
        format!("{} {partitions:?}", it.transaction_state)
    }
}

#[test]
fn transaction_completes_once_every_marker_is_acknowledged() {
    for (level, next_epoch) in [(0, 0), (1, 0), (2, 1)] {
        let mut fixture = Fixture::new(level, 0);
        fixture.add(producer(1, 0), 0).unwrap();
        fixture.add(producer(1, 0), 1).unwrap();
        assert_eq!(fixture.end(producer(1, 0), true), granted(1, next_epoch));
        fixture.fail_over(5);
        let marker = fixture.respond(ErrorCode::NONE).marker;
        assert_eq!(marker.producer, producer(1, next_epoch));
        assert_eq!((marker.is_commit, marker.coordinator_epoch), (true, 5));
        fixture.respond(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(fixture.describe(), "PrepareCommit [1]");
        assert_eq!(fixture.add(producer(1, next_epoch), 0), CONCURRENT);
        fixture.advance(1);
        assert_eq!(fixture.respond(ErrorCode::NONE).leader.0, 1);
        assert_eq!(fixture.describe(), "CompleteCommit []");
        assert_eq!(fixture.end(producer(1, 0), true), granted(1, next_epoch));
        assert_eq!(fixture.end(producer(1, 0), false), INVALID_STATE);
        for record in &fixture.log {
            assert_eq!(
                record.value.as_ref().unwrap()[..2],
                level.min(1).to_be_bytes()
            );
        }
    }
}

#[test]
fn transaction_commit_waits_for_a_leaderless_partition_until_its_topic_is_deleted() {
    let mut fixture = Fixture::new(2, 0);
    fixture.add(producer(1, 0), LEADERLESS).unwrap();
    fixture.end(producer(1, 0), true).unwrap();
    fixture.advance(1_000_000);
    assert_eq!(fixture.describe(), "PrepareCommit [2]");
    let removal = RemoveTopicRecord {
        topic_id: TOPIC,
        ..Default::default()
    };
    fixture.image.apply(&removal.into()).unwrap();
    fixture.advance(1);
    assert_eq!(fixture.describe(), "CompleteCommit []");
}

#[test]
fn init_producer_id_aborts_the_open_transaction_and_fences_the_old_producer() {
    for level in 0..=2 {
        let mut fixture = Fixture::new(level, 0);
        fixture.add(producer(1, 0), 0).unwrap();
        assert_eq!(fixture.init(None), CONCURRENT);
        let marker = fixture.respond(ErrorCode::NONE).marker;
        assert_eq!((marker.is_commit, marker.producer), (false, producer(1, 1)));
        assert_eq!(fixture.init(None), granted(1, 2));
        fixture.add(producer(1, 2), 1).unwrap();
        assert_eq!(fixture.add(producer(1, 0), 0), FENCED);
        assert_eq!(fixture.end(producer(1, 0), true), FENCED);
        assert_eq!(fixture.init(Some(producer(1, 0))), FENCED);
        assert_eq!(fixture.describe(), "Ongoing [1]");
    }
}

#[test]
fn init_producer_id_retry_is_idempotent_even_when_the_producer_epoch_overflows() {
    for (epoch, expected) in [(3, granted(1, 4)), (i16::MAX - 1, granted(2, 0))] {
        let mut fixture = Fixture::new(2, epoch);
        assert_eq!(fixture.init(Some(producer(1, epoch))), expected);
        assert_eq!(fixture.init(Some(producer(1, epoch))), expected);
    }
}

#[test]
fn commit_at_the_max_producer_epoch_assigns_a_new_producer_id_that_survives_failover() {
    let last = producer(1, i16::MAX - 1);
    let mut fixture = Fixture::new(2, last.epoch);
    fixture.add(last, 0).unwrap();
    assert_eq!(fixture.end(last, true), granted(2, 0));
    fixture.fail_over(1);
    assert_eq!(fixture.add(producer(2, 0), 0), CONCURRENT);
    assert_eq!(
        fixture.respond(ErrorCode::NONE).marker.producer,
        producer(1, i16::MAX)
    );
    fixture.fail_over(2);
    assert_eq!(fixture.end(last, true), granted(2, 0));
    assert_eq!(fixture.add(producer(2, 0), 0), Ok(Reply::Done));
}

#[test]
fn coordinator_aborts_a_transaction_after_its_timeout() {
    for (epoch, expected) in [(3, granted(1, 4)), (i16::MAX - 1, granted(2, 0))] {
        let mut fixture = Fixture::new(2, epoch);
        fixture.add(producer(1, epoch), 0).unwrap();
        fixture.advance(60);
        assert_eq!(fixture.describe(), "Ongoing [0]");
        fixture.advance(10);
        assert!(!fixture.respond(ErrorCode::NONE).marker.is_commit);
        assert_eq!(fixture.end(producer(1, epoch), true), INVALID_STATE);
        assert_eq!(fixture.end(producer(1, epoch), false), expected);
    }
}

#[test]
fn abort_without_an_open_transaction_requires_transaction_version_2() {
    for (level, expected) in [(1, INVALID_STATE), (2, granted(1, 1))] {
        let mut fixture = Fixture::new(level, 0);
        assert_eq!(fixture.end(producer(1, 0), true), INVALID_STATE);
        assert_eq!(fixture.end(producer(1, 0), false), expected);
    }
}

#[test]
fn id_outlasts_a_long_downtime() {
    let mut fixture = Fixture::new(2, 0);
    fixture.now += Duration::from_secs(30 * 86_400);
    fixture.fail_over(1);
    fixture.advance(1);
    assert_eq!(fixture.describe(), "Empty []");
    fixture.advance(3600);
    assert_eq!(fixture.describe(), "not found");
}

#[test]
fn idle_transactional_id_expires() {
    let mut fixture = Fixture::new(2, 0);
    fixture.advance(6 * 86_400);
    assert_eq!(fixture.describe(), "Empty []");
    fixture.advance(86_400);
    fixture.fail_over(1);
    assert_eq!(fixture.describe(), "not found");
    assert_eq!(
        fixture.add(producer(1, 0), 0),
        Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    );
    assert_eq!(fixture.init(Some(producer(1, 0))), granted(2, 0));
}

#[test]
fn invalid_transaction_requests_write_no_records() {
    let mut fixture = Fixture::new(2, 0);
    for (id, timeout_ms, error) in [
        ("", 1, ErrorCode::INVALID_REQUEST),
        (&"x".repeat(40_000), 1, ErrorCode::INVALID_REQUEST),
        ("id", 0, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        ("id", 900_001, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
    ] {
        let operation = Operation::InitProducerId {
            timeout_ms,
            current: None,
        };
        assert_eq!(fixture.execute(id, operation), Err(error));
    }
    assert_eq!(
        fixture.add(producer(1, 0), 9),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    );
    assert_eq!(fixture.log.len(), 1);
}

#[test]
fn oversized_transaction_state_record_fails_the_request_but_does_not_block_an_abort() {
    let too_large = Err(ErrorCode::MESSAGE_TOO_LARGE);
    for level in 0..=2 {
        let mut fixture = Fixture::new(level, 0);
        fixture.add(producer(1, 0), 0).unwrap();
        fixture.max_batch_bytes = 1;
        let init = Operation::InitProducerId {
            timeout_ms: 1,
            current: None,
        };
        assert_eq!(fixture.execute("new", init), too_large);
        assert_eq!(fixture.add(producer(1, 0), 1), too_large);
        assert_eq!(fixture.log.len(), 2);
        assert_eq!(fixture.describe(), "Ongoing [0]");
        fixture.advance(70);
        fixture.respond(ErrorCode::NONE);
        assert_eq!(fixture.describe(), "CompleteAbort []");
    }
}

#[test]
fn list_transactions_filters_by_state_producer_id_and_duration() {
    let mut fixture = Fixture::new(2, 0);
    fixture.add(producer(1, 0), 0).unwrap();
    fixture.advance(1);
    for (state, producer_id, duration_filter, count) in [
        ("Ongoing", 1, 999, 1),
        ("Empty", 1, -1, 0),
        ("Ongoing", 2, -1, 0),
        ("Ongoing", 1, 1000, 0),
    ] {
        let listing = fixture.request(Request::List(Arc::new(ListTransactionsRequest {
            state_filters: vec![state.into()],
            producer_id_filters: [producer_id].into_iter().collect(),
            duration_filter,
            ..Default::default()
        })));
        assert!(matches!(listing, Ok(Reply::Listing(ids)) if ids.len() == count));
    }
}
