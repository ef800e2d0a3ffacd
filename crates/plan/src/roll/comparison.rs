//! What a roll records about the changes on each node.

use serde::{Deserialize, Serialize};

use super::RollNode;
use crate::{Change, Hazard, NodeProfile};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a comparison object")]
pub(super) struct Comparison {
    changes: Option<Vec<Change>>,
    may_lack_records: bool,
    incomplete_replicas: Vec<String>,
    baseline: Option<Box<NodeProfile>>,
}

impl RollNode {
    /// Returns the node's profile from just before its first restart, if it could be read.
    pub fn baseline(&self) -> Option<&NodeProfile> {
        self.comparison.baseline.as_deref()
    }

    /// Returns how the node last differed from its [baseline](Self::baseline), if that is known.
    pub fn changes(&self) -> Option<&[Change]> {
        self.comparison.changes.as_deref()
    }

    /// Iterates over the changes that are probably mistakes.
    pub fn hazards(&self) -> impl Iterator<Item = (Hazard, &Change)> {
        let changes = self.changes().unwrap_or_default().iter();
        let hazards = changes.filter_map(|it| Some((it.hazard()?, it)));
        hazards.filter(|it| self.is_broker || it.0 != Hazard::ShorterRetention)
    }

    /// Returns the partitions, as `topic-index`, of which the broker has deleted records that it is
    /// now configured to retain. Electing it would delete them on the other replicas too.
    pub fn incomplete_replicas(&self) -> &[String] {
        &self.comparison.incomplete_replicas
    }
}

/// These methods are only for `klamm-client`.
#[doc(hidden)]
impl RollNode {
    /// Records the current profile, or that it is unknown. Until the first restart, it becomes the
    /// baseline.
    pub fn record_profile(&mut self, profile: Option<&NodeProfile>) {
        if !self.is_touched() {
            self.comparison.baseline = profile.cloned().map(Box::new);
            return;
        }
        let changes = profile
            .zip(self.baseline())
            .map(|(new, old)| new.changes_since(old));
        let has_undone_retention = self.hazards().any(|(hazard, change)| {
            hazard == Hazard::ShorterRetention && changes.iter().flatten().all(|it| it != change)
        });
        self.comparison.may_lack_records |= has_undone_retention;
        self.comparison.changes = changes;
    }

    /// Whether `profile` has other changes than the recorded ones.
    pub fn has_new_changes(&self, profile: &NodeProfile) -> bool {
        let recorded = self.changes().unwrap_or_default();
        self.baseline()
            .is_some_and(|it| profile.changes_since(it) != recorded)
    }

    /// Whether a shorter retention has been reverted or corrected, and the broker's logs have not
    /// been found complete since.
    pub fn may_lack_records(&self) -> bool {
        self.comparison.may_lack_records
    }

    /// Records the result of comparing the broker's logs with their leaders'.
    pub fn record_incomplete_replicas(&mut self, partitions: Vec<String>) {
        self.comparison.may_lack_records = !partitions.is_empty();
        self.comparison.incomplete_replicas = partitions;
    }
}
