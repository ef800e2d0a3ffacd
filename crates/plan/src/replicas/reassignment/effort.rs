//! What executing some assignments takes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::{Assignment, LogSize, View};

/// The copies and the leader changes of some assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReassignmentEffort {
    /// What all new replicas copy together.
    pub size: LogSize,
    /// The partitions for which the run elects another leader.
    pub leader_changes: usize,
    /// The partitions that keep their leader, and get a preferred leader that needs no trial. Only
    /// a later election changes their leaders.
    pub preferred_changes: usize,
    /// The most bytes that one broker sends, or that one receives.
    busiest_bytes: u64,
}

impl ReassignmentEffort {
    /// Adds up assignments that have yet to start.
    pub fn new(view: &View, assignments: &[Assignment]) -> Self {
        let mut effort = Self {
            size: LogSize::Known(0),
            leader_changes: 0,
            preferred_changes: 0,
            busiest_bytes: 0,
        };
        let mut sent: BTreeMap<Option<BrokerId>, u64> = BTreeMap::new();
        let mut received: BTreeMap<BrokerId, u64> = BTreeMap::new();

        // As in the run, a broker is proven only by the partitions outside the file.
        let listed: BTreeSet<_> = assignments.iter().map(|it| &it.partition).collect();
        let proven = view
            .proven_leaders(|name, partition| !listed.contains(&(name.clone(), partition.index)));

        for assignment in assignments {
            let (name, index) = &assignment.partition;
            let Some(now) = view.cluster.partition(name, *index) else {
                continue;
            };
            let target = &assignment.replicas;
            let promoted = target.first().copied().filter(|&first| {
                now.preferred_leader() != Some(first) && now.leader != Some(first)
            });
            let needs_trial = |id| !now.replicas.contains(&id) || !proven.contains(&id);
            let loses_leader = now.leader.is_some_and(|id| !target.contains(&id));
            if loses_leader || promoted.is_some_and(needs_trial) {
                effort.leader_changes += 1;
            } else if promoted.is_some() {
                effort.preferred_changes += 1;
            }

            let size = view.partition_size(&assignment.partition);
            for &id in &assignment.adding {
                effort.size = effort.size + size;
                let sender = sent.entry(now.leader).or_default();
                for sum in [sender, received.entry(id).or_default()] {
                    *sum = sum.saturating_add(size.lower_bound());
                }
            }
        }

        let totals = sent.into_values().chain(received.into_values());
        effort.busiest_bytes = totals.max().unwrap_or_default();
        effort
    }

    /// Returns the time that the busiest broker needs for its copies, at a throttle in bytes per
    /// second. Writes to the partitions, trials and leader changes add to it.
    pub fn copy_time(&self, throttle: u64) -> Duration {
        Duration::from_secs(self.busiest_bytes.div_ceil(throttle.max(1)))
    }
}
