use klamm_protocol::ErrorCode;
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::serve::{Ask, Call};
use crate::controller::Controller;
use crate::rpc::{Api, without_sasl};

impl Api for SaslHandshakeRequest {
    fn refused(&self, _: i16, error: ErrorCode, _: Option<&str>) -> SaslHandshakeResponse {
        SaslHandshakeResponse {
            error_code: error.0,
            ..SaslHandshakeResponse::default()
        }
    }
}

impl Ask for SaslHandshakeRequest {
    const IS_HANDSHAKE: bool = true;

    fn answer(&self, call: &Call, _: &mut Controller) -> SaslHandshakeResponse {
        without_sasl(self, call.version)
    }
}
