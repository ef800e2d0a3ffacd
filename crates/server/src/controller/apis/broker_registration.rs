use klamm_metadata::Operation;
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use klamm_protocol::{BrokerId, ErrorCode};

use super::serve::{Call, Decide};
use crate::controller::{Active, CommitError, Pending};
use crate::rpc::Api;

impl Api for BrokerRegistrationRequest {
    const NEEDS: Option<Operation> = Some(Operation::ClusterAction);

    fn refused(&self, _: i16, error: ErrorCode, _: Option<&str>) -> BrokerRegistrationResponse {
        BrokerRegistrationResponse {
            error_code: error.0,
            ..BrokerRegistrationResponse::default()
        }
    }
}

impl Decide for BrokerRegistrationRequest {
    fn decide(
        &self,
        call: &Call,
        active: &mut Active<'_>,
    ) -> Result<Pending<BrokerRegistrationResponse>, CommitError> {
        let id = BrokerId(self.broker_id);
        let (connection, principal) = (call.peer.id_if_open(), active.principal());
        let pending = active
            .runtime
            .register_broker(self, call.version, connection, principal)?;
        let (rejected, now) = (&mut active.rejected_registrations, active.now.elapsed);
        Ok(pending.map(|result| match result {
            Ok(epoch) => {
                tracing::info!(broker = id.0, epoch = epoch.0, "broker registered");
                rejected.ended(&id);
                BrokerRegistrationResponse {
                    broker_epoch: epoch.0,
                    ..BrokerRegistrationResponse::default()
                }
            }
            Err(error) => {
                let code = ErrorCode::from(&error);
                if let Some(untold) = rejected.came(id, (self.incarnation_id, code), now) {
                    tracing::warn!(broker = id.0, %error, untold, "registration refused");
                }
                self.refused(call.version, code, None)
            }
        }))
    }
}
