//! Replicas of several brokers in a process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::Properties;
use klamm_log::Fsync;
use klamm_metadata::{BrokerEpoch, Place, Record};
use klamm_net::TcpConnector;
use klamm_protocol::data::metadata::register_broker_record::BrokerEndpoint;
use klamm_protocol::data::metadata::{
    ConfigRecord, FenceBrokerRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord,
    TopicRecord,
};
use klamm_protocol::{BrokerId, PartitionIndex, Uuid};
use klamm_testkit::eventually;
use tokio::sync::{mpsc, watch};

use super::controller::Controller;
use super::serving::{Leaders, Serving};
use crate::broker::MetadataDelta;
use crate::broker::replicas::{ControllerRequest, LogDir, OpenError, Replicas, ReplicasConfig};
use crate::os::{Clock, Descriptors};
use crate::rpc::{BoundListener, Limits, RequestMemory};
use crate::settings::BrokerSettings;

/// Timeout for conditions, which normally hold within milliseconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const TOPIC: &str = "orders";
pub(super) const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);
pub(super) const LISTENER: &str = "PLAINTEXT";

pub(super) fn place(index: i32) -> Place {
    Place {
        topic: TOPIC_ID,
        index: PartitionIndex(index),
    }
}

/// Brokers 1, 2 and so on.
pub(super) struct Cluster {
    pub(super) controller: Controller,
    /// The leaders' behaviour and request log.
    pub(super) leaders: Leaders,
    dirs: Vec<tempfile::TempDir>,
    brokers: Vec<Option<Broker>>,
    properties: String,
}

