//! Merges a repeated plan with the stored one, so that one restore undoes both.

use std::collections::BTreeMap;

use super::plan::MoveKind;
use crate::{Cluster, Move, Obstacle, Operation, Plan, PlanError, State, Step};

impl Plan {
    /// Merges the stored plan `previous` into this new plan, so that this plan can replace it and
    /// still restore the original replica orders.
    ///
    /// If both plans are for the same operation, this plan inherits the original orders of
    /// `previous`. It keeps its own target orders, because a broker may have failed in the
    /// meantime. It also inherits the completed elections of an unfinished `previous`, and the
    /// [refusals](Self::refusals) of any plan for the same cluster.
    ///
    /// Fails if `previous` is for a different operation and has not been restored. A plan other
    /// than a drain also fails if a third plan or tool has since reordered a partition of
    /// `previous`, because its restore would undo that change too.
    pub fn supersede(&mut self, previous: &Self, cluster: &Cluster) -> Result<(), PlanError> {
        if previous.cluster_id == self.cluster_id {
            self.refusals.add(&previous.refusals);
        }

        if previous.state == State::Restored || previous.operation == Operation::Elect {
            return Ok(());
        }
        previous.verify_cluster(cluster)?;
        if previous.state == State::Planned {
            return Ok(());
        }
        if previous.operation != self.operation {
            return Err(PlanError::Unrestored(previous.operation.clone()));
        }

        let mut moves: BTreeMap<_, _> = self
            .moves
            .iter()
            .map(|new| (new.id(), new.clone()))
            .collect();
        for old in previous.moves.iter().filter(|old| old.needs_restore()) {
            let merged = self.merge(old, moves.remove(&old.id()), cluster)?;
            moves.extend(merged.map(|merged| (old.id(), merged)));
        }

        // An interrupted run has not verified its elections, even those that reordered nothing.
        if previous.state == State::Applying {
            let is_done = |old: &&Move| previous.step(old, cluster) == Step::Done;
            for old in previous.moves.iter().filter(is_done) {
                moves.entry(old.id()).or_insert_with(|| old.clone());
            }
        }
        self.moves = moves.into_values().collect();

        for (&id, &reason) in &previous.reasons {
            self.raise_reason(id, reason);
        }
        for (topic, &count) in &previous.topics {
            self.topics.entry(topic.clone()).or_insert(count);
        }
        self.note_demoted_topics(previous.demoted_topics.clone());
        self.slow_followers.extend(&previous.slow_followers);
        self.state = State::Applying;
        Ok(())
    }

    /// Returns the move that replaces `old`, given the `new` one of its partition.
    fn merge(
        &self,
        old: &Move,
        new: Option<Move>,
        cluster: &Cluster,
    ) -> Result<Option<Move>, PlanError> {
        let merged = match (old.locate(cluster), new) {
            // The original of an interrupted wave is still the list to return to.
            (Ok(_), Some(new)) if old.only_elects() => Move {
                kind: MoveKind::Reorder,
                ..old.retarget(new.target, new.elect)
            },
            (_, new) if old.only_elects() => new.unwrap_or_else(|| old.clone()),
            (Ok(_), Some(new)) => old.retarget(new.target, new.elect),
            (Ok(partition), None) => {
                // A completed election stays in the plan, in case the plan is applied again.
                let was_elected = old.elect
                    && partition.replicas != old.original
                    && partition.leader.as_ref() == partition.replicas.first();
                old.retarget(partition.replicas.clone(), was_elected)
            }
            // The plan has not been seen to change this list, as after a refusal.
            (Err(Obstacle::Reordered), new)
                if !self.is_drain() && !old.applied && old.earlier_targets.is_empty() =>
            {
                return Ok(new);
            }
            (Err(Obstacle::Reordered), _) if !self.is_drain() => {
                let partition = format!("{}-{}", old.topic, old.partition);
                return Err(PlanError::Reordered(partition));
            }
            // The original is the list that a drain really replaces.
            (Err(Obstacle::Reordered), Some(new))
                if !old.applied && new.original.last() != old.target.last() =>
            {
                new
            }
            (Err(Obstacle::Reordered), Some(new)) => Move {
                found: Some(new.original),
                applied: false,
                ..old.retarget(new.target, new.elect)
            },
            (Err(obstacle), Some(new)) if obstacle.is_obsolete() => new,
            // This move is neither needed nor restorable, and would fail every repetition.
            (Err(Obstacle::Reassigned), None) if !self.is_unrelated(old, cluster) => {
                return Ok(None);
            }
            (Err(_), _) => old.clone(),
        };
        Ok(Some(merged))
    }
}
