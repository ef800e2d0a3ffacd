//! Construction of partition change records.
//!
//! These records differ from Apache Kafka's:
//!
//! - The ELR is in ascending order instead of hash set order, so its order alone is never a change.
//! - A partition that never had a known leader records no last known leader, where Kafka records
//!   -1.
//! - An unclean election always sets RECOVERING. Kafka keeps RECOVERED if the same change sets it,
//!   and when a reassignment is cancelled uncleanly.

use klamm_metadata::{
    LeaderRecoveryState, MetadataVersion, NO_LEADER_CHANGE, NO_RECOVERY_CHANGE, Partition, Place,
    Replicas,
};
use klamm_protocol::data::metadata::PartitionChangeRecord;
use klamm_protocol::{BrokerId, Uuid};

use crate::{Candidates, Election, ElectionKind};

#[cfg(test)]
mod tests;

/// The cluster and topic settings that govern a partition change.
#[derive(Clone, Copy, Debug)]
pub struct ChangeRules {
    /// The finalized `metadata.version`.
    pub metadata_version: MetadataVersion,
    /// Whether the eligible leader replicas (ELR) feature is enabled (KIP-966).
    pub elr_enabled: bool,
    /// The topic's `min.insync.replicas`, capped at the replication factor of its first partition.
    pub min_isr: usize,
    /// The policy that determines which replicas may be elected.
    pub election: ElectionKind,
}

/// A builder for a partition change. The resulting record contains only the changed fields.
#[derive(Clone, Debug)]
pub struct WantedChange<'a> {
    place: Place,
    partition: &'a Partition,
    rules: ChangeRules,
    isr: Replicas,
    replicas: Replicas,
    removing: Replicas,
    adding: Replicas,
    recovery: LeaderRecoveryState,
    unclean_shutdown: Option<BrokerId>,
    directory: Option<(BrokerId, Uuid)>,
}

/// A partition change record and the election result behind it.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The record to append to the metadata log.
    pub record: PartitionChangeRecord,
    /// The outcome of the election.
    pub election: Election,
}

impl<'a> WantedChange<'a> {
    /// Creates a builder whose target state is the partition's current state. If no setter is
    /// called, `build` only runs a leader election.
    pub fn new(place: Place, partition: &'a Partition, rules: ChangeRules) -> Self {
        Self {
            isr: partition.isr().clone(),
            replicas: partition.replicas().clone(),
            removing: partition.removing().clone(),
            adding: partition.adding().clone(),
            recovery: partition.recovery(),
            unclean_shutdown: None,
            directory: None,
            place,
            partition,
            rules,
        }
    }

    /// Sets the target ISR.
    pub fn isr(self, isr: Replicas) -> Self {
        Self { isr, ..self }
    }

    /// Sets the target assignment and the replicas being removed and added.
    pub fn assignment(self, replicas: Replicas, removing: Replicas, adding: Replicas) -> Self {
        Self {
            replicas,
            removing,
            adding,
            ..self
        }
    }

    /// Sets the target leader recovery state.
    pub fn recovery(self, recovery: LeaderRecoveryState) -> Self {
        Self { recovery, ..self }
    }

    /// Excludes a broker from the ELR, because it may have lost unflushed records.
    pub fn unclean_shutdown(self, broker: BrokerId) -> Self {
        let unclean_shutdown = Some(broker);
        Self {
            unclean_shutdown,
            ..self
        }
    }

    /// Sets a replica's log directory.
    pub fn directory(self, broker: BrokerId, id: Uuid) -> Self {
        let directory = Some((broker, id));
        Self { directory, ..self }
    }

    /// Runs the leader election and builds the partition change record. Returns `None` if nothing
    /// changes.
    ///
    /// `is_live` says whether a broker's replica can be elected; see [`Candidates::elect`].
    /// `default_dir` selects the log directory for a new replica on a broker.
    pub fn build(
        mut self,
        is_live: impl Fn(BrokerId) -> bool,
        default_dir: impl Fn(BrokerId) -> Uuid,
    ) -> Option<Change> {
        self.complete_reassignment();
        let elr = self.eligible();
        let candidates = Candidates {
            replicas: &self.replicas,
            isr: &self.isr,
            elr: &elr,
            last_known_elr: self.partition.last_known_elr(),
            leader: self.partition.leader(),
            recovery: self.recovery,
            elr_enabled: self.rules.elr_enabled,
        };
        let election = candidates.elect(self.rules.election, is_live);
        let record = self.record(&election, default_dir);
        let nothing = PartitionChangeRecord {
            topic_id: self.place.topic,
            partition_id: self.place.index.0,
            ..Default::default()
        };
        (record != nothing).then_some(Change { record, election })
    }

