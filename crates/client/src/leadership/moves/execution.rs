//! The result of executing a plan, and whether it has reached the plan's goal.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Leadership, Move, Obstacle, Operation, Plan, View};

use crate::leadership::{Admission, Outcome};
use crate::{BrokerId, TopicPartition};

/// The result of executing a plan, completely or in part.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Execution {
    /// The executed plan, updated to record which changes have finished.
    pub plan: Plan,
    /// The cluster before the execution.
    pub before: Cluster,
    /// The cluster as it was last observed.
    pub after: Cluster,
    /// One outcome for each of [`Plan::moves`].
    pub outcomes: Vec<Outcome>,
    /// The last view, whose cluster is [`Self::after`].
    pub view: View,
    /// The brokers whose election was requested although they were more than a second behind.
    pub lagging_leaders: BTreeSet<BrokerId>,
    /// The decisions of a paced run about the brokers that were not known to work as leaders.
    pub admissions: Vec<Admission>,
    /// The partitions of a run whose new leader has had no admission, because it has replaced a
    /// leader that did not work. A forecast and a [handover](crate::leadership::Handover) list
    /// none.
    pub waived_trials: BTreeSet<TopicPartition>,
    /// The results of the brokers whose [unfit](Admission::unfit) replicas the run puts last. They
    /// do not fail it.
    pub followers: Vec<Admission>,
}

impl Execution {
    /// Whether the plan has reached its goal: every move [is settled](Self::is_settled), every new
    /// leader was admitted, and a drain has no [remaining leadership](Self::remaining_leaderships).
    /// A [handover](crate::leadership::Handover) leaves those to Kafka.
    pub fn is_complete(&self, is_selected: impl Fn(&str, i32) -> bool) -> bool {
        let mut moves = self.plan.moves().iter().zip(&self.outcomes);
        moves.all(|(change, outcome)| self.is_settled(change, outcome))
            && self.admissions.iter().all(Admission::is_admitted)
            && (self.plan.is_handover() || self.remaining_leaderships(is_selected).is_empty())
    }

    /// Whether a move is in its planned state, or is blocked by an event that does not affect the
    /// plan's goal.
    pub fn is_settled(&self, change: &Move, outcome: &Outcome) -> bool {
        matches!(
            outcome,
            Outcome::Changed | Outcome::NotNeeded | Outcome::Skipped(Obstacle::TopicDeleted)
        ) || self.plan.is_unrelated(change, &self.after)
    }

    /// Says why a move that is not settled has not happened.
    pub(crate) fn describe_omission(change: &Move, outcome: &Outcome) -> String {
        let cause = outcome.cause();
        let cause = cause.as_deref().unwrap_or("the change was not observed");
        format!("{}-{}: {cause}", change.topic, change.partition)
    }

    /// Lists the partitions that the brokers of a drain still lead, among those whose topic name
    /// and index satisfy `is_selected`. The plan omits hidden partitions and those created later.
    pub fn remaining_leaderships(
        &self,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Vec<Leadership> {
        let mut led = match self.plan.operation() {
            Operation::Drain(brokers) if !self.plan.is_restore() => self.view.leaderships(brokers),
            _ => Vec::new(),
        };
        led.retain(|leadership| {
            let (topic, index) = &leadership.partition;
            is_selected(topic, *index)
        });
        led
    }
}
