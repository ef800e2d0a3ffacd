//! The changes that a paced run has yet to make, and their order.

use std::num::NonZeroUsize;

use klamm_plan::Obstacle;

use super::{PacedWork, Pacer, name_of};
use crate::leadership::moves::screening::skip_elections;
use crate::leadership::pacing::Activity;
use crate::leadership::read::view::Reading;
use crate::{BrokerId, MAX_ELECTIONS_PER_REQUEST};

/// The open changes of a run, one for each partition. The next wave is at the front.
pub(super) struct Queue<'c, C> {
    changes: Vec<&'c C>,
    wave_len: usize,
    /// The maximum length of a wave.
    batch_size: NonZeroUsize,
}

impl<'c, C> Queue<'c, C> {
    pub(super) fn new(changes: &[&'c C], batch_size: NonZeroUsize) -> Self {
        Self {
            changes: changes.to_vec(),
            wave_len: 0,
            batch_size,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the open changes, including those of the wave.
    pub(super) fn all(&self) -> &[&'c C] {
        &self.changes
    }

    pub(super) fn wave(&self) -> &[&'c C] {
        &self.changes[..self.wave_len]
    }

    /// Chooses the wave that is likely to follow, so that a read can be limited to it.
    pub(super) fn predict_wave(&mut self, work: &impl PacedWork<Change = C>, pacer: &Pacer) {
        self.wave_len = arrange(work, pacer, &mut self.changes).min(self.batch_size.get());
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
        mut ready: Vec<&'c C>,
        held: Vec<&'c C>,
    ) {
        let unread = std::mem::take(&mut self.changes);
        if ready.is_empty() {
            self.changes = [held, unread].concat();
            return;
        }

        self.wave_len = arrange(work, pacer, &mut ready).min(self.batch_size.get());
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

    /// Removes the elections of `broker`, and records them as skipped. This dissolves the wave.
    pub(super) fn skip(
        &mut self,
        work: &mut impl PacedWork<Change = C>,
        broker: BrokerId,
        obstacle: Obstacle,
    ) {
        skip_elections(work, &mut self.changes, broker, obstacle);
        self.wave_len = 0;
    }
}

/// Moves the next wave to the front of `changes`, and returns its length. The changes that need no
/// pacing come first, in waves of their own. The partitions of a paced wave have one activity.
fn arrange<W: PacedWork>(work: &W, pacer: &Pacer, changes: &mut Vec<&W::Change>) -> usize {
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
    *changes = [urgent, next, later].concat();
    wave_len
}
