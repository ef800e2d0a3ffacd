//! What a run is about to change, and what it cannot verify.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::ReassignmentSchedule;
use crate::replicas::reassignment::mover::Mover;
use crate::replicas::reassignment::relocation::{Relocation, Stage, without};
use crate::{
    Assignment, PartitionId, ReassignmentPlan, ReassignmentState, Subject, Unverified, View,
    drained_by_order,
};

/// The most partitions that a trial elects.
const TRIAL_PARTITIONS: usize = 2;

impl ReassignmentSchedule {
    /// Returns the assignments that undo the unfinished partitions, including those that only move
    /// between log directories.
    pub fn originals(&self) -> Vec<Assignment> {
        let mut ids: BTreeSet<_> = self.unfinished().map(|relocation| &relocation.id).collect();
        for (id, state) in self.movers.values().flat_map(Mover::states) {
            if state != ReassignmentState::Completed {
                ids.insert(id);
            }
        }

        let relocations = ids.into_iter().map(|id| &self.relocations[id]);
        let originals = relocations.map(|relocation| Assignment {
            partition: relocation.id.clone(),
            replicas: relocation.original.clone(),
            adding: without(&relocation.original, &relocation.target),
        });
        originals.collect()
    }

    /// Returns the unfinished partitions of which each broker gets a new replica, or becomes the
    /// leader or the preferred leader, if only until the hand-over.
    pub fn incoming(&self, view: &View) -> BTreeMap<BrokerId, Vec<PartitionId>> {
        let mut incoming: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for relocation in self.advancing() {
            let Relocation {
                original, target, ..
            } = relocation;
            let mut brokers: BTreeSet<_> = without(target, original).into_iter().collect();

            let now = relocation.partition(view);
            let changes_leader = target.first() != original.first()
                || now.is_some_and(|now| relocation.needs_hand_over(now));
            if changes_leader {
                brokers.extend(target.first());
                if let Some(now) = now {
                    brokers.extend(relocation.stand_ins(view, now));
                }
            }

            for id in brokers {
                incoming.entry(id).or_default().push(relocation.id.clone());
            }
        }
        incoming
    }

    /// Returns the brokers that get a replica, and are not known to work as leaders.
    pub fn new_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        let added: BTreeSet<_> = self
            .unfinished()
            .flat_map(|relocation| without(&relocation.target, &relocation.original))
            .collect();
        &added - &self.trusted_leaders(view)
    }

    /// Lists the brokers that are to receive a copy or a move, if their free space is unknown, or
    /// the size of a waiting or running copy to them.
    pub fn unverified_disks(&self, view: &View) -> Vec<Unverified> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for relocation in self.in_stage(&Stage::Waiting) {
            for broker in relocation.adding(view) {
                copies.entry(broker).or_default().push(&relocation.id);
            }
        }
        for dir_move in self.unfinished_dir_moves(view) {
            copies.entry(dir_move.broker).or_default();
        }

        // A copy that waits for a broken leader holds up no other, but resumes when that returns.
        for (id, running) in &view.reassignments {
            for &broker in &running.adding {
                copies.entry(broker).and_modify(|ids| ids.push(id));
            }
        }

        let space = view.disk_space();
        let mut reasons = BTreeMap::new();
        for (broker, ids) in copies {
            let unknown = ids.iter().find(|id| !view.partition_size(id).is_known());
            if !space.contains_key(&broker) {
                reasons.insert(broker, "it does not report its free space".to_owned());
            } else if let Some((name, index)) = unknown {
                let reason = format!("no in-sync replica of {name}-{index} has reported its size");
                reasons.insert(broker, reason);
            }
        }

        reasons
            .into_iter()
            .map(|(id, reason)| {
                let subject = format!("that the new replicas fit on broker {id}");
                Unverified::new(Some(id), subject, reason)
            })
            .collect()
    }

    /// Lists the cordoned brokers that rule out a hand-over, because no other replica could lead
    /// until then.
    pub fn unverified_hand_overs(&self, view: &View) -> Vec<Unverified> {
        let direct = self.direct_successors(view);

        let mut cordoned = BTreeSet::new();
        for relocation in self.advancing() {
            if let Some(now) = relocation.partition(view)
                && !direct.contains(&relocation.target[0])
                && relocation.needs_hand_over(now)
                && relocation.copy_list(view, now).is_none()
                && relocation.awaited_stand_in(view, now).is_none()
            {
                cordoned.extend(view.first_cordoned(&now.reported_isr));
            }
        }

        let unverified = cordoned.into_iter().map(|id| {
            let subject = Subject::SuccessorsOfCordoned(id);
            let reason = "Kafka rejects every replica list with a cordoned broker, and some have \
                          no other in-sync replica, so the controller elects their leaders without \
                          a trial; uncordon the broker to avoid that";
            Unverified::new(Some(id), subject, reason)
        });
        unverified.collect()
    }

    /// Lists the brokers that may lead only through a trial which a run with another journal has
    /// not finished. If such a broker rejects every record, its partitions look idle.
    pub fn unverified_trials(&self, view: &View) -> Vec<Unverified> {
        let only_shrinks = |relocation: &Relocation| {
            relocation.stage == Stage::Waiting
                && without(&relocation.target, &relocation.original).is_empty()
        };

        let mut counts = BTreeMap::<_, usize>::new();
        for relocation in self.relocations.values() {
            if !only_shrinks(relocation) {
                continue;
            }
            let first = relocation.target[0];
            if relocation.partition(view).and_then(|now| now.leader) == Some(first) {
                *counts.entry(first).or_default() += 1;
            }
        }
        let proven = self.leaders_except(view, only_shrinks);
        counts.retain(|id, count| *count <= TRIAL_PARTITIONS && !proven.contains(id));

        let unverified = counts.into_keys().map(|id| {
            let subject = Subject::AcceptsRecords(id);
            let reason = "it leads only partitions with surplus replicas, as after an interrupted \
                          trial; if a journal was lost, check their producers";
            Unverified::new(Some(id), subject, reason)
        });
        unverified.collect()
    }

    fn unfinished(&self) -> impl Iterator<Item = &Relocation> {
        self.relocations
            .values()
            .filter(|relocation| !matches!(relocation.stage, Stage::Finished | Stage::Deleted))
    }

    /// Iterates over the unfinished partitions that are not returning to their original replicas.
    fn advancing(&self) -> impl Iterator<Item = &Relocation> {
        self.unfinished()
            .filter(|relocation| !relocation.is_undo && !self.is_backing_out)
    }
}

