//! Partition state.

use klamm_protocol::data::metadata::{PartitionChangeRecord, PartitionRecord};
use klamm_protocol::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, Uuid};
use triomphe::Arc;

use crate::{ApplyError, MetadataVersion, Replicas};

/// Reserved log directory ids.
pub mod directory {
    use klamm_protocol::Uuid;

    /// The cluster does not assign replicas to directories yet.
    pub const MIGRATING: Uuid = reserved(0);
    /// The broker has not chosen a directory yet.
    pub const UNASSIGNED: Uuid = reserved(1);
    /// The replica's directory is unknown to its broker and is assumed offline.
    pub const LOST: Uuid = reserved(2);

    /// Whether Kafka reserves the id, so that no real directory may use it.
    pub fn is_reserved(id: Uuid) -> bool {
        let number = u128::from_be_bytes(*id.as_bytes());
        // Apache Kafka compares the lower half as a signed number.
        number >> 64 == 0 && (number as i64) < 100
    }

    const fn reserved(number: u128) -> Uuid {
        Uuid::from_bytes(number.to_be_bytes())
    }
}

/// The state of a leader's recovery from an unclean leader election (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum LeaderRecoveryState {
    /// The leader was elected cleanly, or has recovered.
    #[default]
    Recovered,
    /// The leader was elected uncleanly and has not yet reported recovery.
    Recovering,
}

impl LeaderRecoveryState {
    /// Parses a wire code. Returns `None` for -1 (no change) and for unknown codes.
    pub fn from_wire(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }

    /// The code on the wire.
    pub fn to_wire(self) -> i8 {
        self as i8
    }
}

/// The `leader` value of a PartitionChangeRecord that keeps the leader.
pub const NO_LEADER_CHANGE: i32 = -2;
/// The `leader_recovery_state` value of a PartitionChangeRecord that keeps the state.
pub const NO_RECOVERY_CHANGE: i8 = -1;

/// The state of one partition.
///
/// Fields that are usually empty are boxed separately to save memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    replicas: Replicas,
    isr: Replicas,
    /// The log directory id of each replica; `None` if all are [`directory::MIGRATING`]. Copies
    /// of the image share it.
    directories: Option<Arc<[Uuid]>>,
    rare: Option<Box<RareState>>,
    leader: BrokerId,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    recovery: LeaderRecoveryState,
}

static NONE: Replicas = Replicas::NONE;

/// State that exists only during a reassignment or while the ISR is too small.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RareState {
    elr: Replicas,
    last_known_elr: Replicas,
    /// Boxed again, because a power failure gives every partition the other fields.
    reassignment: Option<Box<Reassignment>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Reassignment {
    removing: Replicas,
    adding: Replicas,
}

impl Reassignment {
    fn of(removing: Replicas, adding: Replicas) -> Option<Box<Self>> {
        (!removing.is_empty() || !adding.is_empty()).then(|| Box::new(Self { removing, adding }))
    }
}

impl Partition {
    /// The assigned replicas, preferred leader first. During a reassignment, both old and new ones.
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// The in-sync replicas: all of them have every committed record.
    pub fn isr(&self) -> &Replicas {
        &self.isr
    }

    /// The eligible leader replicas (KIP-966). These replicas are outside the ISR but have every
    /// committed record.
    pub fn elr(&self) -> &Replicas {
        self.rare.as_ref().map_or(&NONE, |rare| &rare.elr)
    }

    /// The `LastKnownElr` field (KIP-966). Despite its name, it holds the last known leader while
    /// the partition is leaderless.
    pub fn last_known_elr(&self) -> &Replicas {
        self.rare
            .as_ref()
            .map_or(&NONE, |rare| &rare.last_known_elr)
    }

    /// The replicas that an ongoing reassignment is removing.
    pub fn removing(&self) -> &Replicas {
        self.reassignment().map_or(&NONE, |it| &it.removing)
    }

    /// The replicas that an ongoing reassignment is adding.
    pub fn adding(&self) -> &Replicas {
        self.reassignment().map_or(&NONE, |it| &it.adding)
    }

    fn reassignment(&self) -> Option<&Reassignment> {
        self.rare.as_ref()?.reassignment.as_deref()
    }

    /// The leader, or [`BrokerId::NONE`].
    pub fn leader(&self) -> BrokerId {
        self.leader
    }

    /// The state of the leader's recovery from an unclean leader election.
    pub fn recovery(&self) -> LeaderRecoveryState {
        self.recovery
    }

