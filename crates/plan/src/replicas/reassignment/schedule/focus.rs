//! Selects the partitions that a round must read, so that its cost follows the running copies
//! instead of the cluster. A partition takes a step only on a view that has read it.

use std::collections::BTreeSet;

use super::ReassignmentSchedule;
use crate::replicas::reassignment::relocation::Stage;
use crate::{PartitionId, View};

impl ReassignmentSchedule {
    /// Returns the partitions that are underway or next. Returns `None` if the next view must have
    /// all of them.
    pub fn focus(&self, view: &View) -> Option<BTreeSet<PartitionId>> {
        // Without write rates, every partition would count as written, and be copied slowly.
        if !self.options.pace || self.is_backing_out || !self.meter.has_rates() {
            return None;
        }

        // These can be many, and their hand-over begins with a complete view.
        let awaiting = self.awaiting_hand_over(view);
        let mut focus = self.next_copies(view);
        for relocation in self.relocations.values() {
            let may_change = relocation.is_underway()
                || matches!(relocation.stage, Stage::Misordered | Stage::Overruled);
            if may_change && !awaiting.contains(&relocation.id) {
                focus.insert(relocation.id.clone());
            }
        }
        focus.extend(view.dir_moves().map(|dir_move| dir_move.partition));
        for mover in self.movers.values() {
            focus.extend(mover.focus(view));
        }
        (!focus.is_empty()).then_some(focus)
    }
}

pub(super) fn is_current(focus: Option<&BTreeSet<PartitionId>>, id: &PartitionId) -> bool {
    focus.is_none_or(|focus| focus.contains(id))
}
