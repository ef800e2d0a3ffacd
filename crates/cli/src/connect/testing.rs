//! Test fixtures.

use klamm_plan::{BrokerId, Cluster, Partition, Topic};

/// Builds a view in which the brokers in `up` are live. Each entry of `partitions` is (topic,
/// partition, leader or -1, replicas, ISR), in the order of the partitions.
#[expect(clippy::type_complexity, reason = "tests read better with bare tuples")]
pub(crate) fn cluster(up: &[i32], partitions: &[(&str, i32, i32, &[i32], &[i32])]) -> Cluster {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let mut cluster = Cluster::new("test");
    for id in ids(up) {
        cluster.brokers.insert(id, None);
        cluster
            .addresses
            .insert(id, format!("kafka-{id}.example:9092"));
    }
    for &(topic, index, leader, replicas, isr) in partitions {
        let mut partition = Partition::new(index, ids(replicas));
        partition.leader = BrokerId(leader).known();
        partition.reported_isr = ids(isr);
        partition
            .isr
            .retain(|id| isr.contains(&id.0) && up.contains(&id.0));
        let topic = cluster.topics.entry(topic.to_owned().into());
        let topic = topic.or_insert_with(|| Topic::new(None, Vec::new()));
        topic.partitions.push(partition);
    }
    cluster
}
