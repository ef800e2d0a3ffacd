//! The history of voter sets in the log.

use klamm_protocol::Offset;

use crate::{ControlRecord, KRaftVersion, VoterSet};

/// The voters and the level of `kraft.version` at every offset of the log.
///
/// A replica uses the latest set in its log, committed or not (KIP-853); truncation brings back the
/// one before.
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

    /// Returns the last committed voter set, followed by the uncommitted ones at or after
    /// `high_watermark`. Any of them can become the current set if the log is truncated.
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

    /// Drops the voter sets and `kraft.version` levels recorded before offset `start`, except the
    /// latest of each, which is still in effect at `start`.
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
