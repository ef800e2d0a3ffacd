//! The evidence against refused brokers that plans, roll plans and journals store.
//!
//! A compaction and a failed trial cannot be read from the cluster again, so every later comparison
//! relies on this record. For settings and gaps, it only keeps the reason of a demotion.
//!
//! A record ends with its broker's restore. If that happens on another host, the replica orders show
//! it: the broker was first in no list, and has its preferred leaders again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::share::Baseline;
use crate::policy::Overrides;
use crate::{Cluster, Plan};

/// The evidence against each refused broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Refusals(BTreeMap<i32, Refusal>);

/// The lasting evidence against one broker. A record without any is that of a roll which has
/// shortened the broker's retention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a refusal object")]
pub struct Refusal {
    /// Whether the broker has compacted topics by default, which no offset shows. It also compacts
    /// as a follower, so correcting its settings is not enough.
    pub may_be_compacted: bool,
    /// No longer read or filled, but part of a stored plan's checksum.
    incomplete_replicas: Vec<String>,
    /// Whether the broker has failed its trial as a leader.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub failed_trial: bool,
    /// The keys of its harmful settings.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub settings: BTreeSet<String>,
    /// Whether some of its replicas have [gaps](crate::Gap).
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_gaps: bool,
    /// Set once the broker has been seen first in no list of these topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    demoted_in: Option<Baseline>,
}

impl Refusal {
    /// The evidence of a compaction.
    pub fn compaction() -> Self {
        Self {
            may_be_compacted: true,
            ..Self::default()
        }
    }

    /// The evidence of a failed trial.
    pub fn trial() -> Self {
        Self {
            failed_trial: true,
            ..Self::default()
        }
    }

    /// Whether this applies to all replica lists of the broker. No other host can read such
    /// evidence, so only those lists can show it.
    pub fn covers_all_lists(&self) -> bool {
        self.may_be_compacted || self.failed_trial
    }

    /// Whether gaps are the only evidence.
    pub fn has_only_gaps(&self) -> bool {
        self.has_gaps && self.settings.is_empty() && !self.covers_all_lists()
    }

    /// Whether `overrides` name this evidence against `broker`. A forced broker must still pass the
    /// comparison of its settings.
    pub fn is_accepted(&self, broker: BrokerId, overrides: &Overrides) -> bool {
        let is_expected = |key: &String| overrides.keys.covers_key(key);
        let are_settings_expected =
            !self.settings.is_empty() && self.settings.iter().all(is_expected);

        (are_settings_expected && !self.failed_trial) || overrides.brokers.contains(&broker)
    }

    /// Whether this has evidence that a restore ends.
    fn explains_demotion(&self) -> bool {
        self.failed_trial || self.has_gaps || !self.settings.is_empty()
    }

    /// Adds the evidence of `other`.
    pub fn add(&mut self, other: &Self) {
        let before = self.clone();
        self.may_be_compacted |= other.may_be_compacted;
        self.failed_trial |= other.failed_trial;
        self.settings.extend(other.settings.iter().cloned());
        self.has_gaps |= other.has_gaps;

        // The end of an earlier demotion says nothing about new evidence.
        if *self != before {
            self.demoted_in.clone_from(&other.demoted_in);
        }
    }
}

impl Refusals {
    /// Whether no refusal is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `broker` is recorded.
    pub fn contains(&self, broker: BrokerId) -> bool {
        self.0.contains_key(&broker.0)
    }

    /// Returns the evidence against `broker`.
    pub fn get(&self, broker: BrokerId) -> Option<&Refusal> {
        self.0.get(&broker.0)
    }

    /// Iterates over the brokers, each with its evidence.
    pub fn iter(&self) -> impl Iterator<Item = (BrokerId, &Refusal)> {
        self.0.iter().map(|(&id, refusal)| (BrokerId(id), refusal))
    }

    /// Whether `broker` has [compacted](Refusal::may_be_compacted) topics by default.
    pub fn may_be_compacted(&self, broker: BrokerId) -> bool {
        self.get(broker)
            .is_some_and(|refusal| refusal.may_be_compacted)
    }

