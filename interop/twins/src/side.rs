//! One of the two controllers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_harness::{Cluster, Program, Spec};
use klamm_metadata::{Broker, Image, Partition, Record};
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, Request, Uuid};
use serde_json::Value;

use crate::connection::{Connection, Exchange};
use crate::log::{Entry, Log};
use crate::names::Names;
use crate::operations::RequestOptions;

/// The controller's id.
pub(crate) const NODE: i32 = 101;
/// The id of both clusters.
pub(crate) const CLUSTER_ID: &str = "kTwinsTwinsTwinsTwinsA";
/// The log offset at which histories start, so that no broker epoch equals an unrelated number.
const FIRST_OFFSETS: i64 = 1_000;

/// A controller, the fetched part of its log, and the symbolic names of its ids and epochs.
pub(crate) struct Side {
    pub(crate) name: &'static str,
    pub(crate) cluster_id: String,
    address: String,
    connection: Connection,
    /// Each broker's connection.
    brokers: BTreeMap<i32, Connection>,
    log: Log,
    /// The initial metadata of the cluster.
    first: Image,
    /// The number of previous histories.
    histories: u32,
    /// The metadata offset that each broker last reported.
    reported_offsets: BTreeMap<i32, i64>,
    /// The other side's directories that held out-of-sync replicas of deleted topics.
    left_dirs: BTreeSet<Uuid>,
    pub(crate) names: Names,
    // Dropped last, because dropping it stops its processes.
    cluster: Cluster,
}

/// The configuration that both controllers share.
pub(crate) fn spec(program: Program, features: &[&str]) -> Spec {
    let format: Vec<&str> = features
        .iter()
        .flat_map(|level| ["--feature", level])
        .collect();
    Spec::separate(1, 0)
        .cluster_id(CLUSTER_ID)
        .controllers(program)
        .format_args(&format)
        .property("authorizer.class.name", STANDARD_AUTHORIZER)
        .property("super.users", "User:ANONYMOUS")
        // Otherwise Apache Kafka's controller delays every append to batch it.
        .property("controller.quorum.append.linger.ms", "0")
        // Disable timers, so that only requests cause changes.
        .property("broker.session.timeout.ms", "86400000")
        .property("klamm.broker.connection.loss.grace.ms", "0")
        .property("unclean.leader.election.interval.ms", "86400000")
        .property("metadata.max.idle.interval.ms", "0")
        .property("metadata.log.max.snapshot.interval.ms", "0")
}

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

