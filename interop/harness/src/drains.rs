//! Times a drain until its leaders have moved. The command then continues with its final checks.

use std::thread;
use std::time::{Duration, Instant};

use crate::{Nodes, Wire, full_metadata_request};

impl Nodes {
    /// Runs `drain`, and returns how long `broker` still led a partition.
    ///
    /// # Panics
    /// If it keeps one, or if it is the only broker.
    pub fn time_drain(&self, broker: u32, drain: impl FnOnce() + Send) -> Duration {
        // The Admin client could wait for the drained broker, which may be faulty.
        let other = self.broker_ids().into_iter().find(|&id| id != broker);
        let mut wire = Wire::connect(&self.broker(other.expect("there is another broker")));

        thread::scope(|scope| {
            let started = Instant::now();
            scope.spawn(drain);

            self.wait("the new leaders", || {
                let metadata = wire.call(12, &full_metadata_request());
                let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.all(|partition| partition.leader_id != broker.cast_signed())
            });
            started.elapsed()
        })
    }
}
