//! The change that an operator declares. Each expectation allows some changes, and may require a
//! result.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::security::is_security_key;
use super::value::{SECRET, UNITS, canonical_key, canonical_value, is_same, shown};
use super::{Change, ChangeKind, ExpectationError, NodeProfile, SettingSource, release};
use crate::{BrokerId, Subject, matches_glob};

const WILDCARDS: [char; 2] = ['*', '?'];

/// A part of a declared change. It is parsed from, and displayed as, a value of `--expect`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Expectation {
    /// `none`: nothing changes.
    Nothing,
    /// `release=4.4`: the node runs this release, and defaults may change.
    Release(String),
    /// `directory`: the node may return with an empty log directory.
    Directory,
    /// `KEY=VALUE`: a broker has this effective value. On a dedicated controller, it may change.
    Value(String, String),
    /// `KEY`: this setting may change. With `*` or `?`, every setting that matches may.
    Key(String),
}

/// A declared change. If it has any [`Expectation`], it rejects all other changes. Otherwise, it
/// rejects only the [risky](Change::hazard) ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expectations(BTreeSet<Expectation>);

/// How a restarted node differs from its [`Expectations`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mismatch {
    /// A description of each required result that the node lacks.
    pub unmet: Vec<String>,
    /// The changes that no expectation allows.
    pub unexpected: Vec<Change>,
    /// The expectations that would accept the node. There are none for a node that has missed an
    /// upgrade, because they would reject the upgraded nodes.
    pub accepted_by: Option<Expectations>,
}

impl Expectations {
    /// Whether no change is declared, so that any harmless change passes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a result is required, which only a readable node can show. The other expectations
    /// merely allow a change.
    pub fn has_requirement(&self) -> bool {
        self.iter().any(|expectation| match expectation {
            Expectation::Nothing | Expectation::Release(_) | Expectation::Value(..) => true,
            Expectation::Directory | Expectation::Key(_) => false,
        })
    }

    /// Iterates over the expectations.
    pub fn iter(&self) -> impl Iterator<Item = &Expectation> {
        self.0.iter()
    }

    /// Returns the expectations for a revert of this change. It cannot undo a replaced directory.
    #[must_use]
    pub fn reverted(&self) -> Self {
        if self.is_empty() {
            Self::default()
        } else if self.0.contains(&Expectation::Directory) {
            Self::from_iter([Expectation::Directory])
        } else {
            Self::from_iter([Expectation::Nothing])
        }
    }

    /// Whether an expectation names the setting `key`, in any unit, or has a pattern that matches
    /// it.
    pub fn covers_key(&self, key: &str) -> bool {
        let key = canonical_key(key);
        let mut spellings = UNITS
            .iter()
            .filter(|unit| unit.key_in_millis == key)
            .map(|unit| unit.key)
            .chain([key]);

        spellings.any(|spelling| {
            self.iter()
                .filter_map(Expectation::key)
                .any(|pattern| matches_glob(pattern, spelling))
        })
    }

    /// Whether a broker's `profile` proves that it has the whole change. Only values and a release
    /// can be proven.
    pub fn are_proven_by(&self, profile: &NodeProfile) -> bool {
        let is_proven = |expectation: &Expectation| match expectation {
            Expectation::Release(release) => profile.runs(release) == Some(true),
            Expectation::Value(..) => expectation.unmet(profile, true).is_none(),
            Expectation::Nothing | Expectation::Directory | Expectation::Key(_) => false,
        };
        !self.is_empty() && self.iter().all(is_proven)
    }

    /// Returns an expected value that `broker` already has, and that the `other` broker lacks.
    pub fn value_ahead(&self, broker: &NodeProfile, other: &NodeProfile) -> Option<&Expectation> {
        self.iter().find(|expectation| {
            let is_met = |profile| expectation.unmet(profile, true).is_none();
            matches!(expectation, Expectation::Value(..)) && is_met(broker) && !is_met(other)
        })
    }

    /// Judges a restarted node by its `profile`, and by its `changes` since before the roll.
    pub fn judge(
        &self,
        profile: &NodeProfile,
        changes: &[Change],
        is_broker: bool,
    ) -> Result<(), Mismatch> {
        self.judge_with(profile, changes, is_broker, |_| false)
    }