    /// Adds `refusal` to the evidence against `broker`.
    pub fn record(&mut self, broker: BrokerId, refusal: &Refusal) {
        self.0.entry(broker.0).or_default().add(refusal);
    }

    /// Adds the records of `other`.
    pub fn add(&mut self, other: &Self) {
        for (broker, refusal) in other.iter() {
            self.record(broker, refusal);
        }
    }

    /// Returns these records without the evidence that only explains a demotion.
    #[must_use]
    pub fn of_deletions(&self) -> Self {
        let mut kept = self.clone();
        for (broker, refusal) in self.iter() {
            if refusal.explains_demotion() {
                kept.end_demotion(broker);
            }
        }
        kept
    }

    /// Ends the evidence that `broker` has compacted or deleted records. The reason of its demotion
    /// stays until its restore.
    pub fn confirm_copy(&mut self, broker: BrokerId) {
        self.amend(broker, |refusal| refusal.may_be_compacted = false);
    }

    /// Ends the evidence against a restored `broker`, except for a compaction.
    pub(crate) fn end_demotion(&mut self, broker: BrokerId) {
        self.amend(broker, |refusal| {
            refusal.failed_trial = false;
            refusal.settings.clear();
            refusal.has_gaps = false;
        });
    }

    /// Removes and returns the compactions of the brokers that were behind, and have about their
    /// preferred leaders again. The evidence of a demotion [ends with its plan](Plan::close_stale).
    pub fn close_stale(&mut self, cluster: &Cluster) -> Self {
        self.close(cluster, |_, refusal| !refusal.explains_demotion())
    }

    /// Removes and returns the stale records that satisfy `may_close`.
    pub(crate) fn close(
        &mut self,
        cluster: &Cluster,
        may_close: impl Fn(BrokerId, &Refusal) -> bool,
    ) -> Self {
        self.note_demoted(cluster);

        let is_stale = |&id: &i32, refusal: &mut Refusal| {
            let baseline = refusal.demoted_in.as_ref();
            may_close(BrokerId(id), refusal)
                && baseline.is_some_and(|baseline| baseline.is_regained(BrokerId(id), cluster))
        };
        Self(self.0.extract_if(.., is_stale).collect())
    }

    /// Records each refused broker that is the preferred leader of no partition as demoted.
    pub fn note_demoted(&mut self, cluster: &Cluster) {
        for (&id, refusal) in &mut self.0 {
            if refusal.demoted_in.is_none() {
                let baseline = Baseline::of_all_topics(BrokerId(id), cluster);
                refusal.demoted_in = baseline.if_demoted(BrokerId(id), cluster);
            }
        }
    }

    /// Changes the record of `broker`, and removes it if no evidence is left.
    fn amend(&mut self, broker: BrokerId, change: impl FnOnce(&mut Refusal)) {
        let Some(refusal) = self.0.get_mut(&broker.0) else {
            return;
        };

        change(refusal);
        if !refusal.may_be_compacted && !refusal.explains_demotion() {
            self.0.remove(&broker.0);
        }
    }
}

impl Plan {
    /// Returns the refusals that the runs of this plan, and of those that it has
    /// [superseded](Self::supersede), have recorded.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Returns the refusals, for a change.
    pub fn refusals_mut(&mut self) -> &mut Refusals {
        &mut self.refusals
    }

    /// Returns the [drained](Self::drained) brokers that were refused or have failed.
    pub fn refused_brokers(&self) -> BTreeSet<BrokerId> {
        let mut refused = self.drained();
        refused.retain(|&id| self.refusals.contains(id));
        &refused | &self.failed_leaders()
    }

    /// Notes which refused brokers this drain has left first in no list of its topics.
    pub fn note_demotions(&mut self, cluster: &Cluster) {
        for broker in self.refused_brokers() {
            let baseline = self.baseline(broker).if_demoted(broker, cluster);
            if let Some(refusal) = self.refusals.0.get_mut(&broker.0)
                && baseline.is_some()
            {
                refusal.demoted_in = baseline;
            }
        }
    }
}
