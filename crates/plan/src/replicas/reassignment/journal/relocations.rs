//! The replica lists of the partitions that are underway. Between the copy and the removal, Kafka
//! lists no reassignment, and only these show which replicas are old.
//!
//! A newly generated file gives such a partition the target that is recorded here. A cancellation
//! undoes its finished copy or its hand-over. If the copy has removed an original replica, the
//! partition keeps its new replicas and loses its hand-over, and a surviving replica takes it back
//! from an untested leader.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::ReassignmentJournal;
use crate::replicas::reassignment::relocation::{Relocation, without};
use crate::{Cluster, FormatError, PartitionId, Reassignment, View};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a partition object")]
pub(super) struct PartitionEntry {
    topic: String,
    partition: i32,
    topic_id: Option<String>,
    original: Vec<i32>,
    target: Vec<i32>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_hand_over: bool,
}

impl PartitionEntry {
    /// Validates the entries of a file, and indexes them.
    pub(super) fn index(entries: Vec<Self>) -> Result<BTreeMap<PartitionId, Self>, FormatError> {
        let indexed = entries.into_iter().map(|entry| {
            if entry.original.is_empty() || entry.target.is_empty() {
                let cause = format!("{}-{} has no replicas", entry.topic, entry.partition);
                return Err(FormatError::Invalid(cause));
            }
            Ok(((entry.topic.as_str().into(), entry.partition), entry))
        });
        indexed.collect()
    }

    /// Returns the partition's stage in `view`, unless its topic has been deleted or recreated.
    fn relocation(&self, view: &View, id: &PartitionId) -> Option<Relocation> {
        let topic = view.cluster.topics.get(&id.0)?;
        let topic_ids = self.topic_id.as_ref().zip(topic.id);
        let is_recreated = topic_ids.is_some_and(|(old, new)| *old != new.to_string());
        if is_recreated {
            return None;
        }

        let ids = |list: &[i32]| -> Vec<_> { list.iter().copied().map(BrokerId).collect() };
        let mut relocation = Relocation::new(view, id, &ids(&self.original), &ids(&self.target));
        relocation.awaits_hand_over = self.awaits_hand_over;
        relocation.update(view);
        Some(relocation)
    }
}

impl ReassignmentJournal {
    /// Returns the partitions that await their hand-over or the removal of their old replicas.
    /// Kafka lists no reassignment for them.
    pub fn copied(&self, view: &View) -> BTreeMap<PartitionId, Reassignment> {
        let mut copied = BTreeMap::new();
        for relocation in self.relocations(view).filter(Relocation::is_underway) {
            if view.reassignments.contains_key(&relocation.id) {
                continue;
            }
            let reassignment = Reassignment {
                adding: without(&relocation.target, &relocation.original),
                removing: without(&relocation.original, &relocation.target),
            };
            copied.insert(relocation.id, reassignment);
        }
        copied
    }

    /// Iterates over the recorded partitions, each with its target replicas.
    pub fn targets(&self) -> impl Iterator<Item = (PartitionId, Vec<BrokerId>)> {
        self.partitions.iter().map(|(id, entry)| {
            let target = entry.target.iter().copied().map(BrokerId);
            (id.clone(), target.collect())
        })
    }

    /// Returns the existing topics with partitions that a run has yet to start. Nothing in the
    /// cluster shows those.
    pub fn pending_topics(&self, view: &View) -> BTreeSet<String> {
        let mut topics = self.pending_topics.clone();
        topics.retain(|name| view.cluster.topics.contains_key(name.as_str()));
        // A partition is recorded before its request is sent.
        let unsent = self.relocations(view).filter(Relocation::is_pending);
        topics.extend(unsent.map(|relocation| relocation.id.0.to_string()));
        topics
    }

    /// Removes the partitions that are no longer underway. No request may be in flight.
    pub fn forget_settled(&mut self, view: &View) {
        let underway = self.relocations(view).filter(Relocation::is_underway);
        let kept = underway.map(|relocation| {
            (
                relocation.id.clone(),
                self.partitions[&relocation.id].clone(),
            )
        });
        self.partitions = kept.collect();
        self.forget_pending(view, |_| false);
    }

    /// Gives up the pending topics that are deleted, or whose partitions are all selected.
    pub fn forget_pending(&mut self, view: &View, is_selected: impl Fn(&PartitionId) -> bool) {
        self.pending_topics.retain(|name| {
            let Some(topic) = view.cluster.topics.get(name.as_str()) else {
                return false;
            };
            topic
                .partitions
                .iter()
                .any(|partition| !is_selected(&(name.as_str().into(), partition.index)))
        });
    }

    /// Gives up the hand-overs of the selected partitions whose old replicas are already removed.
    pub fn forget_hand_overs(&mut self, is_selected: impl Fn(&PartitionId) -> bool) {
        for (id, entry) in &mut self.partitions {
            let loses_replica = entry.original.iter().any(|id| !entry.target.contains(id));
            if is_selected(id) && loses_replica {
                entry.awaits_hand_over = false;
            }
        }
    }

    /// Iterates over the recorded partitions, unless their topics have been deleted or recreated.
    pub(in crate::replicas::reassignment) fn relocations(
        &self,
        view: &View,
    ) -> impl Iterator<Item = Relocation> {
        self.partitions
            .iter()
            .filter_map(|(id, entry)| entry.relocation(view, id))
    }

    /// Returns the replicas that a partition had before any unfinished reassignment.
    pub fn original_replicas(&self, view: &View, id: &PartitionId) -> Option<Vec<BrokerId>> {
        let recorded = self
            .partitions
            .get(id)
            .and_then(|entry| entry.relocation(view, id));
        match recorded.filter(Relocation::is_underway) {
            Some(relocation) => Some(relocation.original),
            None => view.original_replicas(id),
        }
    }

    /// Like [`Self::relocations`], for one topic.
    pub(super) fn relocations_of(
        &self,
        view: &View,
        topic: &str,
    ) -> impl Iterator<Item = Relocation> {
        self.partitions
            .range((topic.into(), i32::MIN)..=(topic.into(), i32::MAX))
            .filter_map(|(id, entry)| entry.relocation(view, id))
    }

    pub(in crate::replicas::reassignment) fn add_relocation(
        &mut self,
        cluster: &Cluster,
        relocation: &Relocation,
    ) {
        let numbers = |list: &[BrokerId]| list.iter().map(|id| id.0).collect();
        let entry = PartitionEntry {
            topic: relocation.id.0.to_string(),
            partition: relocation.id.1,
            topic_id: relocation.topic_id.map(|id| id.to_string()),
            original: numbers(&relocation.original),
            target: numbers(&relocation.target),
            awaits_hand_over: relocation.awaits_hand_over,
        };
        self.cluster_id.clone_from(&cluster.id);
        self.partitions.insert(relocation.id.clone(), entry);
    }

    /// Updates the topics of one run's `relocations`, and keeps those of other runs.
    pub(in crate::replicas::reassignment) fn update_pending<'a>(
        &mut self,
        cluster: &Cluster,
        relocations: impl Iterator<Item = &'a Relocation> + Clone,
        is_pending: impl Fn(&Relocation) -> bool,
    ) {
        self.cluster_id.clone_from(&cluster.id);
        for relocation in relocations.clone() {
            self.pending_topics.remove(relocation.id.0.as_str());
        }
        for relocation in relocations.filter(|relocation| is_pending(relocation)) {
            self.pending_topics.insert(relocation.id.0.to_string());
        }
    }

    pub(in crate::replicas::reassignment) fn remove_relocation(&mut self, id: &PartitionId) {
        self.partitions.remove(id);
    }
}
