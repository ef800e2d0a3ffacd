use jiff::Timestamp;
use klamm_metadata::{Partition, Topic};
use klamm_protocol::{BrokerId, Uuid};
use serde::{Serialize, Serializer};

use super::cause::Cause;

/// A change of one partition's leader or ISR, including the partition's creation and deletion.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    pub(crate) time: Timestamp,
    pub(crate) offset: i64,
    pub(crate) topic: String,
    #[serde(serialize_with = "base64")]
    pub(super) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) previous_leader: Option<i32>,
    pub(crate) leader: Option<i32>,
    pub(crate) leader_epoch: i32,
    pub(crate) isr: Vec<i32>,
    pub(crate) isr_added: Vec<i32>,
    pub(crate) isr_removed: Vec<i32>,
    pub(crate) cause: Cause,
    pub(crate) unclean: bool,
}

impl Change {
    /// The creation of a partition with the given state.
    pub(super) fn created(
        (offset, time): (i64, Timestamp),
        topic: &Topic,
        partition: i32,
        state: &Partition,
    ) -> Self {
        Self {
            time,
            offset,
            topic: topic.name().to_owned(),
            topic_id: topic.id(),
            partition,
            previous_leader: None,
            leader: leader_id(state),
            leader_epoch: state.leader_epoch().0,
            isr: state.isr().to_wire().into_vec(),
            isr_added: Vec::new(),
            isr_removed: Vec::new(),
            cause: Cause::Created,
            unclean: false,
        }
    }

    /// Whether this is more than a change of the ISR.
    pub(crate) fn is_leader_change(&self) -> bool {
        self.previous_leader != self.leader || matches!(self.cause, Cause::Created | Cause::Deleted)
    }

    /// Whether the partition exists and has no leader after this change.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.leader.is_none() && self.cause != Cause::Deleted
    }

    /// The broker that the cause refers to: the one that lost its role, or else the one that gained
    /// a role.
    pub(super) fn broker(&self) -> Option<i32> {
        match self.cause {
            Cause::Created | Cause::Deleted => None,
            Cause::PreferredElection => self.leader,
            _ if self.is_leader_change() => self.previous_leader.or(self.leader),
            _ => self.isr_removed.first().or(self.isr_added.first()).copied(),
        }
    }

    pub(crate) fn partition_name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

pub(super) fn leader_id(partition: &Partition) -> Option<i32> {
    partition.leader().known().map(|BrokerId(id)| id)
}

fn base64<S: Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}
