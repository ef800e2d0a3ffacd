//! What a paced run needs from an election or a plan.

use klamm_plan::{Effect, Obstacle, Refusals, View};

use super::Pacer;
use crate::leadership::admission::DrainRecord;
use crate::leadership::moves::LeaderChange;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::find;
use crate::leadership::{Admission, Event, LeadershipError, topic_partition};
use crate::{BrokerId, TopicPartition};

/// Changes that [`run_paced`](super::run_paced) can make.
pub(crate) trait PacedWork: Work {
    /// Returns the last view. This must not be called before the first read.
    fn view(&self) -> &View;

    /// Like [`Self::view`].
    fn view_mut(&mut self) -> &mut View;

    /// The decisions of this run, which survive its cancellation.
    fn admissions(&mut self) -> &mut Vec<Admission>;

    /// Records that `change` is not made.
    fn skip(&mut self, change: &Self::Change, obstacle: Obstacle);

    /// Whether `change` has been skipped or rejected.
    fn has_failed(&self, change: &Self::Change) -> bool;

    /// Keeps Kafka from electing a `broker` that the run has just refused. A plan does that only at
    /// its end, because the new orders would block its own changes.
    async fn demote(&mut self, _broker: BrokerId) {}

    /// Completes the drains of earlier runs, once the first view has been read.
    async fn complete_drains(&mut self) {}

    /// Returns the file in which a take-back records its temporary order, if there is one.
    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        None
    }

    /// Returns the refusals that the run's plan records.
    fn refusals(&self) -> Refusals;

    fn save_refusals(&mut self, refusals: Refusals) -> Result<(), LeadershipError>;

    /// Whether the changes take all leadership from some brokers.
    fn is_drain(&self) -> bool {
        false
    }

    /// Whether `objection` rules out a `change` that does not elect its broker.
    fn is_held_back(&self, _change: &Self::Change, _objection: &Admission) -> bool {
        false
    }

    /// Returns the effect of `change` according to the last view, if it has one.
    fn effect(&self, change: &Self::Change) -> Option<Effect>;

    /// Whether `change` would be skipped although its new leader may lead.
    fn is_blocked(&self, _change: &Self::Change) -> bool {
        false
    }

    /// Whether the last view shows that `change` replaces a working leader, and therefore needs
    /// an admission and pacing.
    fn must_wait(&self, change: &Self::Change) -> bool;

    /// Whether the last view shows that `change` needs a preferred election.
    fn elects(&self, change: &Self::Change) -> bool;

    /// Returns the broker that `change` elects, unless the user may not describe the partition.
    fn new_leader(&self, change: &Self::Change) -> Option<BrokerId>;

    /// Like [`Work::apply`], but elects through `pacer`. Returns the changes that are still open
    /// because the wave ended early.
    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c Self::Change],
        pacer: &mut Pacer,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c Self::Change>, LeadershipError>;
}

/// Describes those of `changes` that are paced.
pub(super) fn leader_changes<W: PacedWork>(work: &W, changes: &[&W::Change]) -> Vec<LeaderChange> {
    changes
        .iter()
        .filter(|change| work.must_wait(change))
        .map(|change| {
            let name = name_of::<W>(change);
            LeaderChange {
                from: find(&work.view().cluster, &name).and_then(|partition| partition.leader),
                to: work.new_leader(change),
                name,
            }
        })
        .collect()
}

pub(crate) fn name_of<W: Work>(change: &W::Change) -> TopicPartition {
    topic_partition(&W::partition(change))
}
