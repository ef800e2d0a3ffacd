//! The history of voter sets in the log.

use klamm_protocol::Offset;

use crate::{ControlRecord, KRaftVersion, VoterSet};

/// The voters and the level of `kraft.version` at every offset of the log.
///
/// A replica uses the latest voter set in its log, even if that set is uncommitted (KIP-853). If
/// truncation removes the set, the previous set applies again.
#[derive(Clone, Debug, Default)]
pub(crate) struct VoterHistory {
    static_voters: VoterSet,
    sets: Vec<(Offset, VoterSet)>,
    versions: Vec<(Offset, KRaftVersion)>,
}

impl VoterHistory {
    pub(crate) fn new(static_voters: VoterSet) -> Self {
        Self {
            static_voters,
            ..Self::default()
        }
    }

    /// The latest voter set.
    pub(crate) fn voters(&self) -> &VoterSet {
        self.sets
            .last()
            .map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// The offset of the latest `VotersRecord`. Returns -1 if that record is in the bootstrap
    /// snapshot, and `None` if the voters are statically configured.
    pub(crate) fn voters_offset(&self) -> Option<Offset> {
        self.sets.last().map(|(offset, _)| *offset)
    }

    /// Returns every voter set that is current or could become current after a log truncation.
    /// These are the last set before `high_watermark` and all later, uncommitted sets.
    pub(crate) fn possible(&self, high_watermark: Offset) -> impl Iterator<Item = &VoterSet> {
        let committed = self
            .sets
            .partition_point(|(offset, _)| *offset < high_watermark);
        self.sets[committed.saturating_sub(1)..]
            .iter()
            .map(|(_, voters)| voters)
    }

    /// The latest `kraft.version`.
    pub(crate) fn version(&self) -> KRaftVersion {
        self.versions
            .last()
            .map_or(KRaftVersion::STATIC, |(_, version)| *version)
    }

    /// Applies a control record appended at `offset`.
    pub(crate) fn append(&mut self, offset: Offset, record: &ControlRecord) {
        match record {
            ControlRecord::KRaftVersion(version) => self.versions.push((offset, *version)),
            ControlRecord::Voters(voters) => self.sets.push((offset, voters.clone())),
            ControlRecord::LeaderChange(_) => {}
        }
    }

    /// Replaces the history with a snapshot's control records.
    pub(crate) fn restart(&mut self, records: &[(Offset, ControlRecord)]) {
        self.sets.clear();
        self.versions.clear();
        for (offset, record) in records {
            self.append(*offset, record);
        }
    }

    /// Drops the history before offset `start`. Keeps the voter set and the `kraft.version` level
    /// that are in effect at `start`.
    pub(crate) fn trim(&mut self, start: Offset) {
        let past = self.sets.partition_point(|(offset, _)| *offset < start);
        self.sets.drain(..past.saturating_sub(1));
        let past = self.versions.partition_point(|(offset, _)| *offset < start);
        self.versions.drain(..past.saturating_sub(1));
    }

    /// Drops the entries at or after `end`.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.sets.retain(|(offset, _)| *offset < end);
        self.versions.retain(|(offset, _)| *offset < end);
    }
}
