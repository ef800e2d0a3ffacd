//! The supported feature levels, as reported in ApiVersions and registrations.

use klamm_metadata::{Feature, MetadataVersion};
use klamm_protocol::VersionRange;

/// The levels of `kraft.version` that klamm supports.
pub(crate) const KRAFT_VERSIONS: VersionRange = VersionRange::new(0, 1);

/// The highest `metadata.version` of a node, given its `unstable.feature.versions.enable`.
pub(crate) fn latest_metadata_version(allows_unstable: bool) -> MetadataVersion {
    let last = MetadataVersion::all().next_back();
    last.filter(|_| allows_unstable)
        .unwrap_or(MetadataVersion::LATEST_PRODUCTION)
}

/// Lists every feature and the levels that this release supports. The list includes `share.version`
/// and `streams.version`, which Kafka enables by default. However, klamm's brokers do not serve
/// share groups or streams groups.
pub(crate) fn supported_features(
    allows_unstable: bool,
) -> impl Iterator<Item = (&'static str, VersionRange)> {
    let versions = VersionRange {
        min: MetadataVersion::MINIMUM.level(),
        max: latest_metadata_version(allows_unstable).level(),
    };
    let others = Feature::ALL.iter().map(|feature| {
        let max = feature.max_level();
        (feature.name, VersionRange { min: 0, max })
    });
    std::iter::once((MetadataVersion::FEATURE, versions)).chain(others)
}
