//! Chooses the log directory of each new replica, and reads where it has landed.
//!
//! Kafka puts a new replica into the directory with the fewest partitions, whatever its free space,
//! unless AlterReplicaLogDirs has announced another one. A restart forgets that announcement, and
//! not every broker honours it. The copies to such a broker must fit into each of its directories.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{Lists, ReassignmentSchedule, revert};
use crate::replicas::reassignment::mover::{Mover, lacks_space};
use crate::replicas::reassignment::relocation::Stage;
use crate::replicas::reassignment::room::Room;
use crate::replicas::reassignment::window::Demand;
use crate::{LogSize, PartitionId, ReplicaDirs, View, WaitCause};

pub(super) type Rooms<'v> = BTreeMap<BrokerId, Room<'v>>;

/// The directory to announce for each new replica of a partition, if any, with its size.
pub(super) type Choices = Vec<(BrokerId, Option<String>, LogSize)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Landings {
    /// The directories of the running copies.
    announced: ReplicaDirs,
    /// The brokers that have rejected or ignored an announcement.
    unsupported: BTreeSet<BrokerId>,
    /// Why the run has cancelled each of these copies.
    pub(super) strays: BTreeMap<PartitionId, String>,
}

impl Landings {
    /// Chooses the directories of a copy. Fails with a broker that has no room, and the cause.
    pub(super) fn choose(
        &self,
        rooms: &Rooms<'_>,
        movers: &BTreeMap<BrokerId, Mover>,
        id: &PartitionId,
        demand: &Demand,
    ) -> Result<Choices, (BrokerId, WaitCause)> {
        let mut choices = Choices::new();
        for &(broker, size) in &demand.remaining {
            let Some(room) = rooms.get(&broker) else {
                continue;
            };
            let named = movers.get(&broker).and_then(|mover| mover.path_of(id));
            let path = self
                .choose_on(broker, room, named, size)
                .map_err(|cause| (broker, cause))?;
            choices.push((broker, path, size));
        }
        Ok(choices)
    }

    fn choose_on(
        &self,
        broker: BrokerId,
        room: &Room<'_>,
        named: Option<&str>,
        size: LogSize,
    ) -> Result<Option<String>, WaitCause> {
        let no_room = || format!("no log directory of broker {broker} has enough free space");

        if self.unsupported.contains(&broker) {
            room.fit_anywhere(size).require(broker, || {
                format!(
                    "the fullest log directory of broker {broker} has too little free space, and \
                     the broker may choose it"
                )
            })?;
            return Ok(None);
        }

        if let Some(path) = named {
            let Some(disk) = room.disk(path).filter(|disk| !disk.dir.is_cordoned) else {
                return Err(WaitCause::Other(format!(
                    "log directory {path} of broker {broker} is cordoned or offline"
                )));
            };
            disk.fit(size)
                .require(broker, || lacks_space(broker, path))?;
            return Ok(Some(path.to_owned()));
        }

        let is_measured = room
            .disks
            .iter()
            .all(|disk| disk.dir.usable_bytes.is_some());
        if room.disks.len() <= 1 || !is_measured {
            room.fit_anywhere(size).require(broker, no_room)?;
            return Ok(None);
        }

        let disk = room
            .emptiest(size)
            .ok_or_else(|| WaitCause::Other(no_room()))?;
        disk.fit(size).require(broker, no_room)?;
        Ok(Some(disk.dir.path.clone()))
    }

    pub(super) fn record(&mut self, rooms: &mut Rooms<'_>, id: &PartitionId, choices: Choices) {
        for (broker, path, size) in choices {
            if let Some(room) = rooms.get_mut(&broker) {
                room.charge(path.as_deref(), size);
            }
            if let Some(path) = path {
                self.announced.insert((id.clone(), broker), path);
            }
        }
    }
}

impl ReassignmentSchedule {
    /// Returns the directories to announce just before these `lists` are requested.
    pub fn announcements(&self, lists: &Lists) -> ReplicaDirs {
        let mut dirs = self.landings.announced.clone();
        dirs.retain(|(id, _), _| lists.contains_key(id));
        dirs
    }

    /// Records that a broker has rejected an announcement. The lists that relied on it must not be
    /// requested, and are decided again in the next round.
    pub fn reject_announcements(&mut self, broker: BrokerId) {
        self.landings.unsupported.insert(broker);
    }

