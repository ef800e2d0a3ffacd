//! AlterConfigs and IncrementalAlterConfigs, which the broker validates before it forwards them.

use std::collections::{BTreeMap, HashMap};

use klamm_controller::{View, validate_alter_configs, validate_incremental_alter_configs};
use klamm_metadata::{ConfigResource, ConfigResourceKind, Operation};
use klamm_protocol::frame::{decode_response, encode_request};
use klamm_protocol::messages::{alter_configs, incremental_alter_configs};
use klamm_protocol::{ApiKey, ErrorCode, Request};

use super::call::Call;
use super::forward::{Forwarded, send};
use crate::os::joined;
use crate::rpc::{Access, Authorization, ErrorResponse, RequestError, Route, decode, respond};

/// A request that changes the configs of several resources, each with its own result.
pub(super) trait ConfigRequest: ErrorResponse {
    /// Validates each resource. Returns a request with the valid resources, if there are any, and a
    /// response with the errors of the invalid ones.
    fn split(&self, view: &View<'_>, call: &Call) -> (Option<Self>, Self::Response);

    /// Combines the broker's errors with the controller's response, in request order.
    fn merge(&self, errors: Self::Response, response: Self::Response) -> Self::Response;
}

/// Builds a route that forwards a request's valid resources to the controller and returns errors
/// for the invalid ones.
pub(super) const fn validated<R: ConfigRequest>() -> Route<Call> {
    Route::new::<R>(Authorization::ByController, |call: Call, frame| {
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            // The validation may read key stores.
            let context = call.clone();
            let split = tokio::task::spawn_blocking(move || {
                let split = context.with_view(|view| request.split(view, &context));
                (request, split)
            });
            let (request, split) = joined(split).await;
            let (valid, errors) = split?;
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
/// generated types with the same fields. `$is_set` says whether a config of the request is set,
/// rather than deleted.
macro_rules! config_request {
    ($api:ident :: $request:ident, $validate:ident, $is_set:expr) => {
        impl ConfigRequest for $api::$request {
            fn split(&self, view: &View<'_>, call: &Call) -> (Option<Self>, Self::Response) {
                let access = &call.access();
                let mut valid = Self {
                    validate_only: self.validate_only,
                    ..Self::default()
                };
                let mut errors = Self::Response::default();
                for (resource, result) in self.resources.iter().zip($validate(view, self)) {
                    let authorized = authorize_logger(Self::KEY, resource.resource_type, access);
                    let result = authorized.and(result).and_then(|()| {
                        let kind = ConfigResourceKind(resource.resource_type);
                        let changes = resource.configs.iter();
                        let changes = changes
                            .map(|it| (&*it.name, it.value.as_deref().filter(|_| $is_set(it))));
                        let resource = ConfigResource::new(kind, &resource.resource_name);
                        validate_stores(Self::KEY, view, call, &resource, changes)
                    });
                    let Err((code, message)) = result else {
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

config_request!(
    alter_configs::AlterConfigsRequest,
    validate_alter_configs,
    |_| true
);
config_request!(
    incremental_alter_configs::IncrementalAlterConfigsRequest,
    validate_incremental_alter_configs,
    |it: &incremental_alter_configs::AlterableConfig| it.config_operation != DELETE
);

/// The code of the operation that deletes a config.
const DELETE: i8 = 1;

/// Rejects a change of this broker's configs after which one of its TLS stores would not load.
fn validate_stores<'a>(
    api: ApiKey,
    view: &View<'a>,
    call: &Call,
    resource: &ConfigResource,
    requested: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), (ErrorCode, String)> {
    // The controller rejects an unauthorized client, which must not learn about files either.
    if *resource != ConfigResource::node(call.broker.id)
        || !call.access().allows_on_cluster(Operation::AlterConfigs)
    {
        return Ok(());
    }
    let stored = || view.image().configs().values(resource);
    let mut changes = BTreeMap::new();
    if api == ApiKey::ALTER_CONFIGS {
        changes.extend(stored().map(|(key, _)| (key, None)));
    }
    for (key, value) in requested {
        changes.insert(key, value);
    }
    let validated = call.broker.stores.validate(stored(), &changes);
    validated.map_err(|reason| (ErrorCode::INVALID_REQUEST, reason))
}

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
