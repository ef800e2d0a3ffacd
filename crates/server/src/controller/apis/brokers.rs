//! Broker registration, heartbeats and producer ID blocks.

use klamm_controller::allocate_producer_ids;
use klamm_protocol::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use klamm_protocol::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use klamm_protocol::{BrokerId, ErrorCode};

use super::call::{ActiveHandler, Call, Outcome};
use super::queued::{Context, Decided, Handler};
use crate::controller::Active;
use crate::rpc::ErrorResponse;

impl ActiveHandler for BrokerRegistrationRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let id = BrokerId(self.broker_id);
        let (connection, principal) = (call.origin.peer.id_if_open(), active.principal());
        let pending = active
            .runtime
            .register_broker(self, call.version, connection, principal)?;
        let (rejected, now) = (&mut active.rejected_registrations, active.now.elapsed);
        Ok(pending.map(|result| match result {
            Ok(epoch) => {
                tracing::info!(broker = id.0, epoch = epoch.0, "broker registered");
                rejected.reset(&id);
                BrokerRegistrationResponse {
                    broker_epoch: epoch.0,
                    ..BrokerRegistrationResponse::default()
                }
            }
            Err(error) => {
                let code = ErrorCode::from(&error);
                if let Some(suppressed) = rejected.admit(id, (self.incarnation_id, code), now) {
                    let untold = (suppressed > 0).then_some(suppressed);
                    tracing::warn!(broker = id.0, %error, untold, "registration refused");
                }
                self.error_response(call.version, code, None)
            }
        }))
    }
}

impl ActiveHandler for BrokerHeartbeatRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let id = BrokerId(self.broker_id);
        let waited = active.now.elapsed.saturating_sub(call.arrived.0);
        active.metrics.record_heartbeat(waited);
        let was_fenced = broker_is_fenced(active, id);
        let pending =
            active
                .runtime
                .heartbeat(self, call.origin.peer.id_if_open(), active.principal())?;
        let is_fenced = broker_is_fenced(active, id);
        if was_fenced != is_fenced {
            tracing::info!(
                broker = id.0,
                is_fenced,
                "heartbeat changed the fencing state"
            );
        }
        Ok(pending)
    }
}

fn broker_is_fenced(active: &Active<'_>, id: BrokerId) -> Option<bool> {
    let broker = active.runtime.image().cluster().broker(id);
    broker.map(|broker| broker.fenced)
}

impl ActiveHandler for UnregisterBrokerRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let id = BrokerId(self.broker_id);
        let pending = active.runtime.unregister_broker(id, active.principal())?;
        Ok(pending.map(|result| match result {
            Ok(()) => UnregisterBrokerResponse::default(),
            Err(error) => {
                let text = format!("broker {id} is not registered");
                self.error_response(call.version, error, Some(&text))
            }
        }))
    }

    fn admin_change(&self, response: &UnregisterBrokerResponse) -> Option<String> {
        let is_unregistered = ErrorCode(response.error_code).is_ok();
        is_unregistered.then(|| format!("unregistered broker {}", self.broker_id))
    }
}

impl Handler for AllocateProducerIdsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(allocate_producer_ids(&context.view, self).into())
    }
}