    /// Returns the space that the running copies and moves leave on each broker.
    pub(super) fn rooms<'v>(&self, view: &'v View) -> Rooms<'v> {
        let brokers = view.brokers.keys();
        let mut rooms: Rooms<'v> = brokers.map(|&id| (id, Room::new(view, id))).collect();
        for broker in &self.forced {
            if let Some(room) = rooms.get_mut(broker) {
                room.accept_unknown_sizes();
            }
        }

        for id in view.reassignments.keys() {
            for (broker, size) in view.pending_copies(id, self.reserved_size(view, id)) {
                let replica = (id.clone(), broker);
                let landed = view.replica_dir(&replica).map(|dir| &dir.path);
                let path = landed.or(self.landings.announced.get(&replica));
                if let Some(room) = rooms.get_mut(&broker) {
                    room.charge_running(id, path.map(String::as_str), size);
                }
            }
        }

        // The view does not show a move that is about to be requested.
        let moves = view.dir_moves().chain(self.active_dir_moves(view));
        let moves: BTreeMap<_, _> = moves.map(|found| (found.replica(), found)).collect();
        for dir_move in moves.values() {
            if let Some(room) = rooms.get_mut(&dir_move.broker) {
                room.charge_move(dir_move);
            }
        }
        rooms
    }

    /// Returns the space that a running copy takes on each of its new replicas' brokers. While that
    /// is unknown, no further copy to them starts.
    fn reserved_size(&self, view: &View, id: &PartitionId) -> LogSize {
        let size = self.meter.size(view, id);

        // A copy keeps the space with which this run has seen it.
        let was_known = self.meter.last_known_bytes(id).is_some();

        // A copy that waits for a broken leader must not hold up the others, which may be repairs.
        let partition = view.cluster.partition(&id.0, id.1);
        let is_advancing = partition.is_some_and(|partition| view.has_working_leader(partition));

        if was_known || !is_advancing {
            LogSize::Known(size.lower_bound())
        } else {
            size
        }
    }

    /// Cancels the copies that have landed in a directory which was not chosen for them, and which
    /// they would fill. A move could not relieve it, because that runs no faster than the copy.
    pub(super) fn check_landings(&mut self, view: &View) {
        // This includes the copies that have started and finished since the last view.
        for (replica, path) in &self.landings.announced {
            if view
                .replica_dir(replica)
                .is_some_and(|dir| dir.path != *path)
            {
                self.landings.unsupported.insert(replica.1);
            }
        }

        let mut strays = Vec::new();
        for relocation in self.in_stage(&Stage::Copying) {
            for broker in relocation.adding(view) {
                let replica = (relocation.id.clone(), broker);
                let has_choice = view.reported_dirs(broker).len() > 1 && !relocation.is_undo;
                if let Some(dir) = view.replica_dir(&replica).filter(|_| has_choice)
                    && self.landings.announced.get(&replica) != Some(&dir.path)
                {
                    strays.push((replica, &dir.path));
                }
            }
        }

        let rooms = if strays.is_empty() {
            Rooms::new()
        } else {
            self.rooms(view)
        };
        for ((id, broker), path) in strays {
            let disk = rooms.get(&broker).and_then(|room| room.disk(path));
            let spare = disk.and_then(|disk| disk.spare_above(disk.reserve()));
            if spare.is_some_and(|bytes| bytes < 0) {
                self.cancel_stray(view, &id, lacks_space(broker, path));
            }
        }

        let is_copying = |id: &PartitionId| {
            let relocation = self.relocations.get(id);
            relocation.is_some_and(|relocation| relocation.stage == Stage::Copying)
        };
        self.landings.announced.retain(|(id, _), _| is_copying(id));
    }

    fn cancel_stray(&mut self, view: &View, id: &PartitionId, cause: String) {
        let relocation = self.relocations.get_mut(id);
        let Some(relocation) = relocation.filter(|relocation| !relocation.is_undo) else {
            return;
        };
        revert(relocation, view);
        relocation.update(view);

        let cause = format!("the copy was cancelled, because {cause}");
        for mover in self.movers.values_mut() {
            mover.stop(&cause, |partition| partition == id);
        }
        self.landings.strays.insert(id.clone(), cause);
    }
}
