//! The validation that a broker applies to config changes before it forwards them to the
//! controller.
//!
//! Controllers do not validate broker configs, because their validity depends on the broker's
//! static configuration file.
//!
//! A resource is refused if it has a null or invalid value, a key that is not dynamic, a per-broker
//! key as a cluster default, a duplicate, or another broker's id. The request's other resources are
//! still forwarded.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::config_keys::{NodeConfig, Scope};
use klamm_metadata::{ConfigResource, ConfigResourceKind as Kind};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_configs::AlterConfigsRequest;
use klamm_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::{Op, invalid, stored, supported};
use crate::View;
use crate::refusal::Refusal;

/// Validates an AlterConfigs request on a broker. Returns a result for each resource, in request
/// order; only valid resources may be forwarded.
pub fn validate_alter_configs(
    view: &View<'_>,
    request: &AlterConfigsRequest,
) -> Vec<Result<(), (ErrorCode, String)>> {
    let changes = request.resources.iter().map(|resource| {
        let configs = resource.configs.iter();
        let entries = configs.map(|config| (&*config.name, Op::SET, config.value.as_deref()));
        ResourceChange {
            resource: ConfigResource::new(Kind(resource.resource_type), &resource.resource_name),
            entries: entries.collect(),
            is_incremental: false,
        }
    });
    validate_all(*view, &changes.collect::<Vec<_>>())
}

/// Like [`validate_alter_configs`], for IncrementalAlterConfigs.
pub fn validate_incremental_alter_configs(
    view: &View<'_>,
    request: &IncrementalAlterConfigsRequest,
) -> Vec<Result<(), (ErrorCode, String)>> {
    let changes = request.resources.iter().map(|resource| {
        let configs = resource.configs.iter();
        let entries = configs.map(|config| {
            (
                &*config.name,
                config.config_operation,
                config.value.as_deref(),
            )
        });
        ResourceChange {
            resource: ConfigResource::new(Kind(resource.resource_type), &resource.resource_name),
            entries: entries.collect(),
            is_incremental: true,
        }
    });
    validate_all(*view, &changes.collect::<Vec<_>>())
}

fn validate_all(
    view: View<'_>,
    changes: &[ResourceChange<'_>],
) -> Vec<Result<(), (ErrorCode, String)>> {
    let mut counts: BTreeMap<&ConfigResource, usize> = BTreeMap::new();
    for change in changes {
        *counts.entry(&change.resource).or_default() += 1;
    }
    let results = changes.iter().map(|change| match counts[&change.resource] {
        1 => change.validate(view),
        _ => Err(invalid("Each resource must appear at most once.")),
    });
    results
        .map(|result| result.map_err(|refusal| (refusal.code, refusal.text)))
        .collect()
}

struct ResourceChange<'a> {
    resource: ConfigResource,
    /// The requested config changes, each as `(key, operation code, value)`.
    entries: Vec<(&'a str, i8, Option<&'a str>)>,
    /// Whether keys that `entries` omits keep their values.
    is_incremental: bool,
}

impl ResourceChange<'_> {
    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let mut keys = BTreeSet::new();
        for &(key, code, value) in &self.entries {
            if !keys.insert(key) {
                return Err(invalid(format!(
                    "Config key {key} must appear at most once."
                )));
            }
            if value.is_none() && code != Op::DELETE {
                return Err(invalid(format!("Null value not supported for : {key}")));
            }
        }
        match self.resource.kind {
            Kind::BROKER => self.validate_broker(view),
            Kind::TOPIC | Kind::GROUP | Kind::CLIENT_METRICS => Ok(()),
            Kind::BROKER_LOGGER if self.is_incremental => {
                Err(invalid("dynamic logger levels are not supported"))
            }
            Kind(code) => Err(invalid(format!("Unknown resource type {code}"))),
        }
    }

    fn validate_broker(&self, view: View<'_>) -> Result<(), Refusal> {
        let (resource, id) = (&self.resource, view.config().node_id);
        let scope = match &*resource.name {
            "" => Scope::Cluster,
            name if name == id.to_string() => Scope::Node,
            name => {
                let text = format!("Unexpected broker id, expected {id}, but received {name}");
                return Err(invalid(text));
            }
        };
        let mut changes = BTreeMap::new();
        if !self.is_incremental {
            changes.extend(supported(view, resource).map(|(key, _)| (key, None)));
        }
        for &(key, code, value) in &self.entries {
            let op = Op::from_wire(key, code, value)?;
            changes.insert(key, op.apply(resource, key, stored(view, resource, key))?);
        }
        let changes = changes.iter().map(|(key, value)| (*key, value.as_deref()));
        NodeConfig::new(view.image().configs(), id, &view.config().properties)
            .validate_changes(scope, changes)
            .map_err(|error| invalid(error.to_string()))
    }
}
