//! Empties log directories onto the other disks of their brokers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;
use thiserror::Error;

use super::Disks;
use crate::replicas::placement::{Filling, PlacementObstacle};
use crate::{BrokerStatus, LogDir, PartitionId, ReassignmentGoal, View};

/// Why a [log directory](ReassignmentGoal::remove_log_dirs) cannot be emptied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LogDirError {
    /// The broker is down or faulty, or the user may not describe its directories.
    #[error("broker {0} is down or faulty, or has not listed its log directories")]
    Unread(BrokerId),
    /// The broker has no directory with this path.
    #[error("broker {broker} has no log directory {path}, but {}", known.join(", "))]
    Unknown {
        /// The broker.
        broker: BrokerId,
        /// The requested path.
        path: String,
        /// The paths that the broker has.
        known: Vec<String>,
    },
    /// This directory of the broker has failed.
    #[error("log directory {1} of broker {0} is offline")]
    Offline(BrokerId, String),
    /// The broker is already moving a replica between its directories.
    #[error("broker {0} is already moving replicas between its log directories")]
    Moving(BrokerId),
    /// All other directories of the broker are cordoned, or are to be emptied too.
    #[error("broker {0} has no other log directory that accepts replicas")]
    NoDestination(BrokerId),
    /// The broker is older than Kafka 3.3.
    #[error("broker {0} does not report its free space")]
    UnknownSpace(BrokerId),
}

impl ReassignmentGoal {
    /// Whether the goal empties this directory.
    pub fn removes_log_dir(&self, broker: BrokerId, dir: &LogDir) -> bool {
        let mut removed = self.remove_log_dirs.iter();
        removed.any(|(id, path)| *id == broker && dir.has_path(path))
    }

    /// Fails unless each directory to empty exists, and its broker can move replicas to another.
    pub fn require_log_dirs(&self, view: &View) -> Result<(), LogDirError> {
        for &(broker, ref path) in &self.remove_log_dirs {
            let dirs = view
                .brokers
                .get(&broker)
                .filter(|state| state.status == BrokerStatus::Responding)
                .and_then(|state| state.log_dirs.as_ref())
                .ok_or(LogDirError::Unread(broker))?;
            if !dirs.iter().any(|dir| dir.has_path(path)) {
                return Err(LogDirError::Unknown {
                    broker,
                    path: path.clone(),
                    known: dirs.iter().map(|dir| dir.path.clone()).collect(),
                });
            }

            if let Some(dir) = dirs.iter().find(|dir| dir.error.is_some()) {
                return Err(LogDirError::Offline(broker, dir.path.clone()));
            }
            if dirs.iter().any(|dir| !dir.future_replicas.is_empty()) {
                return Err(LogDirError::Moving(broker));
            }
            if dirs
                .iter()
                .all(|dir| dir.is_cordoned || self.removes_log_dir(broker, dir))
            {
                return Err(LogDirError::NoDestination(broker));
            }
            if dirs.iter().any(|dir| dir.usable_bytes.is_none()) {
                return Err(LogDirError::UnknownSpace(broker));
            }
        }
        Ok(())
    }

    /// Iterates over the directories to empty. One that is `None` was not listed, or is offline.
    pub fn removed_log_dirs<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = (BrokerId, &'a str, Option<&'a LogDir>)> {
        self.remove_log_dirs.iter().map(|(id, path)| {
            let mut dirs = view.reported_dirs(*id).iter();
            let dir = dirs.find(|dir| dir.has_path(path) && dir.error.is_none());
            (*id, path.as_str(), dir)
        })
    }
}

/// Returns the moves that empty the directories of `goal`, or else all partitions that cannot move,
/// by obstacle.
pub(crate) fn empty_log_dirs(
    view: &View,
    goal: &ReassignmentGoal,
) -> Result<Filling, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    let mut filling = Filling::default();
    let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut all_disks = Disks::of_brokers(view);

    let brokers: BTreeSet<_> = goal.remove_log_dirs.iter().map(|&(id, _)| id).collect();
    for broker in brokers {
        let is_removed = |dir: &LogDir| goal.removes_log_dir(broker, dir);
        let mut disks = all_disks.remove(&broker).filter(Disks::permit_moves);
        if let Some(disks) = &mut disks {
            disks.close(is_removed);
        }

        let dirs = view.reported_dirs(broker).iter();
        let mut logs: Vec<_> = dirs
            .filter(|dir| is_removed(dir))
            .flat_map(|dir| &dir.replicas)
            .filter(|((name, index), _)| goal.selects(name, *index))
            .collect();
        logs.sort_by_key(|&(_, bytes)| Reverse(bytes));

        for (id, &bytes) in logs {
            if let Err(obstacle) = move_away(view, broker, disks.as_mut(), id, bytes) {
                obstacles.entry(obstacle).or_default().insert(id.clone());
            }
        }
        if let Some(disks) = &disks {
            filling.name_directories(broker, disks);
            filling.fullest_disks.insert(broker, disks.fullest_disk());
        }
    }

    if !obstacles.is_empty() {
        return Err(obstacles);
    }
    filling.list_moved_partitions(view);
    Ok(filling)
}

fn move_away(
    view: &View,
    broker: BrokerId,
    disks: Option<&mut Disks<'_>>,
    id: &PartitionId,
    bytes: u64,
) -> Result<(), PlacementObstacle> {
    if view.brokers[&broker].hidden.contains(id) {
        return Err(PlacementObstacle::Hidden);
    }
    // The broker is about to delete any other log.
    let partition = view.cluster.partition(&id.0, id.1);
    let Some(partition) = partition.filter(|partition| partition.replicas.contains(&broker)) else {
        return Ok(());
    };
    // A move needs no other broker, but a reassignment may be about to remove the replica.
    if partition.reassigning {
        return Err(PlacementObstacle::Reassigning);
    }

    let disks = disks.ok_or(PlacementObstacle::UnusableBroker(broker))?;
    if !disks.add_new(id.clone(), bytes) {
        return Err(PlacementObstacle::NoDiskSpace(broker));
    }
    disks.remove_stored(id);
    Ok(())
}

impl Disks<'_> {
    fn close(&mut self, is_closed: impl Fn(&LogDir) -> bool) {
        for disk in &mut self.disks {
            disk.open_dirs.retain(|&dir| !is_closed(&self.dirs[dir]));
        }
    }
}
