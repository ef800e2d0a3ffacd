//! How far a reassignment has come, and what it waits for.

use klamm_client::TopicPartition;
use klamm_plan::{BrokerId, Partition, PartitionId, Reassignment, View};
use serde::Serialize;

use super::cancel::CancelStatus;

/// A running reassignment. The optional values are unknown if the user may not describe the topic,
/// or if a broker did not report its log directories.
#[derive(Debug, Serialize)]
pub(super) struct Progress {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The replicas that a cancellation keeps.
    pub(super) original: Option<Vec<i32>>,
    pub(super) target: Option<Vec<i32>>,
    pub(super) adding: Vec<NewReplica>,
    pub(super) removing: Vec<i32>,
    pub(super) leader_bytes: Option<u64>,
    /// Why the reassignment cannot finish.
    pub(super) stuck: Option<String>,
    /// Whether only the journal lists it, because its copy has finished.
    #[serde(skip)]
    pub(super) is_copied: bool,
    #[serde(skip)]
    pub(super) is_offline: bool,
    /// The result of cancelling it, if that was requested.
    #[serde(flatten)]
    pub(super) status: Option<CancelStatus>,
}

#[derive(Debug, Serialize)]
pub(super) struct NewReplica {
    pub(super) broker: i32,
    pub(super) bytes: Option<u64>,
    pub(super) in_sync: Option<bool>,
}

impl Progress {
    pub(super) fn new(view: &View, id: &PartitionId, reassignment: &Reassignment) -> Self {
        let partition = view.cluster.partition(&id.0, id.1);
        let size = |broker: BrokerId| {
            let dirs = view.brokers.get(&broker)?.log_dirs.as_ref()?;
            dirs.iter().find_map(|dir| dir.replicas.get(id).copied())
        };
        let without = |left_out: &[BrokerId]| {
            let kept = partition?
                .replicas
                .iter()
                .filter(|id| !left_out.contains(id));
            Some(kept.map(|id| id.0).collect())
        };
        let adding = reassignment.adding.iter().map(|&broker| NewReplica {
            broker: broker.0,
            bytes: size(broker),
            in_sync: partition.map(|p| p.reported_isr.contains(&broker)),
        });
        // The copy may already have removed an original replica.
        let gone = (reassignment.removing.iter())
            .filter(|id| partition.is_some_and(|it| !it.replicas.contains(id)));
        let original = without(&reassignment.adding)
            .map(|kept: Vec<_>| gone.map(|id| id.0).chain(kept).collect());
        Self {
            topic: id.0.to_string(),
            partition: id.1,
            original,
            target: without(&reassignment.removing),
            adding: adding.collect(),
            removing: reassignment.removing.iter().map(|id| id.0).collect(),
            leader_bytes: partition.and_then(|p| size(p.leader?)),
            stuck: reassignment.obstacle(view, id),
            is_copied: !view.reassignments.contains_key(id),
            is_offline: partition.is_some_and(Partition::is_offline),
            status: None,
        }
    }

    pub(super) fn key(&self) -> PartitionId {
        (self.topic.as_str().into(), self.partition)
    }

    pub(super) fn id(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }
}

#[cfg(test)]
mod tests {
    use klamm_plan::LogDir;

    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn reassignment_progress_compares_the_new_replica_size_with_the_leader() {
        let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3, 4], &[1, 2])]));
        let id: PartitionId = ("t".into(), 0);
        for (broker, state) in &mut view.brokers {
            let mut dir = LogDir::default();
            dir.replicas
                .insert(id.clone(), 900 / u64::from(broker.0.unsigned_abs()));
            state.log_dirs = Some(vec![dir]);
        }
        let mut reassignment = Reassignment::default();
        (reassignment.adding, reassignment.removing) = (vec![BrokerId(3)], vec![BrokerId(4)]);
        let progress = Progress::new(&view, &id, &reassignment);
        assert_eq!(progress.original, Some(vec![1, 2, 4]));
        assert_eq!(progress.target, Some(vec![1, 2, 3]));
        assert_eq!(progress.adding[0].bytes, Some(300));
        assert_eq!(progress.leader_bytes, Some(900));
    }
}