    /// The partition's leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The partition epoch, which is bumped on every change to the partition.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// The first replica of the assignment.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        self.reassignment().is_some()
    }

    /// The log directory id of the replica on `broker`, or `None` if the broker is not a replica.
    pub fn directory(&self, broker: BrokerId) -> Option<Uuid> {
        let position = self
            .replicas
            .iter()
            .position(|replica| *replica == broker)?;
        let id = self.stored_directories().get(position);
        Some(id.copied().unwrap_or(directory::MIGRATING))
    }

    /// The log directories, one for each replica.
    pub fn directories(&self) -> Vec<Uuid> {
        match &self.directories {
            Some(directories) => directories.to_vec(),
            None => vec![directory::MIGRATING; self.replicas.len()],
        }
    }

    fn stored_directories(&self) -> &[Uuid] {
        self.directories.as_deref().unwrap_or_default()
    }

    /// Iterates over the broker ids in the replica list, the ISR and the ELR, followed by the
    /// leader. An id may appear more than once.
    pub(crate) fn members(&self) -> impl Iterator<Item = BrokerId> {
        let lists = [&self.replicas, &self.isr, self.elr()];
        lists
            .into_iter()
            .flat_map(|list| list.iter().copied())
            .chain(self.leader.known())
    }

    /// The partition that a record describes.
    pub fn from_record(record: &PartitionRecord) -> Result<Self, ApplyError> {
        let list = |ids: &Option<_>| ids.as_deref().map_or(Replicas::NONE, Replicas::from);
        let place = Place::of(record.topic_id, record.partition_id);
        Self {
            replicas: record.replicas[..].into(),
            isr: record.isr[..].into(),
            directories: None,
            rare: None,
            leader: BrokerId(record.leader),
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: PartitionEpoch(record.partition_epoch),
            recovery: recovery(record.leader_recovery_state, place)?,
        }
        .with_rare(RareState {
            reassignment: Reassignment::of(
                record.removing_replicas[..].into(),
                record.adding_replicas[..].into(),
            ),
            elr: list(&record.eligible_leader_replicas),
            last_known_elr: list(&record.last_known_elr),
        })
        .with_directories(&record.directories, place)
    }

    /// Returns the partition with the change applied; omitted fields keep their values. The
    /// partition epoch is always bumped, and the leader epoch whenever the record sets a leader,
    /// even the same one.
    pub fn changed_by(&self, record: &PartitionChangeRecord) -> Result<Self, ApplyError> {
        let place = Place::of(record.topic_id, record.partition_id);
        let list = |ids: &Option<_>, old: &Replicas| {
            ids.as_deref().map_or_else(|| old.clone(), Replicas::from)
        };
        let leads = record.leader != NO_LEADER_CHANGE;
        let directories = record
            .directories
            .as_deref()
            .unwrap_or(self.stored_directories());
        Self {
            replicas: list(&record.replicas, &self.replicas),
            isr: list(&record.isr, &self.isr),
            directories: self.directories.clone(),
            rare: None,
            leader: if leads {
                BrokerId(record.leader)
            } else {
                self.leader
            },
            leader_epoch: LeaderEpoch(next(self.leader_epoch.0, leads, place)?),
            partition_epoch: PartitionEpoch(next(self.partition_epoch.0, true, place)?),
            recovery: match record.leader_recovery_state {
                NO_RECOVERY_CHANGE => self.recovery,
                code => recovery(code, place)?,
            },
        }
        .with_rare(RareState {
            reassignment: Reassignment::of(
                list(&record.removing_replicas, self.removing()),
                list(&record.adding_replicas, self.adding()),
            ),
            elr: list(&record.eligible_leader_replicas, self.elr()),
            last_known_elr: list(&record.last_known_elr, self.last_known_elr()),
        })
        .with_directories(directories, place)
    }

    /// Converts to a record, omitting the fields that `version` does not support.
    pub fn to_record(
        &self,
        topic_id: Uuid,
        index: PartitionIndex,
        version: MetadataVersion,
    ) -> PartitionRecord {
        let elr =
            |list: &Replicas| (version.allows_elr() && !list.is_empty()).then(|| list.to_wire());
        PartitionRecord {
            partition_id: index.0,
            topic_id,
            replicas: self.replicas.to_wire(),
            isr: self.isr.to_wire(),
            removing_replicas: self.removing().to_wire(),
            adding_replicas: self.adding().to_wire(),
            leader: self.leader.0,
            leader_recovery_state: self.recovery.to_wire(),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch.0,
            directories: match version.allows_directory_assignment() {
                true => self.directories(),
                false => Vec::new(),
            },
            eligible_leader_replicas: elr(self.elr()),
            last_known_elr: elr(self.last_known_elr()),
            ..Default::default()
        }
    }

    fn with_rare(mut self, rare: RareState) -> Self {
        self.rare = (rare != RareState::default()).then(|| Box::new(rare));
        self
    }

    fn with_directories(mut self, directories: &[Uuid], place: Place) -> Result<Self, ApplyError> {
        if directories.iter().all(|id| *id == directory::MIGRATING) {
            self.directories = None;
            return Ok(self);
        }
        if directories.len() != self.replicas.len() {
            return Err(ApplyError::Directories {
                place,
                replicas: self.replicas.len(),
                directories: directories.len(),
            });
        }
        if self.stored_directories() != directories {
            self.directories = Some(directories.into());
        }
        Ok(self)
    }
}

/// A topic id and partition index that identify a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The topic id.
    pub topic: Uuid,
    /// The partition index.
    pub index: PartitionIndex,
}

impl Place {
    pub(crate) fn of(topic: Uuid, index: i32) -> Self {
        let index = PartitionIndex(index);
        Self { topic, index }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "partition {} of topic {}", self.index, self.topic)
    }
}

fn recovery(code: i8, place: Place) -> Result<LeaderRecoveryState, ApplyError> {
    LeaderRecoveryState::from_wire(code).ok_or(ApplyError::RecoveryState { place, code })
}

fn next(epoch: i32, rises: bool, place: Place) -> Result<i32, ApplyError> {
    let next = epoch.checked_add(i32::from(rises));
    next.ok_or(ApplyError::EpochOverflow(place))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_struct_is_at_most_88_bytes() {
        // 100,000 of them are 9 MB, and 64 bytes each for the directories of three replicas.
        assert!(
            size_of::<Partition>() <= 88,
            "Partition must be at most 88 bytes, but is {}",
            size_of::<Partition>()
        );
    }
}
