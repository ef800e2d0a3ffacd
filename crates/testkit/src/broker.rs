//! A broker that exists only in its requests to the controller, so its replicas need no files.

use std::sync::LazyLock;

use klamm_metadata::{Feature, MetadataVersion};
use klamm_net::ServerAddress;
use klamm_protocol::Uuid;
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, Feature as FeatureRange, Listener,
};
use tokio::time::Instant;

use crate::{Client, Error, MetadataFollower, TIMEOUT};

/// One incarnation of a scripted broker. It only builds requests, so a blocking client can send
/// them too.
#[derive(Clone, Debug)]
pub struct Incarnation {
    /// The cluster ID.
    pub cluster_id: String,
    /// The broker ID.
    pub id: i32,
    /// Distinguishes the incarnations of one broker.
    pub generation: u8,
    /// The advertised port on 127.0.0.1. A klamm controller never probes port 0, but Apache Kafka
    /// refuses to register it: see [`closing_port`].
    pub port: u16,
    /// The broker epoch, or -1 before registration.
    pub epoch: i64,
}

impl Incarnation {
    /// The first incarnation of a broker: unregistered, and with port 0.
    pub fn new(cluster_id: &str, id: i32) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            id,
            generation: 1,
            port: 0,
            epoch: -1,
        }
    }

    /// A registration that supports every production feature level.
    pub fn registration(&self) -> BrokerRegistrationRequest {
        let features = Feature::ALL.iter();
        let features = features.map(|feature| (feature.name, 0, feature.max_level()));
        let metadata_version = (
            MetadataVersion::FEATURE,
            MetadataVersion::MINIMUM.level(),
            MetadataVersion::LATEST_PRODUCTION.level(),
        );
        let range = |(name, min, max): (&str, i16, i16)| FeatureRange {
            name: name.into(),
            min_supported_version: min,
            max_supported_version: max,
            ..FeatureRange::default()
        };
        BrokerRegistrationRequest {
            broker_id: self.id,
            cluster_id: self.cluster_id.as_str().into(),
            incarnation_id: uuid(self.generation, self.id),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port: self.port,
                ..Listener::default()
            }],
            features: features.chain([metadata_version]).map(range).collect(),
            log_dirs: vec![directory_id(self.id)],
            previous_broker_epoch: self.epoch,
            ..BrokerRegistrationRequest::default()
        }
    }

    /// A heartbeat that asks to be unfenced. An offset of `i64::MAX` claims all metadata.
    pub fn heartbeat(&self, metadata_offset: i64) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            current_metadata_offset: metadata_offset,
            want_fence: false,
            want_shut_down: false,
            ..BrokerHeartbeatRequest::default()
        }
    }
}

/// A broker that sends a request only when its caller says so.
#[derive(Debug)]
pub struct ScriptedBroker {
    /// Its identity and broker epoch.
    pub incarnation: Incarnation,
    /// Its connection for registrations and heartbeats.
    pub client: Client,
    /// Its replica of the metadata log, on a connection of its own.
    pub follower: MetadataFollower,
}

impl ScriptedBroker {
    /// Connects to a controller without registering.
    pub async fn connect(controller: &ServerAddress, incarnation: Incarnation) -> Self {
        Self {
            client: Client::connect(controller).await,
            follower: MetadataFollower::connect(controller, incarnation.id).await,
            incarnation,
        }
    }

    /// Connects, registers, and waits until the broker is unfenced.
    pub async fn start(controller: &ServerAddress, incarnation: Incarnation) -> Self {
        let mut broker = Self::connect(controller, incarnation).await;
        broker
            .register()
            .await
            .expect("broker registration should succeed");
        broker.unfence().await;
        broker
    }

    /// Replaces both connections.
    pub async fn reconnect(&mut self, controller: &ServerAddress) {
        self.client = Client::connect(controller).await;
        self.follower.reconnect(controller).await;
    }

    /// Registers, and stores the new broker epoch.
    pub async fn register(&mut self) -> Result<(), Error> {
        let request = self.incarnation.registration();
        let response = self.client.try_call(&request).await?;
        Error::check::<BrokerRegistrationRequest>(response.error_code)?;
        self.incarnation.epoch = response.broker_epoch;
        Ok(())
    }

    /// Sends a heartbeat with the follower's offset.
    pub async fn heartbeat(&self) -> BrokerHeartbeatResponse {
        self.heartbeat_with(|_| ()).await
    }

    /// Sends a modified heartbeat.
    pub async fn heartbeat_with(
        &self,
        modify: impl FnOnce(&mut BrokerHeartbeatRequest),
    ) -> BrokerHeartbeatResponse {
        let mut request = self.incarnation.heartbeat(self.follower.applied());
        modify(&mut request);
        let response = send_heartbeat(&self.client, &request).await;
        response.unwrap_or_else(|error| panic!("broker {}: {error}", request.broker_id))
    }

    /// Fetches metadata and sends heartbeats until the broker is unfenced.
    pub async fn unfence(&mut self) {
        // The fetch paces this loop. A polling interval would distort benchmarks.
        let deadline = Instant::now() + TIMEOUT;
        while self.heartbeat().await.is_fenced {
            let id = self.incarnation.id;
            assert!(Instant::now() < deadline, "broker {id} is still fenced");
            self.follower.fetch(100).await;
        }
    }
}

/// A loopback port that accepts every connection and closes it at once.
pub fn closing_port() -> u16 {
    static PORT: LazyLock<u16> = LazyLock::new(|| {
        let listener =
            std::net::TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
        let port = listener
            .local_addr()
            .expect("listener should have a local address")
            .port();
        std::thread::spawn(move || listener.incoming().for_each(drop));
        port
    });
    *PORT
}

async fn send_heartbeat(
    client: &Client,
    request: &BrokerHeartbeatRequest,
) -> Result<BrokerHeartbeatResponse, Error> {
    let response = client.try_call(request).await?;
    Error::check::<BrokerHeartbeatRequest>(response.error_code)?;
    Ok(response)
}

/// The ID of a scripted broker's only log directory.
pub(crate) fn directory_id(broker: i32) -> Uuid {
    uuid(0x70, broker)
}

fn uuid(prefix: u8, broker: i32) -> Uuid {
    let mut bytes = [prefix; 16];
    bytes[12..].copy_from_slice(&broker.to_be_bytes());
    Uuid::from_bytes(bytes)
}
