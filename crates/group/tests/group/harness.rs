//! A coordinator with an in-memory log, a manual clock and editable metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Context, Coordinator, Outbox, Record, RequestId};
use klamm_group::{GroupCall, GroupCoordinator, GroupSettings, Request, Response, TopicAuthorizer};
use klamm_metadata::{ConfigResourceKind, Image, Operation};
use klamm_protocol::data::metadata::{ConfigRecord, PartitionRecord, TopicRecord};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use klamm_protocol::{Offset, Uuid};

pub(crate) const GROUP: &str = "group";
/// The id of `orders`, which has four partitions.
pub(crate) const ORDERS: Uuid = Uuid::from_bytes([1; 16]);

pub(crate) struct Harness {
    pub(crate) coordinator: GroupCoordinator,
    pub(crate) log: Vec<(Record, Option<i64>)>,
    settings: Arc<GroupSettings>,
    image: Image,
    now: Duration,
    responses: BTreeMap<RequestId, Response>,
    requests: u64,
}

/// Denies access to the topics whose names contain `secret`.
#[derive(Debug)]
struct NoSecrets;

impl TopicAuthorizer for NoSecrets {
    fn allows(&self, _: Operation, topic: &str) -> bool {
        self.is_visible(topic)
    }

    fn is_visible(&self, topic: &str) -> bool {
        !topic.contains("secret")
    }
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    /// Starts without an initial rebalance delay, and with an offset retention of 100 s.
    pub(crate) fn with(configure: impl FnOnce(&mut GroupSettings)) -> Self {
        let mut settings = GroupSettings::default();
        settings.initial_rebalance_delay = Duration::ZERO;
        settings.offsets_retention = Duration::from_secs(100);
        settings.retention_check_interval = Duration::from_secs(10);
        configure(&mut settings);
        let settings = Arc::new(settings);
        let mut harness = Self {
            coordinator: GroupCoordinator::new(Arc::clone(&settings), 0),
            log: Vec::new(),
            settings,
            image: Image::new(),
            now: Duration::ZERO,
            responses: BTreeMap::new(),
            requests: 0,
        };
        harness.create_topic("orders", ORDERS, 4);
        harness.reload();
        harness
    }

    pub(crate) fn create_topic(&mut self, name: &str, topic_id: Uuid, partitions: i32) {
        self.apply(TopicRecord {
            name: name.into(),
            topic_id,
            ..Default::default()
        });
        (0..partitions).for_each(|index| self.add_partition(topic_id, index));
    }

    pub(crate) fn topic_id(&self, name: &str) -> Uuid {
        self.image.topics().by_name(name).unwrap().id()
    }

    pub(crate) fn add_partition(&mut self, topic_id: Uuid, partition_id: i32) {
        self.apply(PartitionRecord {
            topic_id,
            partition_id,
            replicas: vec![1].into(),
            ..Default::default()
        });
    }

    pub(crate) fn set_config(&mut self, kind: ConfigResourceKind, name: &str, key: &str, to: u64) {
        self.apply(ConfigRecord {
            resource_type: kind.0,
            resource_name: name.into(),
            name: key.into(),
            value: Some(to.to_string().into()),
            ..Default::default()
        });
    }

    pub(crate) fn apply(&mut self, record: impl Into<klamm_metadata::Record>) {
        let previous = self.image.clone();
        self.image.apply(&record.into()).unwrap();
        self.run(|coordinator, context, out| coordinator.metadata_changed(&previous, context, out));
    }

    /// Replaces the coordinator with one loaded from the log.
    pub(crate) fn reload(&mut self) {
        self.coordinator = GroupCoordinator::new(Arc::clone(&self.settings), self.requests.into());
        for (record, transaction) in &self.log {
            self.coordinator
                .replay(Offset(0), record, *transaction)
                .unwrap();
        }
        self.run(GroupCoordinator::activate);
    }

    /// Advances the clock, and calls `tick` only at the deadlines that the coordinator reports.
    pub(crate) fn sleep(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(deadline) = self.coordinator.deadline().filter(|at| *at <= end) {
            self.now = deadline;
            self.run(GroupCoordinator::tick);
        }
        self.now = end;
    }

    pub(crate) fn send(&mut self, request: Request, version: i16) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        let mut call = GroupCall::new(request, version);
        call.authorizer = Some(Box::new(NoSecrets));
        self.run(|coordinator, context, out| coordinator.handle(id, Arc::new(call), context, out));
        id
    }

    /// The response to a request, or `None` while it is deferred.
    pub(crate) fn response<T>(&self, id: RequestId) -> Option<T>
    where
        Option<T>: From<Response>,
    {
        Some(Option::from(self.responses.get(&id)?.clone()).unwrap())
    }

    pub(crate) fn call<T>(&mut self, request: Request, version: i16) -> T
    where
        Option<T>: From<Response>,
    {
        let id = self.send(request, version);
        self.response(id)
            .expect("coordinator should respond immediately")
    }

    /// The type and state of every group.
    pub(crate) fn groups(&mut self) -> Vec<String> {
        let listed: ListGroupsResponse =
            self.call(Request::ListGroups(ListGroupsRequest::default()), 5);
        let groups = listed.groups.iter();
        groups
            .map(|it| format!("{} {}", it.group_type, it.group_state))
            .collect()
    }

    /// The number of records that compaction would keep.
    pub(crate) fn live_records(&self) -> usize {
        let latest = BTreeMap::from_iter(self.log.iter().map(|(it, _)| (&it.key, &it.value)));
        latest.into_values().flatten().count()
    }

    pub(crate) fn run(
        &mut self,
        event: impl FnOnce(&mut GroupCoordinator, &Context<'_>, &mut Outbox<GroupCoordinator>),
    ) {
        let context = Context::new(self.now, self.now.as_millis() as i64, &self.image);
        let mut out = Outbox::default();
        event(&mut self.coordinator, &context, &mut out);
        for (records, producer) in out.batches {
            let fields = records
                .iter()
                .flat_map(|it| it.value.iter().chain([&it.key]));
            let bytes: usize = fields.map(|it| it.len()).sum();
            assert!(
                bytes <= self.settings.max_batch_bytes,
                "batch exceeds max_batch_bytes"
            );
            let transaction = producer.map(|it| it.id);
            for record in records {
                if transaction.is_some() {
                    self.coordinator
                        .replay(Offset(0), &record, transaction)
                        .unwrap();
                }
                self.log.push((record, transaction));
            }
        }
        for (id, response) in out.responses {
            assert_eq!(
                self.responses.insert(id, response),
                None,
                "coordinator responded twice to one request"
            );
        }
    }
}
