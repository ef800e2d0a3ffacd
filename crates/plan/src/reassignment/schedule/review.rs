//! What a run is about to change, and what it cannot verify.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::ReassignmentSchedule;
use crate::reassignment::relocation::{Relocation, Stage, without};
use crate::{Assignment, PartitionId, ReassignmentPlan, Unverified, View, drained_brokers};

/// The most partitions that a trial elects.
const TRIAL_PARTITIONS: usize = 2;

impl ReassignmentSchedule {
    /// Returns the assignments that undo the unfinished partitions.
    pub fn originals(&self) -> Vec<Assignment> {
        let originals = self.unfinished().map(|it| Assignment {
            partition: it.id.clone(),
            replicas: it.original.clone(),
            adding: without(&it.original, &it.target),
        });
        originals.collect()
    }

    /// Returns the unfinished partitions of which each broker gets a new replica, or becomes the
    /// leader or the preferred leader, if only until the hand-over.
    pub fn incoming(&self, view: &View) -> BTreeMap<BrokerId, Vec<PartitionId>> {
        let mut incoming: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for relocation in self
            .unfinished()
            .filter(|it| !it.is_undo && !self.is_backing_out)
        {
            let Relocation {
                original, target, ..
            } = relocation;
            let mut brokers = BTreeSet::from_iter(without(target, original));
            let now = relocation.partition(view);
            if target.first() != original.first()
                || now.is_some_and(|it| relocation.needs_hand_over(it))
            {
                brokers.extend(target.first());
                if let Some(now) = now.filter(|_| self.options.pace) {
                    brokers.extend(relocation.stand_ins(view, now));
                }
            }
            for id in brokers {
                incoming.entry(id).or_default().push(relocation.id.clone());
            }
        }
        incoming
    }

    /// Iterates over the unfinished partitions with their target replicas, unless they are backing
    /// out.
    pub fn open_targets(&self) -> impl Iterator<Item = (&PartitionId, &[BrokerId])> {
        self.unfinished()
            .filter(|relocation| !relocation.is_undo && !self.is_backing_out)
            .map(|relocation| (&relocation.id, relocation.target.as_slice()))
    }

    /// Returns the brokers that get a replica, and are not known to work as leaders.
    pub fn new_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        let added = self
            .unfinished()
            .flat_map(|it| without(&it.target, &it.original));
        &BTreeSet::from_iter(added) - &self.trusted_leaders(view)
    }

    /// Lists the brokers that are to receive a copy, and whose space is unknown.
    pub fn unverified_disks(&self, view: &View) -> Vec<Unverified> {
        let waiting = self.in_stage(&Stage::Waiting);
        let mut receivers = BTreeSet::from_iter(waiting.flat_map(|it| it.adding(view)));
        let space = view.disk_space();
        receivers.retain(|id| !space.contains_key(id));
        Vec::from_iter(receivers.into_iter().map(|id| {
            let subject = format!("that the new replicas fit on broker {id}");
            Unverified::new(Some(id), subject, "it does not report its free space")
        }))
    }

    /// Lists the cordoned brokers that rule out a hand-over, because no other replica could lead
    /// until then.
    pub fn unverified_hand_overs(&self, view: &View) -> Vec<Unverified> {
        let mut cordoned = BTreeSet::new();
        for relocation in self.unfinished().filter(|it| !it.is_undo) {
            if let Some(now) = relocation.partition(view)
                && self.options.pace
                && !self.is_backing_out
                && relocation.needs_hand_over(now)
                && relocation.copy_list(view, now).is_none()
                && relocation.awaited_stand_in(view, now).is_none()
            {
                cordoned.extend(view.first_cordoned(&now.reported_isr));
            }
        }
        Vec::from_iter(cordoned.into_iter().map(|id| {
            let subject = format!("that the new leaders of broker {id}'s partitions work");
            let reason = "Kafka rejects every replica list with a cordoned broker, and some have \
                          no other in-sync replica, so the controller elects their leaders without \
                          a trial; uncordon the broker to avoid that";
            Unverified::new(Some(id), subject, reason)
        }))
    }

    /// Lists the brokers that may lead only through a trial which a run with another journal has not
    /// finished. If such a broker rejects every record, its partitions look idle.
    pub fn unverified_trials(&self, view: &View) -> Vec<Unverified> {
        let only_shrinks = |it: &Relocation| {
            it.stage == Stage::Waiting && without(&it.target, &it.original).is_empty()
        };
        let mut counts = BTreeMap::<_, usize>::new();
        for relocation in self.relocations.values().filter(|it| only_shrinks(it)) {
            let first = relocation.target[0];
            if relocation.partition(view).and_then(|it| it.leader) == Some(first) {
                *counts.entry(first).or_default() += 1;
            }
        }
        let proven = self.leaders_except(view, only_shrinks);
        counts.retain(|id, count| *count <= TRIAL_PARTITIONS && !proven.contains(id));
        Vec::from_iter(counts.into_keys().map(|id| {
            let subject = format!("that broker {id} accepts records");
            let reason = "it leads only partitions with surplus replicas, as after an interrupted \
                          trial; if a journal was lost, check their producers";
            Unverified::new(Some(id), subject, reason)
        }))
    }

    fn unfinished(&self) -> impl Iterator<Item = &Relocation> {
        (self.relocations.values())
            .filter(|it| !matches!(it.stage, Stage::Finished | Stage::Deleted))
    }
}

impl ReassignmentPlan {
    /// Returns the pending partitions that would be in fewer racks, although they keep enough
    /// replicas for more. The brokers without a rack share one.
    pub fn rack_losses(&self, view: &View) -> Vec<PartitionId> {
        let racks = |list: &[BrokerId]| {
            BTreeSet::from_iter(list.iter().filter_map(|id| view.cluster.brokers.get(id))).len()
        };
        let changes = self.changes(view);
        let losses =
            changes.filter(|(new, old)| racks(&new.replicas) < racks(old).min(new.replicas.len()));
        losses.map(|(it, _)| it.partition.clone()).collect()
    }

    /// Returns the brokers that [appear to be drained](drained_brokers), and that a pending
    /// reassignment makes a preferred leader. A broker is new, not drained, if it has replicas only
    /// of the started reassignments, or none.
    pub fn promoted_drained_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        let changes = self.changes(view);
        let promotions = changes.filter(|(new, old)| new.replicas.first() != old.first());
        let promoted = BTreeSet::from_iter(promotions.filter_map(|(it, _)| it.replicas.first()));
        let started = BTreeSet::from_iter(self.started.iter().map(|it| &it.partition));
        let lists = (view.cluster.partitions())
            .filter(|&(name, _, it)| !started.contains(&(name.clone(), it.index)))
            .map(|(.., it)| &it.replicas);
        let hosts = BTreeSet::from_iter(lists.filter(|it| it.len() > 1).flatten());
        let mut drained = drained_brokers(&view.cluster, None);
        drained.retain(|id| promoted.contains(id) && hosts.contains(id));
        drained
    }

    /// Iterates over the pending reassignments, each with the partition's present replicas.
    fn changes<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = (&'a Assignment, &'a [BrokerId])> {
        self.pending.iter().filter_map(|it| {
            let now = view.cluster.partition(&it.partition.0, it.partition.1)?;
            Some((it, now.replicas.as_slice()))
        })
    }
}
