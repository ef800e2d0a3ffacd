//! ISR proposals and their AlterPartition encoding.

use klamm_metadata::{BrokerEpoch, LeaderRecoveryState, Replicas};
use klamm_protocol::messages::alter_partition::{
    BrokerState, RequestPartitionData, ResponsePartitionData,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionIndex};

/// Identifies an ISR proposal. A replica's proposal ids keep increasing across role changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// An ISR change that the leader sends in AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposedIsr {
    /// The proposal id, which stays the same across retries.
    pub id: ProposalId,
    /// The number of earlier attempts. The caller backs off before a retry.
    pub attempt: u32,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The members of the proposed ISR, including the leader.
    pub isr: Vec<IsrMember>,
}

impl ProposedIsr {
    /// Builds the AlterPartition entry. `broker` and `epoch` identify the sending broker. The entry
    /// always reports that the leader has recovered from any unclean election (KIP-704).
    pub fn to_wire(
        &self,
        index: PartitionIndex,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> RequestPartitionData {
        let members = self.isr.iter().map(|member| BrokerState {
            broker_id: member.broker.0,
            broker_epoch: match member.epoch {
                _ if member.broker == broker => epoch.0,
                Some(epoch) => epoch.0,
                None => -1,
            },
            ..BrokerState::default()
        });
        RequestPartitionData {
            partition_index: index.0,
            leader_epoch: self.leader_epoch.0,
            new_isr_with_epochs: members.collect(),
            leader_recovery_state: LeaderRecoveryState::Recovered.to_wire(),
            partition_epoch: self.partition_epoch.0,
            ..RequestPartitionData::default()
        }
    }
}

/// A broker in a proposed ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrMember {
    /// The broker id.
    pub broker: BrokerId,
    /// The broker epoch from the member's last fetch, or `None` (-1 on the wire) if the member has
    /// not fetched. It is also `None` for the local broker, because the caller fills in that epoch.
    pub epoch: Option<BrokerEpoch>,
}

/// The controller's response to an accepted ISR proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedIsr {
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition's new epoch; the old one if nothing changed.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR.
    pub isr: Replicas,
    /// The state of the leader's recovery from an unclean leader election (KIP-704).
    pub recovery: LeaderRecoveryState,
}

impl CommittedIsr {
    /// Parses an AlterPartition response entry, or returns its error code.
    pub fn from_wire(answer: &ResponsePartitionData) -> Result<Self, ErrorCode> {
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE => {}
            error => return Err(error),
        }
        let recovery = LeaderRecoveryState::from_wire(answer.leader_recovery_state);
        Ok(Self {
            leader_epoch: LeaderEpoch(answer.leader_epoch),
            partition_epoch: PartitionEpoch(answer.partition_epoch),
            isr: answer.isr[..].into(),
            recovery: recovery.unwrap_or_default(),
        })
    }
}

/// A leader's committed ISR and its pending proposal.
#[derive(Clone, Debug)]
pub(crate) struct Isr {
    committed: Replicas,
    pending: Option<Pending>,
}

#[derive(Clone, Debug)]
struct Pending {
    proposal: ProposedIsr,
    joins: Option<BrokerId>,
}

impl Isr {
    pub(crate) fn new(committed: Replicas) -> Self {
        Self {
            committed,
            pending: None,
        }
    }

    pub(crate) fn committed(&self) -> &Replicas {
        &self.committed
    }

    /// Whether a replica is in the maximal ISR, which limits the high watermark. For safety, a
    /// joining replica counts as soon as it is proposed, and a leaving replica counts until its
    /// removal is committed.
    pub(crate) fn is_maximal_member(&self, broker: BrokerId) -> bool {
        self.committed.contains(&broker) || self.joining() == Some(broker)
    }

    pub(crate) fn maximal_len(&self) -> usize {
        self.committed.len() + usize::from(self.joining().is_some())
    }

    fn joining(&self) -> Option<BrokerId> {
        self.pending.as_ref().and_then(|pending| pending.joins)
    }

    /// Whether a proposal is in flight. Only one is allowed at a time.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(crate) fn propose(&mut self, proposal: ProposedIsr, joins: Option<BrokerId>) {
        self.pending = Some(Pending { proposal, joins });
    }

    /// The pending proposal, if it has this id.
    pub(crate) fn pending(&mut self, id: ProposalId) -> Option<&mut ProposedIsr> {
        let pending = self.pending.as_mut();
        pending
            .map(|pending| &mut pending.proposal)
            .filter(|proposal| proposal.id == id)
    }

    /// Discards a proposal that the controller has definitely not applied.
    pub(crate) fn withdraw(&mut self) {
        self.pending = None;
    }
}