    /// Like [`Self::judge`], but further changes count as risky.
    pub(in crate::roll) fn judge_with(
        &self,
        profile: &NodeProfile,
        changes: &[Change],
        is_broker: bool,
        is_also_risky: impl Fn(&Change) -> bool,
    ) -> Result<(), Mismatch> {
        let is_unexpected = |change: &&Change| {
            if self.is_empty() {
                change.hazard_on(is_broker).is_some() || is_also_risky(change)
            } else {
                !self.allows(change)
            }
        };

        let unmet: Vec<_> = self
            .iter()
            .filter_map(|expectation| expectation.unmet(profile, is_broker))
            .collect();
        let unexpected: Vec<_> = changes.iter().filter(is_unexpected).cloned().collect();
        if unmet.is_empty() && unexpected.is_empty() {
            return Ok(());
        }

        Err(Mismatch {
            unmet,
            unexpected,
            accepted_by: self.widened(profile, changes, is_broker),
        })
    }

    /// Names what [`Self::judge`] cannot verify, because `node` does not report it.
    pub fn unverifiable(
        &self,
        node: BrokerId,
        before: &NodeProfile,
        after: &NodeProfile,
    ) -> Vec<Subject> {
        let mut subjects = Vec::new();
        if self.releases().any(|release| after.runs(release).is_none()) {
            subjects.push(Subject::Release(node));
        }

        let keeps_directory = !self.is_empty() && !self.0.contains(&Expectation::Directory);
        let has_directory_ids = before.directory_id.is_some() && after.directory_id.is_some();
        if keeps_directory && !has_directory_ids {
            subjects.push(Subject::DirectoryId(node));
        }

        subjects
    }

    /// Extends these expectations so that they allow the `changes` of a node, if that is possible.
    /// The other nodes may differ from that one, so this requires a new value only for a longer
    /// retention, and for a harmless change of a security key on which no brokers disagree.
    pub fn allowing<'c>(
        mut self,
        changes: impl IntoIterator<Item = &'c Change>,
        is_broker: bool,
    ) -> Option<Self> {
        self.0.remove(&Expectation::Nothing);

        for change in changes {
            let is_harmless = is_broker && change.hazard().is_none();
            let retains_longer = is_harmless && change.concerns_retention();
            let keeps_security =
                is_harmless && is_security_key(&change.key) && change.after != SECRET;

            if keeps_security {
                self.drop_other_value(change);
            }
            if self.allows(change) {
                continue;
            }

            let expectation = match change.kind {
                ChangeKind::Release => format!("release={}", change.after).parse().ok()?,
                ChangeKind::Directory => Expectation::Directory,
                // The key alone would also accept a risky change on the next broker.
                _ if retains_longer || keeps_security => {
                    Expectation::Value(change.key.clone(), change.after.clone())
                }
                _ => Expectation::Key(change.key.clone()),
            };
            self.0.insert(expectation);
        }

        Some(self)
    }

    /// Expects only the key of `change`, if its expected value differs from the new one.
    fn drop_other_value(&mut self, change: &Change) {
        let differs = |expectation: &Expectation| {
            matches!(expectation, Expectation::Value(key, value)
                if *key == change.key && !is_same(key, value, &change.after))
        };
        if self.0.extract_if(.., differs).count() > 0 {
            self.0.insert(Expectation::Key(change.key.clone()));
        }
    }

    fn releases(&self) -> impl Iterator<Item = &str> {
        self.iter().filter_map(|expectation| match expectation {
            Expectation::Release(release) => Some(release.as_str()),
            _ => None,
        })
    }

    fn allows(&self, change: &Change) -> bool {
        let expects_release = self.releases().next().is_some();

        match change.kind {
            ChangeKind::Release => expects_release,
            ChangeKind::Directory => self.0.contains(&Expectation::Directory),
            ChangeKind::Default | ChangeKind::Unrecognized if expects_release => true,
            // A dynamic value can change at any time, without the restart.
            ChangeKind::Dynamic if change.hazard().is_none() => true,
            _ => change.restores_rack() || self.covers_key(&change.key),
        }
    }

    /// Returns the expectations that would accept a node, if there are any.
    fn widened(&self, profile: &NodeProfile, changes: &[Change], is_broker: bool) -> Option<Self> {
        let mut widened = self.clone();
        for expectation in self.iter() {
            if expectation.unmet(profile, is_broker).is_some() {
                // A release has no key, so nothing accepts a missed upgrade.
                let key = expectation.key()?;
                widened.0.remove(expectation);
                widened.0.insert(Expectation::Key(key.to_owned()));
            }
        }

        widened.allowing(changes, is_broker)
    }
}

