//! The changes that a paced run has yet to make, and their order.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_plan::pacing::Activity;
use klamm_plan::{Effect, Obstacle};

use super::{PacedWork, Pacer, name_of};
use crate::leadership::moves::screening::skip_changes;
use crate::leadership::read::view::Reading;
use crate::{BrokerId, MAX_ELECTIONS_PER_REQUEST};

/// The open changes of a run, one for each partition. The next wave is at the front.
pub(super) struct Queue<'c, C> {
    changes: Vec<&'c C>,
    /// The changes that reorder only followers. They wait until no trial can follow, because they
    /// could make a broker that fails it the next in line for a failover.
    last: Vec<&'c C>,
    wave_len: usize,
    /// The maximum length of a wave.
    batch_size: NonZeroUsize,
}

impl<'c, C> Queue<'c, C> {
    pub(super) fn new(
        work: &impl PacedWork<Change = C>,
        changes: &[&'c C],
        batch_size: NonZeroUsize,
    ) -> Self {
        let (last, changes) = changes
            .iter()
            .partition(|change| work.effect(change) == Some(Effect::ReordersFollowers));
        Self {
            changes,
            last,
            wave_len: 0,
            batch_size,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.last.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.changes.len() + self.last.len()
    }

    /// Returns the open changes, including those of the wave, but not those that come last.
    pub(super) fn all(&self) -> &[&'c C] {
        &self.changes
    }

    pub(super) fn wave(&self) -> &[&'c C] {
        &self.changes[..self.wave_len]
    }

    /// Chooses the wave that is likely to follow, so that a read can be limited to it.
    pub(super) fn predict_wave(
        &mut self,
        work: &impl PacedWork<Change = C>,
        pacer: &Pacer,
        admitted: &BTreeSet<BrokerId>,
    ) {
        if self.changes.is_empty() {
            self.changes.append(&mut self.last);
        }
        self.wave_len =
            arrange(work, pacer, admitted, &mut self.changes).min(self.batch_size.get());
    }

    /// Removes the changes that can be decided on `reading`. A partial reading covers only the
    /// predicted wave. The caller returns them through [`Self::form_wave`].
    pub(super) fn take_covered(&mut self, reading: &Reading) -> Vec<&'c C> {
        let covered = if reading.is_partial() {
            self.wave_len
        } else {
            self.changes.len()
        };
        self.wave_len = 0;
        self.changes.drain(..covered).collect()
    }

    /// Forms the wave from the `ready` changes. Those that the gate has `held` go to the back. If
    /// none is ready, they stay in front, because the gate is waiting for them.
    pub(super) fn form_wave(
        &mut self,
        work: &impl PacedWork<Change = C>,
        pacer: &Pacer,
        admitted: &BTreeSet<BrokerId>,
        mut ready: Vec<&'c C>,
        held: Vec<&'c C>,
    ) {
        let unread = std::mem::take(&mut self.changes);
        if ready.is_empty() {
            self.changes = [held, unread].concat();
            return;
        }

        self.wave_len = arrange(work, pacer, admitted, &mut ready).min(self.batch_size.get());
        self.changes = [ready, unread, held].concat();
    }

    /// Removes the wave, except for its `unfinished` changes.
    pub(super) fn finish_wave(&mut self, unfinished: Vec<&'c C>) {
        self.changes.splice(..self.wave_len, unfinished);
        self.wave_len = 0;
    }

    /// Removes the change that a trial makes. This dissolves the wave.
    pub(super) fn remove(&mut self, change: &C) {
        self.changes.retain(|open| !std::ptr::eq(*open, change));
        self.wave_len = 0;
    }

    /// Undoes [`Self::remove`].
    pub(super) fn reopen(&mut self, change: &'c C) {
        self.changes.push(change);
    }

    /// Removes the changes for which `find_obstacle` returns one, and records them as skipped. This
    /// dissolves the wave.
    pub(super) fn skip<W: PacedWork<Change = C>>(
        &mut self,
        work: &mut W,
        find_obstacle: impl Fn(&W, &C) -> Option<Obstacle>,
    ) {
        skip_changes(work, &mut self.changes, &find_obstacle);
        skip_changes(work, &mut self.last, &find_obstacle);
        self.wave_len = 0;
    }
}

/// Moves the next wave to the front of `changes`, and returns its length. The changes that need no
/// pacing come first, in waves of their own. The partitions of a paced wave have one activity.
fn arrange<W: PacedWork>(
    work: &W,
    pacer: &Pacer,
    admitted: &BTreeSet<BrokerId>,
    changes: &mut Vec<&W::Change>,
) -> usize {
    // A drained broker may be about to stop, so no trial may delay the other successors.
    let needs_trial = |change: &&W::Change| {
        work.must_wait(change)
            && work
                .new_leader(change)
                .is_some_and(|id| !admitted.contains(&id))
    };
    let mut after_trial = Vec::new();
    if work.is_drain() && !changes.iter().all(needs_trial) {
        after_trial.extend(changes.extract_if(.., |change| needs_trial(change)));
    }

    let mut urgent = Vec::new();
    let mut quiet = Vec::new();
    let mut written = Vec::new();
    for change in changes.drain(..) {
        if !work.must_wait(change) {
            urgent.push(change);
        } else if pacer.schedule.activity(&name_of::<W>(change)) == Activity::Quiet {
            quiet.push(change);
        } else {
            written.push(change);
        }
    }

    // The quiet partitions move while their broker leads no written ones: last in a drain, and
    // otherwise first.
    let is_written_next = quiet.is_empty() || (work.is_drain() && !written.is_empty());
    let (activity, mut next, later) = if is_written_next {
        (Activity::Written, written, quiet)
    } else {
        (Activity::Quiet, quiet, written)
    };

    let wave_len = if urgent.is_empty() && !next.is_empty() {
        pacer
            .arrange_rounds(activity, &mut next, |change| work.new_leader(change))
            .min(MAX_ELECTIONS_PER_REQUEST)
    } else {
        urgent.len()
    };
    *changes = [urgent, next, later, after_trial].concat();
    wave_len
}
