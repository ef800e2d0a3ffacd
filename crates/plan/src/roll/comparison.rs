//! What a roll records about the changes on each node.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::{RollNode, RollPlan};
use crate::limits::tightens_limit;
use crate::{Change, ChangeKind, Expectations, Hazard, Mismatch, NodeProfile};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a comparison object")]
pub(super) struct Comparison {
    changes: Option<Vec<Change>>,
    #[serde(default)]
    is_declared: bool,
    /// A plan without `refused_brokers` may store a refusal in these three fields.
    #[serde(default, skip_serializing)]
    pub(super) may_lack_records: bool,
    #[serde(default, skip_serializing)]
    pub(super) may_be_compacted: bool,
    #[serde(default, skip_serializing)]
    pub(super) incomplete_replicas: Vec<String>,
    baseline: Option<Box<NodeProfile>>,
    /// See [`RollNode::earlier_changes`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_changes: Vec<Change>,
    /// The listeners that an earlier roll seems to have removed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) missing_listeners: BTreeSet<String>,
}

impl RollPlan {
    /// Like [`RollNode::infer_baseline`], for listeners: the drained `broker` must return from its
    /// restart with those that all other brokers have.
    pub fn infer_listeners(&mut self, broker: BrokerId) {
        let is_pending = |node: &&mut RollNode| node.id == broker && !node.is_touched();
        if let Some(node) = self.nodes.iter_mut().find(is_pending) {
            node.comparison.missing_listeners = self.listeners.infer_missing(broker);
        }
    }

    /// Returns the names of the listeners that `broker` must have after its restart.
    pub fn required_listeners(&self, broker: BrokerId) -> BTreeSet<&String> {
        let own = self.listeners.of(broker).into_iter().flatten();
        let node = self.node(broker).into_iter();
        let missing = node.flat_map(|node| &node.comparison.missing_listeners);
        own.map(|(name, _)| name).chain(missing).collect()
    }
}

impl RollNode {
    /// Returns the node's profile from before its first restart, if it could be read.
    pub fn baseline(&self) -> Option<&NodeProfile> {
        self.comparison.baseline.as_deref()
    }

    /// Returns how the node last differed from its [baseline](Self::baseline), if that is known.
    pub fn changes(&self) -> Option<&[Change]> {
        self.comparison.changes.as_deref()
    }

    /// Returns the risky changes and stricter limits that an earlier roll seems to have made. The
    /// baseline has the [other brokers' values](Self::infer_baseline) of those settings.
    pub fn earlier_changes(&self) -> &[Change] {
        &self.comparison.earlier_changes
    }

    /// [Judges](Expectations::judge) the restarted node, which has this `profile`.
    ///
    /// A roll finds a stricter limit when it returns leadership to a broker. That does not happen
    /// if an earlier roll has drained the broker, so such a limit counts as risky here.
    pub fn judge(&self, expect: &Expectations, profile: &NodeProfile) -> Result<(), Mismatch> {
        let keeps_stricter_limit = |change: &Change| {
            let mut earlier = self.earlier_changes().iter();
            tightens_limit(change) && earlier.any(|earlier| earlier.key == change.key)
        };

        let changes = self.changes().unwrap_or_default();
        expect.judge_with(profile, changes, self.is_broker, keeps_stricter_limit)
    }

    /// Iterates over the changes that are probably mistakes.
    pub fn hazards(&self) -> impl Iterator<Item = (Hazard, &Change)> {
        let changes = self.changes().unwrap_or_default();
        changes
            .iter()
            .filter_map(|change| Some((change.hazard_on(self.is_broker)?, change)))
    }
}

impl RollNode {
    /// Records the current profile, or that it is unknown. The first one before the first restart
    /// becomes the baseline, and follows the dynamic changes until that restart.
    pub(super) fn record_profile(&mut self, profile: Option<&NodeProfile>) {
        let profiles = profile.zip(self.baseline());
        let changes = profiles.map(|(new, old)| new.changes_since(old));
        if self.is_touched() {
            self.comparison.changes = changes;
            return;
        }

        let is_dynamic = |change: &Change| change.kind == ChangeKind::Dynamic;
        let has_only_dynamic_changes = changes.is_some_and(|all| all.iter().all(is_dynamic));
        if self.baseline().is_none() || has_only_dynamic_changes {
            self.comparison.baseline = profile.cloned().map(Box::new);
            self.comparison.earlier_changes.clear();
        }
    }

    /// Allows for an earlier roll that has stopped at this broker, and whose plan is lost. If all
    /// `peers` agree on a setting from which it differs in a risky way or by a stricter limit,
    /// their value becomes its baseline. Its restart then stops this roll too, unless it removes
    /// that difference.
    pub fn infer_baseline(&mut self, peers: &[&NodeProfile]) {
        if self.is_touched() || !self.earlier_changes().is_empty() {
            return;
        }

        if let Some(own) = &mut self.comparison.baseline {
            let inferred = own.without_risky_differences(peers);
            self.comparison.earlier_changes = own.changes_since(&inferred);
            **own = inferred;
        }
    }

    /// Lets the next profile become the baseline, unless the node has been restarted.
    pub fn discard_unused_baseline(&mut self) {
        if !self.is_touched() {
            self.comparison.baseline = None;
            self.comparison.earlier_changes.clear();
        }
    }

    /// Whether `profile` differs from the recorded changes in a way that needs a restart.
    pub fn has_new_changes(&self, profile: &NodeProfile) -> bool {
        let Some(baseline) = self.baseline() else {
            return false;
        };

        let needs_restart = |change: &&Change| change.kind != ChangeKind::Dynamic;
        let current = profile.changes_since(baseline);
        let recorded = self.changes().unwrap_or(self.earlier_changes());

        current
            .iter()
            .filter(needs_restart)
            .ne(recorded.iter().filter(needs_restart))
    }

    /// Records that the node's restart has expectations, which a later run must not drop.
    pub fn declare_change(&mut self) {
        self.comparison.is_declared = true;
    }

    /// Whether [`Self::declare_change`] has been called.
    pub fn has_declared_change(&self) -> bool {
        self.comparison.is_declared
    }

    /// Returns the changes by which the broker deletes records sooner than before its restart.
    pub(super) fn shorter_retentions(&self) -> Vec<Change> {
        self.hazards()
            .filter(|(hazard, _)| *hazard == Hazard::ShorterRetention)
            .map(|(_, change)| change.clone())
            .collect()
    }
}
