//! Derives a node's Kafka release, which no API reports, from the versions that it supports.

use super::{NodeProfile, SettingSource};

/// Each release with its highest `metadata.version`.
const RELEASES: [(&str, i16); 12] = [
    ("3.3", 7),
    ("3.4", 8),
    ("3.5", 11),
    ("3.6", 14),
    ("3.7", 19),
    ("3.8", 20),
    ("3.9", 21),
    ("4.0", 25),
    ("4.1", 27),
    ("4.2", 29),
    ("4.3", 30),
    ("4.4", 33),
];

/// Stands for any release that [`RELEASES`] lacks.
const LATER: &str = "later than 4.4";

impl NodeProfile {
    /// Returns the Kafka release without its patch version, such as `3.9` or `later than 4.4`.
    pub fn release(&self) -> Option<&str> {
        // This default exists until 3.9, and also in ZooKeeper mode, which has no features.
        let protocol = self.value_in(SettingSource::Default, "inter.broker.protocol.version");
        if let Some((release, _)) = protocol.and_then(|version| version.split_once("-IV")) {
            return Some(release);
        }

        self.max_metadata_version.map(of_level)
    }

    /// Whether the node runs `release`, if that can be determined.
    pub(super) fn runs(&self, release: &str) -> Option<bool> {
        let is_later = RELEASES
            .iter()
            .all(|(known, _)| parse(known) < parse(release));

        match self.release()? {
            LATER if is_later => None,
            actual => Some(actual == release),
        }
    }
}

/// Returns the release that introduced a level of `metadata.version`.
pub(super) fn of_level(level: i16) -> &'static str {
    RELEASES
        .iter()
        .find(|&&(_, highest)| level <= highest)
        .map_or(LATER, |&(release, _)| release)
}

/// Parses `MAJOR.MINOR`.
pub(super) fn parse(release: &str) -> Option<(u8, u8)> {
    let (major, minor) = release.split_once('.')?;
    major.parse().ok().zip(minor.parse().ok())
}