impl Side {
    /// Starts a controller.
    pub(crate) fn start(name: &'static str, program: Program, features: &[&str]) -> Self {
        let cluster = spec(program, features).start();
        let address = cluster.controller(NODE.unsigned_abs());
        let mut side = Self {
            name,
            cluster_id: cluster.id().to_owned(),
            connection: Connection::connect(&address),
            brokers: BTreeMap::new(),
            address: address.clone(),
            log: Log::default(),
            first: Image::new(),
            histories: 0,
            reported_offsets: BTreeMap::new(),
            left_dirs: BTreeSet::new(),
            names: Names::default(),
            cluster,
        };
        let port = address
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse().ok());
        side.names.port(port.expect("an address has a port"));
        side.names.text(address, "<address>");
        let data = side.cluster.data_dir(NODE.unsigned_abs());
        side.names.text(data.display().to_string(), "<data>");
        side.fetch_new_records();
        while side.log.end < FIRST_OFFSETS {
            side.pad_log();
            side.fetch_new_records();
        }
        side.first = side.image().clone();
        side
    }

    /// The metadata immediately after the controller's startup.
    pub(crate) fn first(&self) -> &Image {
        &self.first
    }

    pub(crate) fn image(&self) -> &Image {
        self.log.image()
    }

    /// The offset after the last fetched record.
    pub(crate) fn end(&self) -> i64 {
        self.log.end
    }

    /// Fetches the records since the last call.
    pub(crate) fn fetch_new_records(&mut self) -> Vec<Entry> {
        let fetch_new_records = self.log.fetch_new_records(&mut self.connection);
        let fetch_new_records = fetch_new_records.unwrap_or_else(|code| {
            let (name, tails) = (self.name, self.cluster.tails());
            panic!("{name}: the log cannot be read: {code}\n{tails}")
        });
        fetch_new_records
            .iter()
            .for_each(|entry| self.names.learn(entry));
        fetch_new_records
    }

    /// Sends a request in a version that can encode it.
    pub(crate) fn send<R: Request>(&mut self, options: RequestOptions, request: &R) -> Exchange {
        send(&mut self.connection, options, request)
    }

    /// Sends a request on a broker's connection.
    pub(crate) fn send_as<R: Request>(
        &mut self,
        broker: i32,
        options: RequestOptions,
        request: &R,
    ) -> Exchange {
        let address = &self.address;
        let connection = self.brokers.entry(broker);
        send(
            connection.or_insert_with(|| Connection::connect(address)),
            options,
            request,
        )
    }

    /// Sends a request as a new incarnation of a broker. On success, its connection replaces that
    /// of the previous incarnation.
    pub(crate) fn send_as_new<R: Request>(
        &mut self,
        broker: i32,
        options: RequestOptions,
        request: &R,
    ) -> Exchange {
        let mut connection = Connection::connect(&self.address);
        let exchange = send(&mut connection, options, request);
        if exchange.response["errorCode"] == 0 {
            self.brokers.insert(broker, connection);
        }
        exchange
    }

    pub(crate) fn broker(&self, id: i32) -> Option<&Broker> {
        self.image().cluster().broker(BrokerId(id))
    }

    /// Starts a new history, and resets the numbering of symbolic names.
    pub(crate) fn reset(&mut self) {
        self.names.reset();
        self.histories += 1;
    }

    /// Returns a broker's directory id, which is unique to this history.
    pub(crate) fn dir(&self, broker: i32, number: u8) -> Uuid {
        let mut bytes = [0x70 + number; 16];
        bytes[0] = u8::try_from(broker).unwrap_or(0);
        bytes[1..5].copy_from_slice(&self.histories.to_be_bytes());
        Uuid::from_bytes(bytes)
    }

    /// The directories that held replicas of deleted topics whose ISR was empty.
    pub(crate) fn left_dirs(&self) -> &BTreeSet<Uuid> {
        &self.log.left_dirs
    }

    /// Adds the other side's `left_dirs`.
    pub(crate) fn learn_left_dirs(&mut self, others: &BTreeSet<Uuid>) {
        self.left_dirs.extend(others);
    }

    /// Whether a directory may fail. Apache Kafka's controller resigns if the directory held an
    /// out-of-sync replica of a deleted topic.
    pub(crate) fn may_fail(&self, dir: Uuid) -> bool {
        !self.left_dirs.contains(&dir) && !self.log.left_dirs.contains(&dir)
    }

    /// Sends a broker's heartbeat on its own connection.
    pub(crate) fn send_heartbeat(
        &mut self,
        options: RequestOptions,
        heartbeat: &BrokerHeartbeatRequest,
    ) -> Exchange {
        let id = heartbeat.broker_id;
        self.reported_offsets
            .insert(id, heartbeat.current_metadata_offset);
        self.send_as(id, options, heartbeat)
    }

    /// Resends the metadata offset of each broker whose registration changed, because Apache
    /// Kafka's controller discards it on such a change.
    pub(crate) fn repeat_heartbeats(&mut self, changes: &[Entry]) {
        let changed = changes.iter().filter_map(|entry| match &entry.record {
            Record::RegisterBroker(broker) => Some(broker.broker_id),
            Record::BrokerRegistrationChange(change) => Some(change.broker_id),
            _ => None,
        });
        for broker_id in changed {
            let Some(broker) = self.broker(broker_id).filter(|broker| broker.is_active()) else {
                continue;
            };
            let heartbeat = BrokerHeartbeatRequest {
                broker_id,
                broker_epoch: broker.epoch.0,
                current_metadata_offset: self
                    .reported_offsets
                    .get(&broker_id)
                    .copied()
                    .unwrap_or(-1),
                ..Default::default()
            };
            self.send_heartbeat(RequestOptions::default(), &heartbeat);
        }
    }

    /// Returns a broker's epoch, or -1 if the broker is not registered.
    pub(crate) fn epoch(&self, id: i32) -> i64 {
        self.broker(id).map_or(-1, |broker| broker.epoch.0)
    }

    /// Whether any partition has eligible leader replicas.
    pub(crate) fn has_eligible_replicas(&self) -> bool {
        let mut partitions = self
            .image()
            .topics()
            .iter()
            .flat_map(|topic| topic.partitions());
        partitions.any(|(_, partition)| !partition.elr().is_empty())
    }

    /// Returns a topic's id, or an unused id if the topic does not exist.
    pub(crate) fn topic_id(&self, name: &str) -> Uuid {
        let topic = self.image().topics().by_name(name);
        let first = name.bytes().next().unwrap_or_default();
        topic.map_or(Uuid::from_bytes([first; 16]), |topic| topic.id())
    }

    pub(crate) fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        self.image()
            .topics()
            .by_name(topic)?
            .partition(PartitionIndex(index))
    }

    /// Returns the value with symbolic names substituted.
    pub(crate) fn named(&self, mut exchange: Value) -> Value {
        self.names.substitute(&mut exchange);
        exchange
    }

    /// Returns the image as records, with symbolic names substituted.
    pub(crate) fn snapshot(&self) -> Vec<Value> {
        let records = self.image().snapshot().map(|record| {
            let version = self.image().features().metadata_version();
            let version = version.map_or(0, |version| record.version(version));
            let value = record
                .encode(version)
                .expect("failed to encode an image record");
            self.named(Entry { record, value }.shown())
        });
        let mut records: Vec<Value> = records.collect();
        records.sort_by_cached_key(Value::to_string);
        records
    }

    /// Advances the log with many records that have no net effect.
    fn pad_log(&mut self) {
        for remove in [false, true] {
            let entries = (0..200).map(|number| RequestEntryData {
                entity: vec![RequestEntityData {
                    entity_type: "user".into(),
                    entity_name: Some(number.to_string().as_str().into()),
                    ..Default::default()
                }],
                ops: vec![OpData {
                    key: "producer_byte_rate".into(),
                    value: 1.0,
                    remove,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let request = AlterClientQuotasRequest {
                entries: entries.collect(),
                ..Default::default()
            };
            let response = self.connection.request(1, &request).ok().flatten();
            let first = &response.expect("failed to alter quotas").entries[0];
            let code = ErrorCode(first.error_code);
            assert_eq!(code, ErrorCode::NONE, "{first:?}");
        }
    }
}

fn send<R: Request>(connection: &mut Connection, options: RequestOptions, request: &R) -> Exchange {
    let latest = R::STABLE.max;
    let count = latest - R::STABLE.min + 1;
    let chosen = latest - i16::from(options.version) % count;
    let mut send = |version| match options.principal {
        None => connection.call(version, request),
        Some(principal) => connection.forward(version, request, principal),
    };
    let exchange = send(chosen).or_else(|_| send(latest));
    exchange.unwrap_or_else(|e| panic!("{}: {e}", R::NAME))
}
