//! Moves of replicas between the log directories of one broker (KIP-113).
//!
//! The broker copies the replica into a *future* log, and then replaces the current one. The
//! controller lists no reassignment for that, and only DescribeLogDirs shows it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use crate::TemporaryConfig::DirRate;
use crate::{LogDir, PartitionId, ReassignmentJournal, Unverified, View};

/// One broker's replica of a partition.
pub type ReplicaId = (PartitionId, BrokerId);

/// The path of a log directory for each replica.
pub type ReplicaDirs = BTreeMap<ReplicaId, String>;

/// A move between two log directories.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirMove {
    /// The partition.
    pub partition: PartitionId,
    /// The broker that has both directories.
    pub broker: BrokerId,
    /// The directory of the current log, unless that is offline.
    pub source: Option<String>,
    /// The directory of the future log.
    pub destination: String,
    /// The size of the current log.
    pub bytes: u64,
    /// The size of the future log.
    pub copied_bytes: u64,
}

impl DirMove {
    /// Describes the move of a replica to `destination`, whether or not it has started.
    pub(crate) fn new(
        broker: BrokerId,
        dirs: &[LogDir],
        partition: &PartitionId,
        destination: &str,
    ) -> Self {
        let source = current_dir(dirs, partition);
        let future = find_dir(dirs, destination).and_then(|dir| dir.future_replicas.get(partition));
        Self {
            partition: partition.clone(),
            broker,
            source: source.map(|dir| dir.path.clone()),
            destination: destination.to_owned(),
            bytes: source.map_or(0, |dir| dir.replicas[partition]),
            copied_bytes: future.copied().unwrap_or_default(),
        }
    }

    /// Iterates over the moves that a broker's `dirs` show.
    pub fn running(broker: BrokerId, dirs: &[LogDir]) -> impl Iterator<Item = Self> {
        dirs.iter().flat_map(move |dir| {
            let partitions = dir.future_replicas.keys();
            partitions.map(move |partition| Self::new(broker, dirs, partition, &dir.path))
        })
    }

    /// Returns the replica that moves.
    pub fn replica(&self) -> ReplicaId {
        (self.partition.clone(), self.broker)
    }

    /// Says why the move can neither finish nor be cancelled, if so.
    pub fn obstacle(&self) -> Option<&'static str> {
        let cause = "the replica's current log directory is offline";
        self.source.is_none().then_some(cause)
    }

    pub(super) fn remaining_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.copied_bytes)
    }
}

impl View {
    /// Iterates over the running moves between log directories, whichever tool has started them.
    pub fn dir_moves(&self) -> impl Iterator<Item = DirMove> {
        let brokers = self.brokers.keys();
        brokers.flat_map(|&id| DirMove::running(id, self.reported_dirs(id)))
    }

    /// Returns an item for each stopped broker that may resume the move of a selected replica. Only
    /// the `journal` and the disks of the other brokers show that it may have several directories.
    pub fn unknown_dir_moves(
        &self,
        journal: &ReassignmentJournal,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Vec<Unverified> {
        let mut stopped = BTreeSet::new();
        for (name, _, partition) in self.cluster.partitions() {
            let down = partition
                .replicas
                .iter()
                .filter(|id| !self.brokers.contains_key(id));
            stopped.extend(down.filter(|_| is_selected(name, partition.index)));
        }

        let has_several_dirs = self
            .brokers
            .keys()
            .any(|&id| self.reported_dirs(id).len() > 1);
        stopped.retain(|id: &BrokerId| {
            has_several_dirs || journal.configs().any(|config| *config == DirRate(id.0))
        });

        let item = |id| {
            let subject = format!("that broker {id} has no move between its log directories");
            Unverified::new(Some(id), subject, "it is down, and would resume one")
        };
        stopped.into_iter().map(item).collect()
    }

    /// Returns a broker's log directories, or none if it has not reported them.
    pub fn reported_dirs(&self, broker: BrokerId) -> &[LogDir] {
        let state = self.brokers.get(&broker);
        let dirs = state.and_then(|state| state.log_dirs.as_deref());
        dirs.unwrap_or_default()
    }

    /// Returns the directory that lists the current log of a replica.
    pub fn replica_dir(&self, (partition, broker): &ReplicaId) -> Option<&LogDir> {
        current_dir(self.reported_dirs(*broker), partition)
    }
}

pub(super) fn current_dir<'a>(dirs: &'a [LogDir], partition: &PartitionId) -> Option<&'a LogDir> {
    dirs.iter().find(|dir| dir.replicas.contains_key(partition))
}

pub(super) fn find_dir<'a>(dirs: &'a [LogDir], path: &str) -> Option<&'a LogDir> {
    dirs.iter().find(|dir| dir.path == path)
}
