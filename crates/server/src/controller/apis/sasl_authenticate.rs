use klamm_protocol::ErrorCode;
use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};

use super::serve::{Ask, Call};
use crate::controller::Controller;
use crate::rpc::{Api, without_sasl};

impl Api for SaslAuthenticateRequest {
    fn refused(&self, _: i16, error: ErrorCode, text: Option<&str>) -> SaslAuthenticateResponse {
        SaslAuthenticateResponse {
            error_code: error.0,
            error_message: text.map(Into::into),
            ..SaslAuthenticateResponse::default()
        }
    }
}

impl Ask for SaslAuthenticateRequest {
    const IS_HANDSHAKE: bool = true;

    fn answer(&self, call: &Call, _: &mut Controller) -> SaslAuthenticateResponse {
        without_sasl(self, call.version)
    }
}