impl FromIterator<Expectation> for Expectations {
    fn from_iter<I: IntoIterator<Item = Expectation>>(items: I) -> Self {
        Self(items.into_iter().collect())
    }
}

impl Expectation {
    /// Whether this is a pattern of keys.
    pub fn is_pattern(&self) -> bool {
        matches!(self, Self::Key(key) if key.contains(WILDCARDS))
    }

    pub(super) fn key(&self) -> Option<&str> {
        match self {
            Self::Value(key, _) | Self::Key(key) => Some(key),
            _ => None,
        }
    }

    /// Describes the required result that `profile` is known to lack, if there is one.
    fn unmet(&self, profile: &NodeProfile, is_broker: bool) -> Option<String> {
        match self {
            Self::Release(release) if profile.runs(release) == Some(false) => {
                let actual = profile.release()?;
                Some(format!("its release is {actual}, not {release}"))
            }
            Self::Value(key, value) if is_broker => {
                unmet_value(profile, canonical_key(key), &canonical_value(key, value))
            }
            _ => None,
        }
    }
}

fn unmet_value(profile: &NodeProfile, key: &str, expected: &str) -> Option<String> {
    if profile.is_secret(key) {
        return Some(format!(
            "the value of {key} is withheld, as for a secret or an unknown key"
        ));
    }

    let actual = profile.value(key).unwrap_or_default();
    if is_same(key, actual, expected) {
        return None;
    }

    let cause = match profile.source(key) {
        Some(SettingSource::Node) => ", because the broker's dynamic value overrides the file",
        Some(SettingSource::Cluster) => {
            ", because the cluster's dynamic default overrides the file"
        }
        _ => "",
    };
    let actual = shown(key, actual);
    let expected = shown(key, expected);
    Some(format!("{key} is {actual}, not {expected}{cause}"))
}

impl FromStr for Expectation {
    type Err = ExpectationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Some(value.trim())),
            None => (text, None),
        };

        match (key.trim(), value) {
            ("none", None) => Ok(Self::Nothing),
            ("directory", None) => Ok(Self::Directory),
            ("release", value) => match value.and_then(release::parse) {
                Some((major, minor)) => Ok(Self::Release(format!("{major}.{minor}"))),
                None => Err(ExpectationError::InvalidRelease),
            },
            ("" | "none" | "directory", _) => Err(ExpectationError::Invalid),
            (key, _) if key.contains([' ', ',']) => Err(ExpectationError::Invalid),
            (key, Some(_)) if key.contains(WILDCARDS) => Err(ExpectationError::PatternWithValue),
            (key, Some(value)) => Ok(Self::Value(key.to_owned(), value.to_owned())),
            (key, None) => Ok(Self::Key(key.to_owned())),
        }
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("none"),
            Self::Release(release) => write!(f, "release={release}"),
            Self::Directory => f.write_str("directory"),
            Self::Value(key, value) => write!(f, "{key}={value}"),
            Self::Key(key) => f.write_str(key),
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_CHANGES: usize = 5;

        let mut parts = self.unmet.clone();
        for change in self.unexpected.iter().take(MAX_CHANGES) {
            parts.push(format!("unexpected change of {change}"));
        }
        if let more @ 1.. = self.unexpected.len().saturating_sub(MAX_CHANGES) {
            parts.push(format!("and {more} more"));
        }
        f.write_str(&parts.join("; "))
    }
}
