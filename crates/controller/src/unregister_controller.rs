//! The UnregisterController handler.

use klamm_protocol::data::metadata::UnregisterControllerRecord;
use klamm_protocol::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// Unregisters a controller, so that it no longer constrains feature upgrades (KIP-1312). A
/// controller that is still running registers again.
pub fn unregister_controller(
    view: &View<'_>,
    request: &UnregisterControllerRequest,
) -> Decision<UnregisterControllerResponse> {
    let refuse = |code: ErrorCode, text: &str| {
        Decision::answer(UnregisterControllerResponse {
            error_code: code.0,
            error_message: Some(text.into()),
            ..Default::default()
        })
    };
    let id = BrokerId(request.controller_id);
    if id == view.config().node_id {
        return refuse(
            ErrorCode::INVALID_REQUEST,
            "the active controller cannot be unregistered",
        );
    }
    if !view.metadata_version().allows_controller_unregistration() {
        let text = "The current MetadataVersion is too old to support controller unregistration.";
        return refuse(ErrorCode::UNSUPPORTED_VERSION, text);
    }
    if view.image().cluster().controller(id).is_none() {
        let text = format!("Controller ID {id} is not currently registered.");
        return refuse(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, &text);
    }
    let mut decision = Decision::answer(UnregisterControllerResponse::default());
    let record = UnregisterControllerRecord {
        controller_id: id.0,
        ..Default::default()
    };
    decision.records.push(record.into());
    decision
}
