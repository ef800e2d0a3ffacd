//! Compares the log files of replicas.

use std::time::Duration;

use klamm_harness::{Cluster, first_difference, poll};

use crate::{BROKERS, REPLICAS, TOPIC};

const DEADLINE: Duration = Duration::from_secs(60);

/// All replicas have the same bytes, and Apache Kafka reads what klamm wrote.
pub(crate) fn assert_equal(cluster: &Cluster, klamm: u32) {
    for partition in 0..REPLICAS.len() {
        let mut logs = Vec::new();
        // Followers may lag briefly when the producer does not wait for them.
        let equal = poll(DEADLINE).until_blocking("equal logs", || {
            let log = |id: &i32| cluster.log_bytes(id.unsigned_abs(), TOPIC, partition);
            logs = BROKERS.iter().map(|id| log(id).unwrap()).collect();
            first_difference(&logs).is_none()
        });
        let lens: Vec<usize> = logs.iter().map(Vec::len).collect();
        assert!(
            equal.is_ok(),
            "{TOPIC}-{partition} has logs of {lens:?} bytes, which first differ at {:?}",
            first_difference(&logs)
        );
        assert!(lens[0] > 0, "{TOPIC}-{partition} is empty");
    }
    for path in cluster.segments(klamm, TOPIC, 0).unwrap() {
        let file = path.to_str().unwrap();
        let (status, output) = cluster.offline_tool("DumpLogSegments", &["--files", file]);
        assert_eq!(status, 0, "{file}: {output}");
        assert!(
            output.contains("isvalid: true") && !output.contains("isvalid: false"),
            "{file}: {output}"
        );
    }
}
