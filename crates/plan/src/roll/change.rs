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
mod peers;
mod profile;
mod release;
mod risks;
mod security;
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
    /// The listeners whose [security](Hazard::ListenerSecurity) this changes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub listeners: BTreeSet<String>,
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
    /// An existing listener has another protocol or `ssl.client.auth`, or has lost a SASL mechanism.
    /// That can lock its applications out, or admit clients without a login.
    ListenerSecurity,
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
            let change = Change::between(ChangeKind::Directory, "directory", old, new);
            changes.extend(change);
        }

        let keys: BTreeSet<_> = before.keys().chain(self.keys()).collect();
        for key in keys {
            // A reassignment sets and removes its throttles at any time.
            if value::is_throttle(key) {
                continue;
            }

            changes.extend(effective_change(key, before, self));
            changes.extend(overridden_change(key, before, self));
        }

        for (key, listener) in security::changed_security(before, self) {
            let is_cause =
                |change: &&mut Change| change.key == key && change.kind != ChangeKind::Overridden;
            if let Some(change) = changes.iter_mut().find(is_cause) {
                change.listeners.insert(listener);
            }
        }

        changes.sort();
        changes
    }
}

/// Returns the change of the value that is in effect for `key`.
fn effective_change(key: &str, before: &NodeProfile, after: &NodeProfile) -> Option<Change> {
    const DEFAULT: Option<SettingSource> = Some(SettingSource::Default);
    const FILE: Option<SettingSource> = Some(SettingSource::File);

    let is_file_unchanged =
        before.value_in(SettingSource::File, key) == after.value_in(SettingSource::File, key);
    // Kafka withholds the value of a key that it does not know.
    let is_known_to_one_release =
        || before.release() != after.release() && before.is_secret(key) != after.is_secret(key);

    let kind = match (before.source(key), after.source(key)) {
        // Each release adds and removes dozens of keys.
        (None, DEFAULT) | (DEFAULT, None) => return None,
        (DEFAULT, DEFAULT) => ChangeKind::Default,
        (FILE, FILE) if is_known_to_one_release() => ChangeKind::Unrecognized,
        _ if is_file_unchanged => ChangeKind::Dynamic,
        _ => ChangeKind::Setting,
    };

    let old = before.value(key).unwrap_or_default();
    let new = after.value(key).unwrap_or_default();
    Change::between(kind, key, old, new)
}

/// Returns the change of `key` in the properties file, if a dynamic value overrides it.
fn overridden_change(key: &str, before: &NodeProfile, after: &NodeProfile) -> Option<Change> {
    let new = after.overridden(key)?;
    let old = before
        .value_in(SettingSource::File, key)
        .unwrap_or_default();

    Change::between(ChangeKind::Overridden, key, old, new)
}

impl Change {
    fn between(kind: ChangeKind, key: &str, before: &str, after: &str) -> Option<Self> {
        (!is_same(key, before, after)).then(|| Self {
            kind,
            key: key.to_owned(),
            before: before.to_owned(),
            after: after.to_owned(),
            listeners: BTreeSet::new(),
        })
    }

    /// Returns why this change is risky on a broker, if it is.
    pub fn hazard(&self) -> Option<Hazard> {
        let Self { before, after, .. } = self;
        // A negative retention is unlimited.
        let limit = |value: &str| value.parse().unwrap_or(u64::MAX);
        // Each cleanup policy removes records that the other keeps.
        let adds_policy = || after.split(',').any(|policy| !before.contains(policy));

        match (self.kind, self.key.as_str()) {
            (ChangeKind::Directory, _) => Some(Hazard::NewDirectory),
            (ChangeKind::Overridden, _) => Some(Hazard::Overridden),
            (_, "log.retention.ms" | "log.retention.bytes") if limit(after) < limit(before) => {
                Some(Hazard::ShorterRetention)
            }
            (_, "log.cleanup.policy") if adds_policy() => Some(Hazard::ShorterRetention),
            (_, "broker.rack") if after.is_empty() => Some(Hazard::LostRack),
            (_, "authorizer.class.name") if after.is_empty() => Some(Hazard::LostAuthorizer),
            _ if !self.listeners.is_empty() => Some(Hazard::ListenerSecurity),
            _ => None,
        }
    }

    /// Like [`Self::hazard`], for any node. The retention has no effect on a dedicated controller.
    pub(crate) fn hazard_on(&self, is_broker: bool) -> Option<Hazard> {
        self.hazard()
            .filter(|hazard| is_broker || *hazard != Hazard::ShorterRetention)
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
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let before = shown(key, &self.before);
        let after = shown(key, &self.after);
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
            Self::ListenerSecurity => "other security on a listener",
            Self::Overridden => "a file value without effect",
        })
    }
}
