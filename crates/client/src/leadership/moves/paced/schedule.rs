//! Divides the elections of a paced run into those of written and of quiet partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::pacing::{Activity, Pacing, Rounds, SMALL_MOVE};
use klamm_plan::{Cluster, View};
use tokio::time::Instant;

use super::quiet::find_quiet;
use crate::leadership::moves::LeaderChange;
use crate::{Admin, TopicPartition};

/// The quiet partitions of a run, and the rounds of each [`Activity`].
pub(super) struct Schedule {
    /// `None` until the sample has been taken. Meanwhile, every partition counts as written.
    quiet: Option<BTreeSet<TopicPartition>>,
    written_rounds: Rounds,
    quiet_rounds: Rounds,
}

impl Schedule {
    /// Returns the schedule of a move with this many `elections`. A small move is not sampled.
    pub(super) fn new(elections: usize) -> Self {
        Self {
            quiet: (elections <= SMALL_MOVE).then(BTreeSet::new),
            written_rounds: Rounds::new(Activity::Written, elections),
            quiet_rounds: Rounds::new(Activity::Quiet, 0),
        }
    }

    pub(super) fn needs_sample(&self) -> bool {
        self.quiet.is_none()
    }

    /// Finds the quiet partitions among `changes`. This must precede the first round.
    pub(super) async fn sample(&mut self, admin: &Admin, view: &View, changes: &[LeaderChange]) {
        let quiet = find_quiet(admin, view, changes).await;
        self.written_rounds = Rounds::new(Activity::Written, changes.len() - quiet.len());
        self.quiet = Some(quiet);
    }

    pub(super) fn activity(&self, name: &TopicPartition) -> Activity {
        match &self.quiet {
            Some(quiet) if quiet.contains(name) => Activity::Quiet,
            _ => Activity::Written,
        }
    }

    pub(super) fn rounds(&self, activity: Activity) -> &Rounds {
        match activity {
            Activity::Written => &self.written_rounds,
            Activity::Quiet => &self.quiet_rounds,
        }
    }

    pub(super) fn rounds_mut(&mut self, activity: Activity) -> &mut Rounds {
        match activity {
            Activity::Written => &mut self.written_rounds,
            Activity::Quiet => &mut self.quiet_rounds,
        }
    }

    /// Counts the elections that are still to be requested, for [`Self::time_left`].
    pub(super) fn count_open(&mut self, changes: &[LeaderChange]) {
        let is_quiet = |change: &&LeaderChange| self.activity(&change.name) == Activity::Quiet;
        let (quiet, written): (Vec<_>, Vec<_>) = changes.iter().partition(is_quiet);
        self.written_rounds.count_open(&written);
        self.quiet_rounds.count_open(&quiet);
    }

    pub(super) fn time_left(&self, pacing: Pacing) -> Duration {
        self.written_rounds.time_left(pacing) + self.quiet_rounds.time_left(pacing)
    }
}

/// Estimates how long a paced run needs to change the leaders of `before` to those of `after`,
/// apart from waits and admissions. `view` describes the brokers.
///
/// Like the run, this looks for quiet partitions in a large move, for up to three seconds.
pub async fn estimate_paced_time(
    admin: &Admin,
    view: &View,
    before: &Cluster,
    after: &Cluster,
) -> Duration {
    let changes = before.partitions().filter_map(|(topic, _, old)| {
        let new = after.partition(topic, old.index)?;
        let is_paced = new.leader != old.leader && !view.needs_new_leader(old);
        is_paced.then(|| LeaderChange {
            name: TopicPartition::new(topic.clone(), old.index),
            from: old.leader,
            to: new.leader,
        })
    });
    let changes: Vec<_> = changes.collect();

    let mut schedule = Schedule::new(changes.len());
    let mut sample_time = Duration::ZERO;
    if schedule.needs_sample() {
        let started = Instant::now();
        schedule.sample(admin, view, &changes).await;
        sample_time = started.elapsed();
    }

    schedule.count_open(&changes);
    sample_time + schedule.time_left(Pacing::of(view))
}
