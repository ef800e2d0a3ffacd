//! Resource parsing and authorization shared by the config APIs.

use std::collections::BTreeMap;

use klamm_metadata::{ConfigResource, ConfigResourceKind, ResourceType};
use klamm_protocol::ErrorCode;

use super::{ConfigChanges, Origin};
use crate::refusal::Refusal;
use crate::{Decision, View};

/// The parts common to AlterConfigs and IncrementalAlterConfigs requests.
pub(crate) struct Request<'a, T> {
    pub(crate) resources: &'a [T],
    pub(crate) forwarded: bool,
    pub(crate) validate_only: bool,
    /// Whether the API supports BROKER_LOGGER resources. Only IncrementalAlterConfigs does.
    ///
    /// If true, a request may list the same logger resource several times. Each entry then gets its
    /// own result instead of a "Duplicate resource" error.
    pub(crate) knows_loggers: bool,
}

impl<'a, T> Request<'a, T> {
    /// Applies `change` to each resource, and returns the per-resource errors for the response.
    pub(crate) fn decide<'v>(
        &self,
        view: &View<'v>,
        named: impl Fn(&'a T) -> (i8, &'a str),
        mut change: impl FnMut(&mut ConfigChanges<'v>, &'a T) -> Result<(), Refusal>,
    ) -> Decision<Vec<(&'a T, Option<Refusal>)>> {
        let origin = match self.forwarded {
            true => Origin::Forwarded,
            false => Origin::Direct,
        };
        let mut changes = ConfigChanges::new(*view, origin);
        let is_single = |kind| match ConfigResourceKind(kind) {
            ConfigResourceKind::TOPIC
            | ConfigResourceKind::BROKER
            | ConfigResourceKind::CLIENT_METRICS
            | ConfigResourceKind::GROUP => true,
            ConfigResourceKind::BROKER_LOGGER => !self.knows_loggers,
            _ => false,
        };
        let decided = each(self.resources, named, is_single, |requested| {
            change(&mut changes, requested)
        });
        let mut decision = Decision::answer(decided);
        if !self.validate_only {
            decision.records = changes.into_records();
        }
        decision.atomic = true;
        decision
    }
}

/// Calls `decide` for each config resource in request order, and returns each resource with its
/// error, if any.
///
/// A resource that is listed more than once gets a single "Duplicate resource" error instead. This
/// check applies only to resource types for which `is_single` returns true.
fn each<'a, T>(
    resources: &'a [T],
    named: impl Fn(&'a T) -> (i8, &'a str),
    is_single: impl Fn(i8) -> bool,
    mut decide: impl FnMut(&'a T) -> Result<(), Refusal>,
) -> Vec<(&'a T, Option<Refusal>)> {
    let mut mentions: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    for resource in resources {
        *mentions.entry(named(resource)).or_default() += 1;
    }
    let mut decided = Vec::with_capacity(mentions.len());
    for resource in resources {
        let name = named(resource);
        let refusal = match mentions.remove(&name) {
            _ if !is_single(name.0) => decide(resource).err(),
            Some(1) => decide(resource).err(),
            Some(_) => Some(invalid("Duplicate resource.")),
            None => continue,
        };
        decided.push((resource, refusal));
    }
    decided
}

/// Parses a resource type and name.
pub(crate) fn resource(kind: i8, name: &str) -> Result<ConfigResource, Refusal> {
    match ConfigResourceKind(kind) {
        kind @ (ConfigResourceKind::TOPIC
        | ConfigResourceKind::BROKER
        | ConfigResourceKind::BROKER_LOGGER
        | ConfigResourceKind::CLIENT_METRICS
        | ConfigResourceKind::GROUP) => Ok(ConfigResource::new(kind, name)),
        ConfigResourceKind(unknown) => {
            let text = format!("Unknown resource type {unknown}.");
            Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, text))
        }
    }
}

/// Checks that the client is authorized to alter the configs of a resource.
pub(crate) fn authorize(
    resource: &ConfigResource,
    may_alter: &dyn Fn(ResourceType, &str) -> bool,
) -> Result<(), Refusal> {
    let (kind, name, code) = guard(resource.kind, &resource.name)?;
    match may_alter(kind, name) {
        true => Ok(()),
        false => Err(Refusal::unauthorized(code)),
    }
}

/// Maps a config resource to the ACL resource type and name that protect it, and the error code for
/// denied access.
pub(crate) fn guard(
    kind: ConfigResourceKind,
    name: &str,
) -> Result<(ResourceType, &str, ErrorCode), Refusal> {
    match kind {
        ConfigResourceKind::BROKER | ConfigResourceKind::CLIENT_METRICS => Ok((
            ResourceType::Cluster,
            klamm_metadata::CLUSTER_NAME,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        )),
        ConfigResourceKind::TOPIC => Ok((
            ResourceType::Topic,
            name,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        )),
        ConfigResourceKind::GROUP => Ok((
            ResourceType::Group,
            name,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
        )),
        kind => {
            let text = format!("Unexpected resource type {}.", kind_name(kind));
            Err(invalid(text))
        }
    }
}

/// Kafka's name of a kind of resource.
pub(crate) fn kind_name(kind: ConfigResourceKind) -> &'static str {
    match kind {
        ConfigResourceKind::TOPIC => "TOPIC",
        ConfigResourceKind::BROKER => "BROKER",
        ConfigResourceKind::BROKER_LOGGER => "BROKER_LOGGER",
        ConfigResourceKind::CLIENT_METRICS => "CLIENT_METRICS",
        ConfigResourceKind::GROUP => "GROUP",
        _ => "UNKNOWN",
    }
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}