impl View {
    /// Whether the `new` replicas are in fewer racks than the `old` ones, although they are enough
    /// for more. The brokers without a rack share one, and a broker that is down counts for none.
    pub fn loses_racks(&self, old: &[BrokerId], new: &[BrokerId]) -> bool {
        let rack_count = |list: &[BrokerId]| {
            let racks: BTreeSet<_> = list
                .iter()
                .filter_map(|id| self.cluster.brokers.get(id))
                .collect();
            racks.len()
        };

        rack_count(new) < rack_count(old).min(new.len())
    }

    /// Returns the partitions that would [lose racks](Self::loses_racks).
    pub fn rack_losses(&self, assignments: &[Assignment]) -> Vec<PartitionId> {
        let loses_racks = |new: &&Assignment| {
            let (name, index) = &new.partition;
            let now = self.cluster.partition(name, *index);
            now.is_some_and(|now| self.loses_racks(&now.replicas, &new.replicas))
        };
        let losses = assignments.iter().filter(loses_racks);
        losses.map(|new| new.partition.clone()).collect()
    }
}

impl ReassignmentPlan {
    /// Returns the pending partitions that would [lose racks](View::loses_racks).
    pub fn rack_losses(&self, view: &View) -> Vec<PartitionId> {
        view.rack_losses(&self.pending)
    }

    /// Returns the brokers that [appear to be drained](drained_by_order), and that a pending
    /// reassignment makes a preferred leader. A broker is new, not drained, if it has replicas only
    /// of the started reassignments, or none.
    pub fn promoted_drained_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        let promoted: BTreeSet<_> = self
            .changes(view)
            .filter(|(new, old)| new.replicas.first() != old.first())
            .filter_map(|(new, _)| new.replicas.first())
            .collect();

        let started: BTreeSet<_> = self
            .started
            .iter()
            .map(|assignment| &assignment.partition)
            .collect();
        let mut hosts = BTreeSet::<BrokerId>::new();
        for (name, _, partition) in view.cluster.partitions() {
            let is_started = started.contains(&(name.clone(), partition.index));
            if !is_started && partition.replicas.len() > 1 {
                hosts.extend(&partition.replicas);
            }
        }

        let mut drained = drained_by_order(&view.cluster, None);
        drained.retain(|id| promoted.contains(id) && hosts.contains(id));
        drained
    }

    /// Iterates over the pending reassignments, each with the partition's present replicas.
    fn changes<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = (&'a Assignment, &'a [BrokerId])> {
        self.pending.iter().filter_map(|assignment| {
            let (name, index) = &assignment.partition;
            let now = view.cluster.partition(name, *index)?;
            Some((assignment, now.replicas.as_slice()))
        })
    }
}
