//! Why a running reassignment cannot finish, and whether it is safe to cancel.

mod configs;
mod dir_move;
mod effort;
mod execution;
mod goal;
mod journal;
mod meter;
mod mover;
mod relocation;
mod room;
mod schedule;
mod throttle;
mod window;

use std::time::Duration;

use klamm_protocol::BrokerId;

pub use configs::{ConfigUpdates, ConfigValues, TemporaryConfig};
pub use dir_move::{DirMove, ReplicaDirs, ReplicaId};
pub use effort::ReassignmentEffort;
pub use execution::{ReassignmentPlan, ReassignmentState, WaitCause};
pub(crate) use execution::{require_min_isr, require_successors};
pub use goal::ReassignmentGoal;
pub use journal::{ReassignmentJournal, UnrecordedMinIsr};
pub use schedule::{
    DirObstacle, DirObstacles, HandOver, MoveSupport, ReassignmentSchedule, Removal,
    ScheduleOptions, SuspendedRetention,
};
pub use throttle::{AdaptiveThrottle, CommitProbe, ProbeKind, Slowdown};

use crate::{Partition, PartitionId, Reassignment, View};

/// A throttled copy advances in bursts, so a shorter time without a gain means nothing.
const STALL: Duration = Duration::from_secs(60);

impl Reassignment {
    /// Says why this reassignment of partition `id` cannot finish, if `view` shows a reason.
    ///
    /// The controller waits for the new replicas to join the ISR, and for all target replicas if
    /// the replication factor shrinks.
    pub fn obstacle(&self, view: &View, (topic, index): &PartitionId) -> Option<String> {
        let partition = view.cluster.partition(topic, *index)?;
        if partition.is_offline() {
            return Some("the partition is offline".to_owned());
        }

        let shrinks = self.adding.len() < self.removing.len();
        let is_awaited = |id: &BrokerId| {
            let is_needed = self.adding.contains(id) || shrinks;
            is_needed && !self.removing.contains(id) && !partition.reported_isr.contains(id)
        };
        let awaited = partition.replicas.iter().copied().filter(is_awaited);

        partition
            .leader
            .into_iter()
            .chain(awaited)
            .find_map(|id| fault(view, partition, id))
    }

    /// Says why cancelling this reassignment of partition `id` is unsafe, if it is. If a new
    /// replica is in sync, `view` must have the topic's min ISR.
    ///
    /// A cancellation deletes the new replicas even if they have the best surviving logs. Kafka
    /// refuses that only if unclean elections are disabled, and only once the other brokers have
    /// left the ISR. If they are enabled, cancelling also runs one on an offline partition.
    pub fn cancellation_hazard(&self, view: &View, (topic, index): &PartitionId) -> Option<String> {
        let Some(partition) = view.cluster.partition(topic, *index) else {
            return Some("this user cannot describe the topic, so its ISR is unknown".into());
        };

        let isr = &partition.reported_isr;
        let is_new = |id: &BrokerId| self.adding.contains(id);
        let original: Vec<_> = partition
            .replicas
            .iter()
            .copied()
            .filter(|id| !is_new(id))
            .collect();

        // The fault of each original replica that is in sync, if it has one.
        let mut faults = Vec::new();
        for &id in original.iter().filter(|id| isr.contains(id)) {
            // A leader that the new replicas cannot reach counts as hung, but has the only whole
            // log.
            let is_cut_off = *isr == [id]
                && view
                    .brokers
                    .get(&id)
                    .is_some_and(|broker| broker.serves_no_follower);
            faults.push(fault(view, partition, id).filter(|_| !is_cut_off));
        }

        let Some(first_fault) = faults.first() else {
            return Some("no original replica is in sync, so cancelling could lose records".into());
        };
        if partition.is_offline() {
            return Some("the partition is offline, so cancelling could lose records".into());
        }

        let working = faults.iter().filter(|fault| fault.is_none()).count();
        if let Some(fault) = first_fault {
            // The first of these replicas succeeds a leader that is removed.
            if partition.leader.as_ref().is_some_and(is_new) {
                return Some(format!("{fault}, and would become the leader"));
            }
            if working == 0 {
                return Some(format!(
                    "{fault}, and only new replicas may have a working copy of its records"
                ));
            }
        }

        // Kafka caps the min ISR at the number of replicas.
        let min_isr = view.cluster.topics[topic].min_isr.min(original.len());
        if working < min_isr && isr.iter().any(is_new) {
            return Some(format!(
                "without the new replicas, the partition would be under min ISR {min_isr}"
            ));
        }
        None
    }
}

/// Explains why a replica can neither copy nor serve the partition, if so.
fn fault(view: &View, partition: &Partition, broker: BrokerId) -> Option<String> {
    match view.status(broker) {
        // A broker that lacks this client's listener is unlisted, but remains in the ISR.
        None if partition.reported_isr.contains(&broker) && !partition.is_offline() => None,
        None => Some(format!("broker {broker} is down")),
        Some(status) if !status.is_usable() => {
            Some(format!("broker {broker} is {}", status.name()))
        }
        Some(_) if partition.offline.contains(&broker) => {
            Some(format!("the log directory on broker {broker} is offline"))
        }
        Some(_) => None,
    }
}
