use std::net::TcpListener;
use std::sync::LazyLock;

use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use klamm_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use klamm_protocol::{ErrorCode, Uuid};

use crate::Wire;

/// A loopback port that closes every connection. Apache Kafka refuses to register port 0.
static CLOSING_PORT: LazyLock<u16> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let port = listener.local_addr().expect("the listener is bound").port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    port
});

const FEATURES: [&str; 7] = [
    "eligible.leader.replicas.version",
    "group.version",
    "kraft.version",
    "metadata.version",
    "share.version",
    "streams.version",
    "transaction.version",
];

/// A broker that is nothing but what a test says for it to the controller: its replicas cost no files.
#[derive(Clone, Copy, Debug)]
pub struct Phantom {
    id: i32,
    /// That of its registration.
    pub epoch: i64,
}

impl Phantom {
    /// Registers a broker, and takes it out of its fence.
    ///
    /// # Panics
    /// If the controller does not have it.
    pub fn start(wire: &mut Wire, cluster_id: &str, id: i32) -> Self {
        let started = Self::try_start(wire, cluster_id, id);
        started.expect("the controller is active")
    }

    /// The same, if the controller is active.
    ///
    /// # Panics
    /// If it is, and does not have the broker.
    pub fn try_start(wire: &mut Wire, cluster_id: &str, id: i32) -> Option<Self> {
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: cluster_id.into(),
            incarnation_id: uuid(0x10, id),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port: *CLOSING_PORT,
                ..Default::default()
            }],
            features: FEATURES
                .map(|name| Feature {
                    name: name.into(),
                    max_supported_version: 100,
                    ..Default::default()
                })
                .to_vec(),
            log_dirs: vec![uuid(0x20, id)],
            ..Default::default()
        };
        let answer = wire.call(4, &request);
        let code = ErrorCode(answer.error_code);
        if code == ErrorCode::NOT_CONTROLLER {
            return None;
        }
        assert_eq!(code, ErrorCode::NONE);
        let epoch = answer.broker_epoch;
        let broker = Self { id, epoch };
        broker.set_fenced(wire, false);
        Some(broker)
    }

    /// Asks to be fenced, or to be in service again.
    ///
    /// # Panics
    /// If that is not done.
    pub fn set_fenced(&self, wire: &mut Wire, want_fence: bool) {
        let request = BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            // It has all that there is.
            current_metadata_offset: i64::MAX,
            want_fence,
            ..Default::default()
        };
        let answer = wire.call(1, &request);
        assert_eq!(ErrorCode(answer.error_code), ErrorCode::NONE);
        assert_eq!(answer.is_fenced, want_fence);
    }

    /// Is gone for good.
    ///
    /// # Panics
    /// If the controller keeps it.
    pub fn unregister(self, wire: &mut Wire) {
        let request = UnregisterBrokerRequest {
            broker_id: self.id,
            ..Default::default()
        };
        let answer = wire.call(0, &request);
        assert_eq!(ErrorCode(answer.error_code), ErrorCode::NONE);
    }
}

fn uuid(kind: u8, id: i32) -> Uuid {
    let mut bytes = [kind; 16];
    bytes[12..].copy_from_slice(&id.to_be_bytes());
    Uuid::from_bytes(bytes)
}
