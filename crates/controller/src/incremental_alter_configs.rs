//! The IncrementalAlterConfigs handler.

use klamm_metadata::{ConfigResourceKind, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use crate::configs::{ConfigChanges, Op, Request, authorize, resource};
use crate::refusal::Refusal;
use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// A request to change individual configs (KIP-339).
#[derive(Clone, Copy)]
pub struct IncrementalAlterConfigs<'a> {
    /// The request.
    pub request: &'a IncrementalAlterConfigsRequest,
    /// Whether a broker validated and forwarded the request.
    pub forwarded: bool,
    /// Whether the client may alter the configs of the given resource.
    pub may_alter: &'a dyn Fn(ResourceType, &str) -> bool,
    /// Whether the client has the CLUSTER_ACTION permission, which is required to change logger
    /// levels.
    pub may_act: bool,
}

impl IncrementalAlterConfigs<'_> {
    /// Applies the config changes of each resource independently. Results are in request order.
    pub fn decide(&self, view: &View<'_>) -> Decision<IncrementalAlterConfigsResponse> {
        let request = Request {
            resources: &self.request.resources,
            forwarded: self.forwarded,
            validate_only: self.request.validate_only,
            knows_loggers: true,
        };
        let decision = request.decide(view, named, |changes, requested| {
            self.change(changes, requested)
        });
        decision.map(|decided| {
            let responses =
                decided
                    .into_iter()
                    .map(|(requested, refusal)| AlterConfigsResourceResponse {
                        error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.0),
                        error_message: refusal.map(|refusal| (&*refusal.text).into()),
                        resource_type: requested.resource_type,
                        resource_name: requested.resource_name.clone(),
                        ..Default::default()
                    });
            IncrementalAlterConfigsResponse {
                responses: responses.collect(),
                ..Default::default()
            }
        })
    }

    fn change(
        &self,
        changes: &mut ConfigChanges<'_>,
        requested: &AlterConfigsResource,
    ) -> Result<(), Refusal> {
        let resource = resource(requested.resource_type, &requested.resource_name)?;
        if resource.kind == ConfigResourceKind::BROKER_LOGGER {
            if !self.may_act {
                let text = "changing logger levels requires CLUSTER_ACTION on the cluster";
                return Err(Refusal::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, text));
            }
            let text = "dynamic logger levels are not supported";
            return Err(Refusal::new(ErrorCode::INVALID_REQUEST, text));
        }
        authorize(&resource, self.may_alter)?;
        let ops = requested.configs.iter().map(|config| {
            let value = config.value.as_deref();
            let op = Op::from_wire(&config.name, config.config_operation, value)?;
            Ok((&*config.name, op))
        });
        let ops = ops.collect::<Result<Vec<_>, Refusal>>()?;
        changes.change(&resource, &ops)
    }
}

fn named(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, &resource.resource_name)
}
