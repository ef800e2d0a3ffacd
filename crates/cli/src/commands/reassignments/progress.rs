//! How far a reassignment has come, and what it waits for.

use klamm_client::TopicPartition;
use klamm_plan::{BrokerId, Partition, PartitionId, Reassignment, View};
use serde::Serialize;

use super::cancel::Outcome;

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
    /// The result of cancelling it, if that was requested.
    #[serde(flatten)]
    pub(super) outcome: Option<Outcome>,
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
        Self {
            topic: id.0.to_string(),
            partition: id.1,
            original: without(&reassignment.adding),
            target: without(&reassignment.removing),
            adding: adding.collect(),
            removing: reassignment.removing.iter().map(|id| id.0).collect(),
            leader_bytes: partition.and_then(|p| size(p.leader?)),
            stuck: partition.and_then(|p| stall(view, p, reassignment)),
            outcome: None,
        }
    }

    pub(super) fn id(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }
}

/// Explains why a replica can neither copy nor serve the partition, if so.
pub(super) fn fault(view: &View, partition: &Partition, broker: BrokerId) -> Option<String> {
    match view.status(broker) {
        // A broker that lacks this client's listener is unlisted, but remains in the ISR.
        None if partition.reported_isr.contains(&broker) && is_led(partition) => None,
        None => Some(format!("broker {broker} is down")),
        Some(status) if !status.is_usable() => {
            Some(format!("broker {broker} is {}", status.name()))
        }
        Some(_) if partition.offline.contains(&broker) => {
            Some(format!("the log directory on broker {broker} is offline"))
        }
        Some(_) => None,
    }
}

/// Explains why a reassignment cannot finish. The controller waits for the new replicas to join the
/// ISR, and for all target replicas if the replication factor shrinks.
fn stall(view: &View, partition: &Partition, reassignment: &Reassignment) -> Option<String> {
    if !is_led(partition) {
        return Some("the partition is offline".to_owned());
    }
    let Reassignment {
        adding, removing, ..
    } = reassignment;
    let is_awaited = |id: &BrokerId| {
        let is_needed = adding.contains(id) || adding.len() < removing.len();
        is_needed && !removing.contains(id) && !partition.reported_isr.contains(id)
    };
    let awaited = partition.replicas.iter().copied().filter(is_awaited);
    (partition.leader.into_iter().chain(awaited)).find_map(|id| fault(view, partition, id))
}

fn is_led(partition: &Partition) -> bool {
    partition.leader.is_some() || partition.has_unlisted_leader()
}

#[cfg(test)]
pub(super) mod tests {
    use klamm_plan::{BrokerState, BrokerStatus, LogDir};

    use super::*;
    use crate::connect::testing::cluster;

    /// A reassignment of `t-0`, which is on brokers 1 to 4. Broker 4 is down, and `hung` are hung.
    pub(crate) fn running(
        (adding, removing): (&[i32], &[i32]),
        (leader, isr): (i32, &[i32]),
        hung: &[i32],
    ) -> (View, Progress) {
        let ids = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(BrokerId));
        let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, leader, &[1, 2, 3, 4], isr)]));
        let id: PartitionId = ("t".into(), 0);
        for (broker, state) in &mut view.brokers {
            if hung.contains(&broker.0) {
                *state = BrokerState::new(BrokerStatus::Hung, "");
            }
            let mut dir = LogDir::default();
            dir.replicas
                .insert(id.clone(), 900 / u64::from(broker.0.unsigned_abs()));
            state.log_dirs = Some(vec![dir]);
        }
        let mut reassignment = Reassignment::default();
        (reassignment.adding, reassignment.removing) = (ids(adding), ids(removing));
        let progress = Progress::new(&view, &id, &reassignment);
        (view, progress)
    }

    #[test]
    fn progress_compares_the_new_replica_with_the_leader() {
        let (_, progress) = running((&[3], &[4]), (1, &[1, 2]), &[]);
        assert_eq!(progress.original, Some(vec![1, 2, 4]));
        assert_eq!(progress.target, Some(vec![1, 2, 3]));
        assert_eq!(progress.adding[0].bytes, Some(300));
        assert_eq!(progress.leader_bytes, Some(900));
    }

    #[test]
    fn only_the_leader_and_required_replicas_stall_a_reassignment() {
        let stuck = |change, state, hung| running(change, state, hung).1.stuck.unwrap_or_default();
        let led = (1, &[1, 2][..]);
        assert_eq!(stuck((&[3], &[2]), led, &[2]), "");
        assert_eq!(stuck((&[3], &[2]), led, &[3]), "broker 3 is hung");
        assert_eq!(stuck((&[3], &[2]), led, &[1]), "broker 1 is hung");
        assert_eq!(stuck((&[4], &[2]), led, &[]), "broker 4 is down");
        assert_eq!(stuck((&[], &[2]), led, &[]), "broker 4 is down");
        assert_eq!(
            stuck((&[3], &[]), (-1, &[]), &[]),
            "the partition is offline"
        );
    }
}
