//! The brokers' log directories.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{Cluster, Partition, Replica};
use crate::fault::Fault;

const CAPACITY: u64 = 1 << 40;

/// A log directory, on a volume of its own.
pub(crate) struct Disk<'a> {
    pub(crate) path: &'static str,
    pub(crate) capacity: u64,
    /// The partitions, with the bytes of their logs.
    pub(crate) logs: Vec<(&'a Partition, u64)>,
}

impl Disk<'_> {
    pub(crate) fn free_bytes(&self) -> u64 {
        let used = self.logs.iter().map(|it| it.1).sum();
        self.capacity.saturating_sub(used)
    }
}

impl Cluster {
    /// Returns whether a DescribeLogDirs must wait for the broker's disk, and traces that once.
    pub(crate) fn blocks_on_disk(&mut self, id: BrokerId, sent_at: Duration) -> bool {
        let node = &mut self.nodes[id];
        let is_hung = node.has(Fault::HungDisk);
        if is_hung && node.memory.blocked_requests.insert(sent_at) {
            self.trace(format_args!("a request blocks a handler of broker {id}"));
        }
        is_hung
    }

    /// Kafka ignores space when it chooses a directory, so a small one gets all new replicas here.
    pub(crate) fn disks(&self, id: BrokerId) -> Vec<Disk<'_>> {
        let bytes = |replica: &Replica| replica.log.end() as u64 * self.spec.record_bytes;
        let partitions = self.partitions.values();
        let logs = partitions.filter_map(|it| Some((it, bytes(it.replica(id)?))));
        let mut disks = vec![Disk {
            path: "/data",
            capacity: CAPACITY,
            logs: logs.collect(),
        }];
        if let Some((owner, capacity)) = self.spec.small_disk
            && owner == id
        {
            let added = disks[0]
                .logs
                .extract_if(.., |it| !it.0.assignment.contains(&id));
            let logs = added.collect();
            disks.push(Disk {
                path: "/small",
                capacity,
                logs,
            });
        }
        disks
    }
}
