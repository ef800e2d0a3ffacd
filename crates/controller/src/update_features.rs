//! The UpdateFeatures handler.

use std::collections::BTreeMap;

use klamm_metadata::{ConfigResource, ConfigResourceKind, Feature, MetadataVersion, Record};
use klamm_protocol::data::metadata::{ConfigRecord, FeatureLevelRecord};
use klamm_protocol::messages::update_features::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use klamm_protocol::{BrokerId, ErrorCode, VersionRange};

use crate::refusal::Refusal;
use crate::{Decision, ElectionConfig, View};

#[cfg(test)]
mod tests;

/// The last version whose response has per-feature results.
const LAST_WITH_RESULTS: i16 = 1;

const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

/// A request to change finalized feature levels (KIP-584, KIP-778).
#[derive(Clone, Copy, Debug)]
pub struct UpdateFeatures<'a> {
    /// The request.
    pub request: &'a UpdateFeaturesRequest,
    /// The request's API version.
    pub version: i16,
    /// The current `kraft.version`. The Raft layer owns it, so this handler writes no record for
    /// it.
    pub kraft_version: i16,
}

impl UpdateFeatures<'_> {
    /// Applies the feature updates atomically.
    pub fn decide(&self, view: &View<'_>) -> Decision<UpdateFeaturesResponse> {
        let mut decision = Decision::answer(UpdateFeaturesResponse {
            // The schema default is an empty string, not null.
            error_message: None,
            ..Default::default()
        });
        decision.atomic = true;
        match self.records(view) {
            Ok(records) => {
                if self.version <= LAST_WITH_RESULTS {
                    decision.response.results = self.results();
                }
                if !self.request.validate_only {
                    decision.records = records;
                }
            }
            Err(refusal) => {
                let text = format!(
                    "The update failed for all features since the following feature had an error: \
                     {}",
                    refusal.text
                );
                decision.response.error_code = refusal.code.0;
                decision.response.error_message = Some((&*text).into());
            }
        }
        decision
    }

    /// The level to which the Raft layer must upgrade `kraft.version` if the request succeeds.
    /// `None` if the request does not raise that level.
    pub fn kraft_upgrade(&self) -> Option<i16> {
        let mut updates = self.request.feature_updates.iter().rev();
        let last = updates.find(|update| *update.feature == *Feature::KRAFT_VERSION.name)?;
        let level = last.max_version_level;
        (level > self.kraft_version).then_some(level)
    }

    fn results(&self) -> Vec<UpdatableFeatureResult> {
        let updates = self.request.feature_updates.iter();
        let results = updates.map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            // Kafka sends this message on success.
            error_message: Some("NONE".into()),
            ..Default::default()
        });
        results.collect()
    }

    fn records(&self, view: &View<'_>) -> Result<Vec<Record>, Refusal> {
        let updates = &self.request.feature_updates;
        // If a feature is repeated, the last update wins.
        let named = updates.iter().map(|update| (&*update.feature, update));
        let last: BTreeMap<&str, &FeatureUpdateKey> = named.collect();
        let level = |name: &str| last.get(name).map(|update| update.max_version_level);
        let proposed = level(MetadataVersion::FEATURE);
        let proposed = proposed.unwrap_or(view.metadata_version().level());
        let mut open = last.clone();
        let mut records = Vec::new();
        for update in updates {
            if let Some(last) = open.remove(&*update.feature) {
                records.extend(self.update(view, last, proposed)?);
            }
        }
        let elr = Feature::ELIGIBLE_LEADER_REPLICAS_VERSION.name;
        if level(elr).is_some_and(|level| level > 0) {
            records.splice(..0, elr_safety(view));
        }
        Ok(records)
    }

    /// Validates one feature update and returns its metadata record. Returns `None` for
    /// `kraft.version`, which the Raft layer stores. `metadata_version` is the `metadata.version`
    /// level that the cluster will have after the request.
    fn update(
        &self,
        view: &View<'_>,
        update: &FeatureUpdateKey,
        metadata_version: i16,
    ) -> Result<Option<Record>, Refusal> {
        let name = &*update.feature;
        let level = update.max_version_level;
        let refuse = |reason: String| {
            let text = format!("Invalid update version {level} for feature {name}. {reason}");
            Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, text))
        };
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
            return refuse("The controller does not support the given upgrade type.".into());
        }
        if level < 0 {
            return refuse("A feature version cannot be less than 0.".into());
        }
        if let Some(reason) = not_supported(view, name, level) {
            return refuse(reason);
        }
        let feature = Feature::from_name(name);
        let current = match feature {
            Some(Feature::KRAFT_VERSION) => self.kraft_version,
            Some(feature) => view.image().features().level(feature),
            None if name == MetadataVersion::FEATURE => view.metadata_version().level(),
            None => 0,
        };
        if level < current && feature == Some(Feature::KRAFT_VERSION) {
            return refuse("Can't downgrade the version of this feature.".into());
        }
        if level < current && update.upgrade_type == UPGRADE {
            return refuse(
                "Can't downgrade the version of this feature without setting the upgrade type to \
                 either safe or unsafe downgrade."
                    .into(),
            );
        }
        if level > current && update.upgrade_type != UPGRADE {
            return refuse("Can't downgrade to a newer version.".into());
        }
        match feature {
            Some(Feature::KRAFT_VERSION) => return Ok(None),
            Some(feature) => {
                if let Some(missing) = missing_version(feature, level, metadata_version) {
                    return refuse(format!(
                        "{name} could not be set to {level} because it depends on {missing}"
                    ));
                }
            }
            None if name == MetadataVersion::FEATURE => {
                let is_unsafe = update.upgrade_type == UNSAFE_DOWNGRADE;
                check_metadata_version(view, level, is_unsafe)?;
            }
            None => return refuse(format!("Feature {name} not found.")),
        }
        let record = FeatureLevelRecord {
            name: name.into(),
            feature_level: level,
            ..Default::default()
        };
        Ok(Some(record.into()))
    }
}