struct Broker {
    replicas: Replicas,
    closing: watch::Sender<bool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Cluster {
    /// Starts `count` brokers with these extra properties.
    pub(super) async fn start(count: usize, properties: &str) -> Self {
        Self::start_with(count, properties, false).await
    }

    /// With `is_apache`, leaders mimic Apache Kafka: they do not recall waiting fetches, and they
    /// fail unknown partitions immediately.
    pub(super) async fn start_with(count: usize, properties: &str, is_apache: bool) -> Self {
        let temporary = |_| tempfile::tempdir().unwrap();
        let mut cluster = Self {
            controller: Controller::new(),
            leaders: Leaders::new(is_apache),
            dirs: (0..count).map(temporary).collect(),
            brokers: (0..count).map(|_| None).collect(),
            properties: properties.to_owned(),
        };
        for id in 1..=count {
            cluster.start_broker(id as i32).await;
        }
        cluster
    }

    /// Creates the topic with these assignments; each first replica is the leader.
    pub(super) fn create(&self, partitions: &[&[i32]]) {
        self.create_named(TOPIC, partitions);
    }

    pub(super) fn create_named(&self, name: &str, partitions: &[&[i32]]) {
        let mut records = vec![Record::from(TopicRecord {
            name: name.into(),
            topic_id: TOPIC_ID,
            ..TopicRecord::default()
        })];
        for (index, replicas) in (0..).zip(partitions) {
            records.push(
                PartitionRecord {
                    topic_id: TOPIC_ID,
                    partition_id: index,
                    replicas: (*replicas).into(),
                    isr: (*replicas).into(),
                    leader: replicas[0],
                    leader_epoch: 0,
                    partition_epoch: 0,
                    ..PartitionRecord::default()
                }
                .into(),
            );
        }
        self.controller.write(&records);
    }

    pub(super) fn remove_topic(&self) {
        self.controller.write(&[RemoveTopicRecord {
            topic_id: TOPIC_ID,
            ..RemoveTopicRecord::default()
        }
        .into()]);
    }

    /// Fences a broker.
    pub(super) fn fence(&self, id: i32) {
        let image = self.controller.image();
        let broker = image.cluster().broker(BrokerId(id)).unwrap();
        self.controller.write(&[FenceBrokerRecord {
            id,
            epoch: broker.epoch.0,
            ..FenceBrokerRecord::default()
        }
        .into()]);
    }

    pub(super) fn configure(&self, key: &str, value: &str) {
        self.controller.write(&[ConfigRecord {
            resource_type: 2,
            resource_name: TOPIC.into(),
            name: key.into(),
            value: Some(value.into()),
            ..ConfigRecord::default()
        }
        .into()]);
    }

    /// The broker's log directory.
    pub(super) fn dir(&self, id: i32) -> &std::path::Path {
        self.dirs[id as usize - 1].path()
    }

    pub(super) fn replicas(&self, id: i32) -> &Replicas {
        &self.brokers[id as usize - 1].as_ref().unwrap().replicas
    }

    pub(super) async fn start_broker(&mut self, id: i32) {
        let bound = BoundListener::bind(LISTENER, Some("127.0.0.1"), 0, 50);
        let bound = bound.await.unwrap();
        let (settings, opening, asked) = self.opening(id);
        let replicas = Replicas::open(opening).unwrap();
        let (closing, is_closing) = watch::channel(false);
        let address = bound.address();
        let (sender, mut news) = mpsc::unbounded_channel();
        let epoch = {
            let mut inner = self.controller.inner();
            sender
                .send((inner.published(), MetadataDelta::All))
                .unwrap();
            inner.brokers.retain(|(other, _)| *other != id);
            inner.brokers.push((id, sender));
            inner.end
        };
        self.controller.write(&[register(id, epoch, address)]);
        replicas.set_broker_epoch(BrokerEpoch(epoch));
        let publish = {
            let replicas = replicas.clone();
            let mut closing = closing.subscribe();
            async move {
                loop {
                    let next = tokio::select! {
                        _ = closing.wait_for(|closing| *closing) => None,
                        next = news.recv() => next,
                    };
                    let Some((published, delta)) = next else {
                        return;
                    };
                    replicas.publish(&published, &delta).await;
                }
            }
        };
        let service = Serving {
            id,
            replicas: replicas.clone(),
            leaders: self.leaders.clone(),
        };
        let connections = Arc::new(settings.connections);
        let limits = Limits::new(&connections, RequestMemory::new(usize::MAX));
        let tasks = vec![
            tokio::spawn(self.controller.clone().answer(asked)),
            tokio::spawn(publish),
            tokio::spawn(bound.serve(limits, service, connections, is_closing)),
        ];
        self.brokers[id as usize - 1] = Some(Broker {
            replicas,
            closing,
            tasks,
        });
    }

    /// Opens only a broker's replica manager.
    pub(super) fn open_broker(&self, id: i32) -> Result<Replicas, OpenError> {
        Replicas::open(self.opening(id).1)
    }

    fn opening(
        &self,
        id: i32,
    ) -> (
        BrokerSettings,
        ReplicasConfig,
        mpsc::Receiver<ControllerRequest>,
    ) {
        let text = format!(
            "node.id={id}\nprocess.roles=broker\nlisteners={LISTENER}://127.0.0.1:9092\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:9093\n\
             log.dirs={}\n{}\n",
            self.dir(id).display(),
            self.properties
        );
        let properties = Properties::parse("server.properties", &text).unwrap();
        let settings = BrokerSettings::read_secured(&properties).unwrap().0;
        let (controller_requests, asked) = mpsc::channel(16);
        let opening = ReplicasConfig {
            broker: BrokerId(id),
            settings: settings.replicas.clone(),
            inter_broker_listener: LISTENER.to_owned(),
            locked_dirs: None,
            dirs: vec![
                LogDir::open(
                    self.dir(id),
                    Uuid::from_bytes([id as u8; 16]),
                    Fsync::Enabled,
                )
                .unwrap(),
            ],
            unusable: Vec::new(),
            clock: Clock::start(),
            controller_requests,
            connector: Arc::new(TcpConnector::default()),
            descriptors: Descriptors::within(10_000),
        };
        (settings, opening, asked)
    }

    fn take(&mut self, id: i32) -> Broker {
        let broker = self.brokers[id as usize - 1].take().unwrap();
        self.controller
            .inner()
            .brokers
            .retain(|(other, _)| *other != id);
        broker.closing.send(true).unwrap();
        for task in &broker.tasks {
            task.abort();
        }
        broker
    }

    /// Closes a broker.
    pub(super) async fn stop(&mut self, id: i32) {
        let broker = self.take(id);
        broker.replicas.close().await;
    }

    /// Stops a broker without cleanup, like `kill -9`.
    pub(super) async fn kill(&mut self, id: i32) {
        let broker = self.take(id);
        broker.replicas.kill().await;
    }

    /// The broker's partition directories.
    pub(super) fn log_dirs(&self, id: i32) -> Vec<std::path::PathBuf> {
        let entries = std::fs::read_dir(self.dir(id)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_dir()).collect()
    }

    /// The bytes of a partition's segments.
    pub(super) fn log_bytes(&self, id: i32, index: i32) -> Vec<u8> {
        let dir = self.dir(id).join(format!("{TOPIC}-{index}"));
        let mut names: Vec<_> = std::fs::read_dir(&dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|ext| ext == "log"))
            .collect();
        names.sort();
        names
            .iter()
            .flat_map(|path| std::fs::read(path).unwrap())
            .collect()
    }

    /// Waits until a broker has applied a partition's current metadata.
    pub(super) async fn hosts(&self, id: i32, index: i32) {
        let is_applied = async || {
            let image = self.controller.image();
            let wanted = image.topics().partition(place(index))?.partition_epoch();
            let shared = &self.replicas(id).0;
            let hosted = shared.hosted(place(index))?;
            let known = shared.with(&hosted, &shared.context(), |state| {
                Ok(state.replica.partition_epoch())
            });
            (known.ok()? >= wanted).then_some(())
        };
        eventually("the metadata to be applied", is_applied).await;
        // The rest of that metadata update, such as recalling followers, happens under this lock.
        drop(self.replicas(id).0.publishing_stopped.lock());
    }
}

fn register(id: i32, epoch: i64, address: SocketAddr) -> Record {
    Record::from(RegisterBrokerRecord {
        broker_id: id,
        broker_epoch: epoch,
        incarnation_id: Uuid::from_bytes([epoch as u8 + 1; 16]),
        end_points: vec![BrokerEndpoint {
            name: LISTENER.into(),
            host: address.ip().to_string().into(),
            port: address.port(),
            ..BrokerEndpoint::default()
        }],
        rack: Some(format!("rack-{id}").into()),
        fenced: false,
        ..RegisterBrokerRecord::default()
    })
}
