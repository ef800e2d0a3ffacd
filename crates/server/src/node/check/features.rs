//! Checks the finalized feature levels, and the releases that the controllers run.

use klamm_metadata::{Controller, Features, MetadataVersion};
use klamm_protocol::data::metadata::FeatureLevelRecord;

use super::directory::Metadata;
use super::report::{CheckFinding, CheckKind, CheckReport};
use crate::settings::NodeSettings;

/// The highest `metadata.version` of Apache Kafka 3.9, the oldest supported source of a migration.
const OLDEST_SOURCE: i16 = 21;

pub(super) fn check(node: &NodeSettings, metadata: &Metadata, report: &mut CheckReport) {
    let Metadata { image, voters, .. } = metadata;
    let Some(version) = image.features().metadata_version() else {
        return;
    };
    for (name, feature_level) in image.features().levels() {
        let record = FeatureLevelRecord {
            name: name.into(),
            feature_level,
            ..FeatureLevelRecord::default()
        };
        if let Err(error) = Features::check_supported(&record) {
            // The replay has reported the level at which it stopped.
            let problem = CheckFinding::new(CheckKind::Feature, error);
            if !report.problems.contains(&problem) {
                report.problems.push(problem);
            }
        }
    }
    if !version.is_production() && !node.unstable_features {
        let detail = format!(
            "metadata.version {version} is unstable; klamm supports up to {}",
            MetadataVersion::LATEST_PRODUCTION
        );
        report.problem(CheckKind::Feature, detail);
    }
    let cluster = image.cluster();
    // A retired controller stays registered, and cannot be unregistered before Kafka 4.4.
    let is_voter = |controller: &&Controller| voters.voter(controller.id).is_some();
    let controllers = Vec::from_iter(cluster.controllers().filter(is_voter));
    if cluster.brokers().any(|broker| broker.migrating_from_zk)
        || controllers.iter().any(|it| it.zk_migration_ready)
    {
        let detail = "a node is registered for a migration from ZooKeeper, which klamm cannot \
                      continue; finalize that migration first";
        report.problem(CheckKind::Feature, detail);
    }
    check_releases(&controllers, report);
}

/// The log does not name releases. A registration's highest `metadata.version` identifies one.
fn check_releases(controllers: &[&Controller], report: &mut CheckReport) {
    let own = MetadataVersion::LATEST_PRODUCTION.level();
    if controllers.is_empty() {
        report.unverified(
            "that the controllers run Apache Kafka 3.9 or later",
            "no voter is registered, which requires metadata.version 3.7",
        );
    }
    for controller in controllers {
        let id = controller.id;
        let Some(range) = controller.features.get(MetadataVersion::FEATURE) else {
            continue;
        };
        if range.max < OLDEST_SOURCE {
            let detail = format!(
                "controller {id} is registered with a release before Apache Kafka 3.9; upgrade it \
                 first"
            );
            report.problem(CheckKind::Feature, detail);
        } else if range.max != own {
            let age = if range.max < own {
                "an earlier"
            } else {
                "a later"
            };
            let detail = format!(
                "controller {id} is registered with {age} release than Apache Kafka 4.4, whose \
                 validation of configs klamm follows; see \"Source versions\" in \
                 docs/nodes/quorum-migration.md"
            );
            report.change(CheckKind::Feature, detail);
        }
    }
}
