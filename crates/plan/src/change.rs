//! What a restart has changed on a node, and whether the operator expected that.
//!
//! A [`NodeProfile`] is what a node reports about itself. Two profiles of one node differ by a list
//! of [`Change`]s, which [`Expectations`] accept or reject. `risks` compares the profiles of peers.
//!
//! The order within a list counts only where Kafka uses it, as in `log.dirs`.
//!
//! A time in hours or minutes appears under its key in milliseconds, such as `log.retention.ms`.
//! Replication throttles are ignored, and so are the keys that a release adds or removes with their
//! defaults. If Kafka hides a key's value, only its addition or removal is a change.

mod expect;
mod profile;
mod release;
mod risks;
mod validate;
mod value;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::expect::{Expectation, Expectations, Mismatch};
pub use self::profile::{NodeProfile, SettingSource};
pub use self::validate::ExpectationError;
use self::value::{is_same, shown};

/// One difference between two profiles of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a change object")]
#[non_exhaustive]
pub struct Change {
    /// What has changed.
    pub kind: ChangeKind,
    /// The configuration key, `release` or `directory`.
    pub key: String,
    /// The old value. It is empty if the setting was unset, and `(secret)` if Kafka withholds it.
    pub before: String,
    /// The new value, in the same form.
    pub after: String,
}

/// The kinds of [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ChangeKind {
    /// The Kafka release.
    Release,
    /// The id of the metadata log directory.
    Directory,
    /// The effective value of a setting.
    Setting,
    /// A value in the properties file that has no effect, because a dynamic value overrides it.
    Overridden,
    /// The default of a setting that is not configured.
    Default,
    /// A key in the file that only one of two releases knows. The other withholds its value.
    Unrecognized,
    /// A dynamic value, which can change at any time.
    Dynamic,
}

/// Why a [`Change`] is probably a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Hazard {
    /// The broker deletes records sooner. As a leader, it makes its followers delete them too.
    ShorterRetention,
    /// The node has started without its data.
    NewDirectory,
    /// The broker no longer has a rack.
    LostRack,
    /// The node no longer enforces ACLs.
    LostAuthorizer,
    /// See [`ChangeKind::Overridden`].
    Overridden,
}

impl NodeProfile {
    /// Lists the differences from an earlier profile of the same node, by kind and key.
    pub fn changes_since(&self, before: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if let (Some(old), Some(new)) = (before.release(), self.release()) {
            changes.extend(Change::between(ChangeKind::Release, "release", old, new));
        }
        if let (Some(old), Some(new)) = (&before.directory_id, &self.directory_id) {
            changes.extend(Change::between(
                ChangeKind::Directory,
                "directory",
                old,
                new,
            ));
        }
        let keys = BTreeSet::from_iter(before.keys().chain(self.keys()));
        // A reassignment sets and removes its throttles at any time.
        for key in keys.into_iter().filter(|it| !value::is_throttle(it)) {
            changes.extend(effective_change(key, before, self));
            if let Some(new) = self.overridden(key) {
                let old = before
                    .value_in(SettingSource::File, key)
                    .unwrap_or_default();
                changes.extend(Change::between(ChangeKind::Overridden, key, old, new));
            }
        }
        changes.sort();
        changes
    }
}

fn effective_change(key: &str, before: &NodeProfile, after: &NodeProfile) -> Option<Change> {
    const DEFAULT: Option<SettingSource> = Some(SettingSource::Default);
    const FILE: Option<SettingSource> = Some(SettingSource::File);
    let [old_file, new_file] = [before, after].map(|it| it.value_in(SettingSource::File, key));
    let kind = match (before.source(key), after.source(key)) {
        // Each release adds and removes dozens of keys.
        (None, DEFAULT) | (DEFAULT, None) => return None,
        (DEFAULT, DEFAULT) => ChangeKind::Default,
        (FILE, FILE)
            if before.release() != after.release()
                && before.is_secret(key) != after.is_secret(key) =>
        {
            ChangeKind::Unrecognized
        }
        _ if old_file == new_file => ChangeKind::Dynamic,
        _ => ChangeKind::Setting,
    };
    let [old, new] = [before, after].map(|it| it.value(key).unwrap_or_default());
    Change::between(kind, key, old, new)
}

impl Change {
    fn between(kind: ChangeKind, key: &str, before: &str, after: &str) -> Option<Self> {
        (!is_same(key, before, after)).then(|| Self {
            kind,
            key: key.to_owned(),
            before: before.to_owned(),
            after: after.to_owned(),
        })
    }

    /// Returns the reason to confirm this change, if there is one.
    pub fn hazard(&self) -> Option<Hazard> {
        let Self { before, after, .. } = self;
        // A negative retention is unlimited.
        let limit = |value: &str| value.parse().unwrap_or(u64::MAX);
        match (self.kind, self.key.as_str()) {
            (ChangeKind::Directory, _) => Some(Hazard::NewDirectory),
            (ChangeKind::Overridden, _) => Some(Hazard::Overridden),
            (_, "log.retention.ms" | "log.retention.bytes") if limit(after) < limit(before) => {
                Some(Hazard::ShorterRetention)
            }
            (_, "log.cleanup.policy") if after.split(',').any(|it| !before.contains(it)) => {
                Some(Hazard::ShorterRetention)
            }
            (_, "broker.rack") if after.is_empty() => Some(Hazard::LostRack),
            (_, "authorizer.class.name") if after.is_empty() => Some(Hazard::LostAuthorizer),
            _ => None,
        }
    }

    /// Whether this change adds compaction to the default cleanup policy.
    pub fn enables_compaction(&self) -> bool {
        self.key == "log.cleanup.policy"
            && self.after.contains("compact")
            && !self.before.contains("compact")
    }

    pub(crate) fn concerns_retention(&self) -> bool {
        matches!(
            &*self.key,
            "log.retention.ms" | "log.retention.bytes" | "log.cleanup.policy"
        )
    }

    /// Whether `other` is this change on another node, which may have had another old value.
    pub fn is_like(&self, other: &Self) -> bool {
        (self.kind, &self.key) == (other.kind, &other.key)
            && (self.kind == ChangeKind::Directory || is_same(&self.key, &self.after, &other.after))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let (before, after) = (shown(key, &self.before), shown(key, &self.after));
        let remark = match self.kind {
            ChangeKind::Overridden => " in the file, but a dynamic value overrides it",
            ChangeKind::Default => " (new default)",
            ChangeKind::Unrecognized => " (only one of the releases knows this key)",
            ChangeKind::Dynamic => " (dynamic value)",
            _ => "",
        };
        write!(f, "{key}: {before} -> {after}{remark}")
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ShorterRetention => "a shorter retention",
            Self::NewDirectory => "a new log directory",
            Self::LostRack => "no rack",
            Self::LostAuthorizer => "no authorizer",
            Self::Overridden => "a file value without effect",
        })
    }
}