    /// Completes the reassignment if the ISR allows it. Every added replica must be in the ISR, and
    /// the final ISR must not be empty. If the replication factor decreases, every target replica
    /// must be in the ISR.
    fn complete_reassignment(&mut self) {
        if self.removing.is_empty() && self.adding.is_empty() {
            return;
        }
        let stays = |broker: BrokerId| !self.removing.contains(&broker);
        let (isr, replicas) = (self.isr.filtered(stays), self.replicas.filtered(stays));
        let shrinks = self.adding.len() < self.removing.len();
        let in_sync = isr.contains_all(&self.adding) && (!shrinks || isr.contains_all(&replicas));
        if in_sync && !isr.is_empty() && !replicas.is_empty() {
            self.isr = isr;
            self.replicas = replicas;
            self.removing = Replicas::NONE;
            self.adding = Replicas::NONE;
        }
    }

    /// Computes the eligible leader replicas (ELR) for the target ISR. While the ISR is smaller
    /// than min ISR, the high watermark cannot advance. Replicas that leave the ISR in that state
    /// therefore have every committed record, and join the ELR.
    fn eligible(&self) -> Replicas {
        let old = self.partition.elr();
        if !self.rules.elr_enabled {
            return old.clone();
        }
        if self.isr.len() >= self.rules.min_isr {
            return Replicas::NONE;
        }
        let mut eligible: Vec<BrokerId> = old
            .iter()
            .chain(self.partition.isr().iter())
            .copied()
            .collect();
        eligible.retain(|broker| {
            !self.isr.contains(broker)
                && self.replicas.contains(broker)
                && self.unclean_shutdown != Some(*broker)
        });
        eligible.sort_unstable();
        eligible.dedup();
        // ELR order is irrelevant, so a mere reordering must not produce a record.
        let eligible: Replicas = eligible.into_iter().collect();
        match eligible.len() == old.len() && eligible.contains_all(old) {
            true => old.clone(),
            false => eligible,
        }
    }

    fn record(
        &self,
        election: &Election,
        default_dir: impl Fn(BrokerId) -> Uuid,
    ) -> PartitionChangeRecord {
        let old = self.partition;
        let elr_enabled = self.rules.elr_enabled;
        let changed = |new: &Replicas, old: &Replicas| (new != old).then(|| new.to_wire());
        // Without ELR, an ISR is never empty: its last member stays in it.
        let isr =
            changed(&election.isr, old.isr()).filter(|_| elr_enabled || !election.isr.is_empty());
        let isr_shrinks = isr.is_some() && !election.isr.contains_all(old.isr());
        // Setting the leader, even to the same broker, bumps the leader epoch. After a replica is
        // removed, this makes clients and followers refresh their metadata.
        let leads = election.leader != old.leader()
            || election.how.is_unclean()
            || !self.replicas.contains_all(old.replicas())
            || isr_shrinks && self.rules.metadata_version.isr_shrink_bumps_leader_epoch();
        let elr = if elr_enabled {
            &election.elr
        } else {
            &Replicas::NONE
        };
        let last_known = changed(&election.last_known_elr, old.last_known_elr());
        PartitionChangeRecord {
            topic_id: self.place.topic,
            partition_id: self.place.index.0,
            isr,
            leader: if leads {
                election.leader.0
            } else {
                NO_LEADER_CHANGE
            },
            replicas: changed(&self.replicas, old.replicas()),
            removing_replicas: changed(&self.removing, old.removing()),
            adding_replicas: changed(&self.adding, old.adding()),
            leader_recovery_state: match election.recovery == old.recovery() {
                true => NO_RECOVERY_CHANGE,
                false => election.recovery.to_wire(),
            },
            directories: self.directories(default_dir),
            eligible_leader_replicas: changed(elr, old.elr()),
            last_known_elr: last_known.filter(|_| leads && elr_enabled),
            ..Default::default()
        }
    }

    fn directories(&self, default_dir: impl Fn(BrokerId) -> Uuid) -> Option<Vec<Uuid>> {
        if !self.rules.metadata_version.allows_directory_assignment() {
            return None;
        }
        let directory = |broker: &BrokerId| match self.directory {
            Some((assigned, id)) if assigned == *broker => id,
            _ => self
                .partition
                .directory(*broker)
                .unwrap_or_else(|| default_dir(*broker)),
        };
        let directories: Vec<Uuid> = self.replicas.iter().map(directory).collect();
        (directories != self.partition.directories()).then_some(directories)
    }
}
