//! Feature definitions and finalized levels.

use std::collections::BTreeMap;

use klamm_protocol::data::metadata::FeatureLevelRecord;

use crate::{ApplyError, MetadataVersion, Record};

/// A Kafka 4.4.0 cluster feature other than `metadata.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The feature name, such as `group.version`.
    pub name: &'static str,
    /// The `metadata.version` at which each feature level becomes the default, indexed by level.
    defaults: &'static [i16],
}

impl Feature {
    /// The Raft protocol version. Its level is stored in control records.
    pub const KRAFT_VERSION: Self = Self {
        name: "kraft.version",
        defaults: &[7, 21],
    };
    /// The version of the transaction protocol (KIP-890).
    pub const TRANSACTION_VERSION: Self = Self {
        name: "transaction.version",
        defaults: &[7, 24, 24],
    };
    /// The version of the consumer group protocol (KIP-848).
    pub const GROUP_VERSION: Self = Self {
        name: "group.version",
        defaults: &[7, 22],
    };
    /// The feature that enables eligible leader replicas (KIP-966).
    pub const ELIGIBLE_LEADER_REPLICAS_VERSION: Self = Self {
        name: "eligible.leader.replicas.version",
        defaults: &[7, 26],
    };
    /// The version of share groups (KIP-932).
    pub const SHARE_VERSION: Self = Self {
        name: "share.version",
        defaults: &[7, 28, 31],
    };
    /// The version of streams groups (KIP-1071).
    pub const STREAMS_VERSION: Self = Self {
        name: "streams.version",
        defaults: &[7, 29],
    };

    /// All known features.
    pub const ALL: &'static [Self] = &[
        Self::KRAFT_VERSION,
        Self::TRANSACTION_VERSION,
        Self::GROUP_VERSION,
        Self::ELIGIBLE_LEADER_REPLICAS_VERSION,
        Self::SHARE_VERSION,
        Self::STREAMS_VERSION,
    ];

    /// The feature with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|feature| feature.name == name)
    }

    /// The highest level; the lowest is 0 for every feature.
    pub fn max_level(self) -> i16 {
        self.defaults.len() as i16 - 1
    }

    /// The minimum `metadata.version` that this feature level requires, if any.
    pub fn needs(self, level: i16) -> Option<MetadataVersion> {
        let is_elr = self == Self::ELIGIBLE_LEADER_REPLICAS_VERSION;
        let allowing = MetadataVersion::all().find(|version| version.allows_elr());
        allowing.filter(|_| is_elr && level > 0)
    }

    /// The level that a new cluster with this `metadata.version` gets.
    pub fn default_level(self, version: MetadataVersion) -> i16 {
        let allowed = self
            .defaults
            .iter()
            .take_while(|from| **from <= version.level());
        allowed.count() as i16 - 1
    }

    /// The minimum `metadata.version` that this feature level requires, if any.
    pub fn requires(self, level: i16) -> Option<MetadataVersion> {
        let is_elr = self == Self::ELIGIBLE_LEADER_REPLICAS_VERSION;
        (is_elr && level > 0).then_some(MetadataVersion::WITH_ELR)
    }
}

/// The finalized features of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    metadata_version: Option<MetadataVersion>,
    levels: BTreeMap<Box<str>, i16>,
}

impl Features {
    /// The finalized `metadata.version`; `None` until the record that sets it has been applied.
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.metadata_version
    }

    /// The finalized level of a feature, or 0 if it is not finalized.
    pub fn level(&self, feature: Feature) -> i16 {
        self.levels.get(feature.name).copied().unwrap_or(0)
    }

    /// Whether the eligible leader replicas feature (KIP-966) is enabled.
    pub fn elr_enabled(&self) -> bool {
        self.level(Feature::ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
    }

    /// Every finalized feature except `metadata.version`, sorted by name. Includes features unknown
    /// to this release.
    pub fn levels(&self) -> impl Iterator<Item = (&str, i16)> {
        self.levels.iter().map(|(name, level)| (&**name, *level))
    }

    /// Checks that this release supports the level that a record finalizes. A controller must not
    /// apply any other level. An image accepts them, so that tools can read a newer cluster's log.
    pub fn check_supported(record: &FeatureLevelRecord) -> Result<(), ApplyError> {
        let (name, level) = (&*record.name, record.feature_level);
        if name == MetadataVersion::FEATURE {
            return Self::default().set(record);
        }
        if !(0..=Feature::from_name(name).map_or(0, Feature::max_level)).contains(&level) {
            let name = name.to_owned();
            return Err(ApplyError::UnsupportedFeature { name, level });
        }
        Ok(())
    }

    pub(crate) fn set(&mut self, record: &FeatureLevelRecord) -> Result<(), ApplyError> {
        let level = record.feature_level;
        match &*record.name {
            MetadataVersion::FEATURE => {
                let version = MetadataVersion::from_level(level);
                self.metadata_version =
                    Some(version.ok_or(ApplyError::UnknownMetadataVersion(level))?);
            }
            // This level is stored in control records. Apache Kafka also ignores it here.
            name if name == Feature::KRAFT_VERSION.name => {}
            name if level == 0 => {
                self.levels.remove(name);
            }
            name => {
                self.levels.insert(name.into(), level);
            }
        }
        Ok(())
    }

    /// The records that recreate the finalized features. `metadata.version` comes first, because it
    /// determines how the other records are read.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let version = self
            .metadata_version
            .map(|version| (MetadataVersion::FEATURE, version.level()));
        version
            .into_iter()
            .chain(self.levels())
            .map(|(name, level)| {
                Record::FeatureLevel(FeatureLevelRecord {
                    name: name.into(),
                    feature_level: level,
                    ..Default::default()
                })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_default_to_the_highest_level_that_the_metadata_version_allows() {
        let elr = Feature::ELIGIBLE_LEADER_REPLICAS_VERSION;
        let version = |text: &str| text.parse::<MetadataVersion>().unwrap();
        assert_eq!(elr.default_level(version("4.0")), 0);
        assert_eq!(elr.default_level(version("4.1-IV0")), 1);
        assert_eq!(
            Feature::TRANSACTION_VERSION.default_level(version("4.0-IV2")),
            2
        );
        assert_eq!(Feature::SHARE_VERSION.default_level(version("4.3-IV0")), 1);
        for feature in Feature::ALL {
            assert_eq!(feature.default_level(MetadataVersion::MINIMUM), 0);
            for version in MetadataVersion::all() {
                let needed = feature.needs(feature.default_level(version));
                assert!(needed.is_none_or(|needed| needed <= version));
            }
            let latest = feature.default_level(MetadataVersion::LATEST_PRODUCTION);
            assert_eq!(latest, feature.max_level());
            assert_eq!(Feature::from_name(feature.name), Some(*feature));
        }
    }
}
