//! Upgrades `kraft.version`, which moves static voters from the configuration into the log.

use klamm_protocol::{LeaderEpoch, Offset};
use thiserror::Error;

use super::Raft;
use crate::role::Role;
use crate::time::Now;
use crate::{ControlRecord, KRaftVersion, Voter, VoterSet};

/// An error upgrading `kraft.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum UpgradeError {
    /// This node is not the leader of the given epoch, or has not yet committed a record in that
    /// epoch.
    #[error("not the leader of epoch {0}")]
    NotLeader(LeaderEpoch),
    /// A voter has not sent UpdateRaftVoter to this leader, so its directory id is unknown.
    #[error("not all voters have reported their directory ids; start all voters and retry")]
    UnknownDirectories,
    /// A voter does not support the requested `kraft.version` level.
    #[error("kraft.version {0} is not supported")]
    Unsupported(KRaftVersion),
}

impl Raft {
    /// Upgrades `kraft.version` to `version` and writes the voter set to the log. This node must be
    /// the leader of `epoch`. Nothing is written if the quorum is already at that version or
    /// higher. Returns the log end offset.
    pub fn upgrade(
        &mut self,
        epoch: LeaderEpoch,
        version: KRaftVersion,
        now: Now,
    ) -> Result<Offset, UpgradeError> {
        if let Some(voters) = self.upgraded_voters(epoch, version)? {
            self.append_control(
                vec![
                    ControlRecord::KRaftVersion(version),
                    ControlRecord::Voters(voters),
                ],
                now,
            );
            self.advance(now);
        }
        Ok(self.log.end())
    }

    /// Checks that [`Raft::upgrade`] would succeed, without changing any state.
    pub fn check_upgrade(
        &self,
        epoch: LeaderEpoch,
        version: KRaftVersion,
    ) -> Result<(), UpgradeError> {
        self.upgraded_voters(epoch, version).map(drop)
    }

    /// Builds the voter set that a `kraft.version` upgrade must write to the log. Returns `None` if
    /// the quorum is already at `version` or higher.
    fn upgraded_voters(
        &self,
        epoch: LeaderEpoch,
        version: KRaftVersion,
    ) -> Result<Option<VoterSet>, UpgradeError> {
        let leader = match &self.role {
            Role::Leader(leader) if epoch == self.epoch && leader.high_watermark.is_some() => {
                leader
            }
            _ => return Err(UpgradeError::NotLeader(epoch)),
        };
        if !self.settings.kraft_versions.contains(version.0) {
            return Err(UpgradeError::Unsupported(version));
        }
        if version <= self.kraft_version() {
            return Ok(None);
        }
        let entry = |voter: &Voter| match leader.reported.get(&voter.key.id) {
            _ if voter.key.id == self.settings.id => Ok(self.own_voter()),
            Some(voter) if voter.kraft_versions.contains(version.0) => Ok(voter.clone()),
            Some(_) => Err(UpgradeError::Unsupported(version)),
            None => Err(UpgradeError::UnknownDirectories),
        };
        self.voters()
            .iter()
            .map(entry)
            .collect::<Result<_, _>>()
            .map(Some)
    }
}
