use klamm_protocol::ErrorCode;
use klamm_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use klamm_testkit::{Incarnation, closing_port};

use crate::Wire;

/// A scripted broker on a blocking connection. It claims to have all metadata without fetching any.
///
/// Its methods panic if the controller returns an error.
#[derive(Clone, Debug)]
pub struct Phantom(pub Incarnation);

impl Phantom {
    /// Registers and unfences a broker.
    pub fn start(wire: &mut Wire, cluster_id: &str, id: i32) -> Self {
        Self::try_start(wire, cluster_id, id).expect("the controller is active")
    }

    /// Registers and unfences a broker, unless the controller is not active.
    pub fn try_start(wire: &mut Wire, cluster_id: &str, id: i32) -> Option<Self> {
        let mut incarnation = Incarnation::new(cluster_id, id);
        incarnation.port = closing_port();
        let response = wire.call(4, &incarnation.registration());
        let code = ErrorCode(response.error_code);
        if code == ErrorCode::NOT_CONTROLLER {
            return None;
        }
        assert_eq!(code, ErrorCode::NONE);
        incarnation.epoch = response.broker_epoch;
        let broker = Self(incarnation);
        broker.set_fenced(wire, false);
        Some(broker)
    }

    /// Fences or unfences the broker with a heartbeat.
    pub fn set_fenced(&self, wire: &mut Wire, want_fence: bool) {
        let mut request = self.0.heartbeat(i64::MAX);
        request.want_fence = want_fence;
        let response = wire.call(1, &request);
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
        assert_eq!(response.is_fenced, want_fence);
    }

    /// Unregisters the broker.
    pub fn unregister(&self, wire: &mut Wire) {
        let request = UnregisterBrokerRequest {
            broker_id: self.0.id,
            ..Default::default()
        };
        let response = wire.call(0, &request);
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
    }
}