/// If `metadata_version` is too low for this feature level, returns the required `metadata.version`
/// as text for an error message.
fn missing_version(feature: Feature, level: i16, metadata_version: i16) -> Option<String> {
    let name = MetadataVersion::FEATURE;
    let least = MetadataVersion::MINIMUM;
    if level >= 1 && metadata_version < least.level() {
        return Some(format!("{name}={} ({least})", least.level()));
    }
    let needed = feature.needs(level)?.level();
    (metadata_version < needed).then(|| format!("{name} level {needed}"))
}

/// Rejects a downgrade that could lose metadata, even if the client requested an unsafe one.
fn check_metadata_version(view: &View<'_>, level: i16, is_unsafe: bool) -> Result<(), Refusal> {
    let current = view.metadata_version();
    let Some(new) = MetadataVersion::from_level(level) else {
        let text = format!("Invalid metadata.version {level}. Unknown metadata.version.");
        return Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, text));
    };
    if new >= current || !current.metadata_changed_since(new) {
        return Ok(());
    }
    let reason = match is_unsafe {
        true => "Unsafe metadata downgrade is not supported in this version.",
        false => {
            "Refusing to perform the requested downgrade because it might delete metadata \
             information."
        }
    };
    let text = format!(
        "Unsupported metadata.version downgrade from {} to {level}. {reason}",
        current.level()
    );
    Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, text))
}

/// Describes the first controller or broker that does not support the level, if any.
fn not_supported(view: &View<'_>, name: &str, level: i16) -> Option<String> {
    let own = view.config().node_id;
    let cluster = view.image().cluster();
    let local = local_range(view, name);
    if let Some(reason) = out_of_range(level, &format!("Local controller {own}"), local) {
        return Some(reason);
    }
    for broker in cluster.brokers() {
        let range = broker.features.get(name).copied();
        let reason = out_of_range(level, &format!("Broker {}", broker.id), range);
        if reason.is_some() {
            return reason;
        }
    }
    if !view.metadata_version().allows_controller_registration() {
        // Controllers do not register at this version, so their support is unknown.
        return None;
    }
    for controller in cluster.controllers().filter(|other| other.id != own) {
        let range = controller.features.get(name).copied();
        let reason = out_of_range(level, &format!("Controller {}", controller.id), range);
        if reason.is_some() {
            return reason;
        }
    }
    let mut voters = view.config().voters.iter();
    let unknown = voters.find(|id| **id != own && cluster.controller(**id).is_none());
    unknown
        .map(|id| format!("controller {id} has not registered, and may not support this feature"))
}

/// The levels of a feature that this controller supports.
fn local_range(view: &View<'_>, name: &str) -> Option<VersionRange> {
    let unstable = view
        .config()
        .properties
        .get("unstable.feature.versions.enable");
    let latest = match unstable.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        true => MetadataVersion::all().next_back()?,
        false => MetadataVersion::LATEST_PRODUCTION,
    };
    let (min, max) = match Feature::from_name(name) {
        Some(feature) => (0, feature.max_level()),
        None if name == MetadataVersion::FEATURE => {
            (MetadataVersion::MINIMUM.level(), latest.level())
        }
        None => return None,
    };
    Some(VersionRange { min, max })
}

/// The error message if the node `who` does not support `level`. A node that reports no `range` for
/// the feature supports only level 0.
fn out_of_range(level: i16, who: &str, range: Option<VersionRange>) -> Option<String> {
    let VersionRange { min, max } = range.unwrap_or(VersionRange { min: 0, max: 0 });
    if (min..=max).contains(&level) {
        return None;
    }
    Some(match max {
        0 => format!("{who} does not support this feature."),
        _ if min == max => format!("{who} only supports versions {min}"),
        _ => format!("{who} only supports versions {min}-{max}"),
    })
}

/// The config records needed to enable ELR. They set a cluster default for `min.insync.replicas`
/// and remove per-node overrides, so that all controllers use the same value.
fn elr_safety(view: &View<'_>) -> Vec<Record> {
    let key = ElectionConfig::MinInsyncReplicas.key();
    let configs = view.image().configs();
    let record = |name: &str, value: Option<String>| {
        Record::from(ConfigRecord {
            resource_type: ConfigResourceKind::BROKER.0,
            resource_name: name.into(),
            name: key.into(),
            value: value.map(|value| (&*value).into()),
            ..Default::default()
        })
    };
    let mut records = Vec::new();
    if configs.value(&ConfigResource::all_nodes(), key).is_none() {
        let value = view.config().min_insync_replicas.to_string();
        records.push(record("", Some(value)));
    }
    let of_nodes = configs.resources().filter(|resource| {
        let is_node = resource.kind == ConfigResourceKind::BROKER && !resource.name.is_empty();
        is_node && configs.value(resource, key).is_some()
    });
    let mut of_nodes: Vec<_> = of_nodes.collect();
    of_nodes.sort_by_key(|resource| resource.name.parse().ok().map(BrokerId));
    records.extend(of_nodes.iter().map(|resource| record(&resource.name, None)));
    records
}
