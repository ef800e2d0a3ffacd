//! AlterConfigs and IncrementalAlterConfigs, which the broker validates before it forwards them.

use std::collections::HashMap;

use klamm_controller::{View, validate_alter_configs, validate_incremental_alter_configs};
use klamm_metadata::{ConfigResourceKind, Operation};
use klamm_protocol::frame::{decode_response, encode_request};
use klamm_protocol::messages::{alter_configs, incremental_alter_configs};
use klamm_protocol::{ApiKey, ErrorCode, Request};

use super::call::Call;
use super::forward::{Forwarded, send};
use crate::rpc::{Access, Authorization, ErrorResponse, RequestError, Route, decode, respond};

/// A request that changes the configs of several resources, each with its own result.
pub(super) trait ConfigRequest: ErrorResponse {
    /// Validates each resource. Returns a request with the valid resources, if there are any, and a
    /// response with the errors of the invalid ones.
    fn split(&self, view: &View<'_>, access: &Access<'_>) -> (Option<Self>, Self::Response);

    /// Combines the broker's errors with the controller's response, in request order.
    fn merge(&self, errors: Self::Response, response: Self::Response) -> Self::Response;
}

/// Builds a route that forwards a request's valid resources to the controller and returns errors
/// for the invalid ones.
pub(super) const fn validated<R: ConfigRequest>() -> Route<Call> {
    Route::new::<R>(Authorization::ByController, |call: Call, frame| {
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            let (valid, errors) = {
                let image = call.broker.published().image;
                let view = View::new(&image, &call.broker.settings.configs);
                request.split(&view.ok_or(RequestError::Close)?, &call.access())
            };
            let Some(valid) = valid else {
                return respond::<R>(&header, &errors);
            };
            let api = R::api_version(call.version);
            let client_id = header.client_id.as_ref();
            let frame = encode_request(header.correlation_id, client_id, call.version, &valid)
                .map_err(|error| RequestError::Encode { api, error })?;
            // An envelope carries the request without its size prefix.
            let frame = frame.into_bytes().slice(size_of::<i32>()..);
            let response = match send(&call, &valid, frame).await? {
                Forwarded::Failed(response) => response,
                Forwarded::Response(bytes) => match decode_response::<R>(&bytes, call.version) {
                    Ok((_, response)) => response.value,
                    Err(error) => {
                        let text = format!("failed to decode the controller's response: {error}");
                        valid.error_response(
                            call.version,
                            ErrorCode::UNKNOWN_SERVER_ERROR,
                            Some(&text),
                        )
                    }
                },
            };
            let response = request.merge(errors, response);
            respond::<R>(&header, &response)
        })
    })
}

/// Implements `ConfigRequest` for AlterConfigs or IncrementalAlterConfigs, which have distinct
/// generated types with the same fields.
macro_rules! config_request {
    ($api:ident :: $request:ident, $validate:ident) => {
        impl ConfigRequest for $api::$request {
            fn split(
                &self,
                view: &View<'_>,
                access: &Access<'_>,
            ) -> (Option<Self>, Self::Response) {
                let mut valid = Self {
                    validate_only: self.validate_only,
                    ..Self::default()
                };
                let mut errors = Self::Response::default();
                for (resource, result) in self.resources.iter().zip($validate(view, self)) {
                    let authorized = authorize_logger(Self::KEY, resource.resource_type, access);
                    let Err((code, message)) = authorized.and(result) else {
                        valid.resources.push(resource.clone());
                        continue;
                    };
                    errors.responses.push($api::AlterConfigsResourceResponse {
                        error_code: code.0,
                        error_message: Some(truncated(&message).into()),
                        resource_type: resource.resource_type,
                        resource_name: resource.resource_name.clone(),
                        ..Default::default()
                    });
                }
                ((!valid.resources.is_empty()).then_some(valid), errors)
            }

            fn merge(
                &self,
                errors: Self::Response,
                mut response: Self::Response,
            ) -> Self::Response {
                let resources = self.resources.iter();
                let ids = resources.map(|it| (it.resource_type, &*it.resource_name));
                let positions: HashMap<_, usize> = ids.zip(0..).collect();
                response.responses.extend(errors.responses);
                response.responses.sort_by_cached_key(|it| {
                    positions
                        .get(&(it.resource_type, &*it.resource_name))
                        .copied()
                });
                response
            }
        }
    };
}

config_request!(alter_configs::AlterConfigsRequest, validate_alter_configs);
config_request!(
    incremental_alter_configs::IncrementalAlterConfigsRequest,
    validate_incremental_alter_configs
);

/// Authorizes a change of logger levels, the only config change that is never forwarded.
fn authorize_logger(api: ApiKey, kind: i8, access: &Access<'_>) -> Result<(), (ErrorCode, String)> {
    if api == ApiKey::INCREMENTAL_ALTER_CONFIGS
        && kind == ConfigResourceKind::BROKER_LOGGER.0
        && !access.allows_on_cluster(Operation::ClusterAction)
    {
        let text = "changing logger levels requires CLUSTER_ACTION on the cluster";
        return Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, text.into()));
    }
    Ok(())
}

/// Shortens an error message to fit a protocol string, since it may quote a long client value.
fn truncated(message: &str) -> &str {
    const MAX_CHARS: usize = 4096;
    let end = message.char_indices().nth(MAX_CHARS);
    end.map_or(message, |(end, _)| &message[..end])
}
