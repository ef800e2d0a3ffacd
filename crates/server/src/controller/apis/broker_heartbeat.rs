use klamm_metadata::Operation;
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::{BrokerId, ErrorCode};

use super::serve::{Call, Decide};
use crate::controller::{Active, CommitError, Pending};
use crate::rpc::Api;

impl Api for BrokerHeartbeatRequest {
    const NEEDS: Option<Operation> = Some(Operation::ClusterAction);

    fn refused(&self, _: i16, error: ErrorCode, _: Option<&str>) -> BrokerHeartbeatResponse {
        BrokerHeartbeatResponse {
            error_code: error.0,
            ..BrokerHeartbeatResponse::default()
        }
    }
}

impl Decide for BrokerHeartbeatRequest {
    fn decide(
        &self,
        call: &Call,
        active: &mut Active<'_>,
    ) -> Result<Pending<BrokerHeartbeatResponse>, CommitError> {
        let id = BrokerId(self.broker_id);
        let was_fenced = broker_is_fenced(active, id);
        let pending = active
            .runtime
            .heartbeat(self, call.peer.id_if_open(), active.principal())?;
        let is_fenced = broker_is_fenced(active, id);
        if was_fenced != is_fenced {
            tracing::info!(broker = id.0, is_fenced, "heartbeat");
        }
        Ok(pending)
    }
}

fn broker_is_fenced(active: &Active<'_>, id: BrokerId) -> Option<bool> {
    let broker = active.runtime.image().cluster().broker(id);
    broker.map(|broker| broker.fenced)
}
