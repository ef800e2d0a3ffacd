//! A saturated CPU, which delays heartbeats, replication and probes alike.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use klamm_harness::java::json;
use klamm_harness::{Cluster, is_full};

use crate::healthy::assert_no_fencing;
use crate::hung::balance;
use crate::{BROKERS, Logs, ROTATED, acknowledged, stop_producer};

const LOAD: &str = "load";
const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn saturated_cpu(cluster: &mut Cluster) {
    if !is_full() {
        let duration = Duration::from_secs(3);
        return assert_no_fencing(cluster, "saturated CPU", || saturate(duration));
    }
    cluster.create_topic(LOAD, &ROTATED, &[]);
    cluster.admin("produce_start", json!({ "topic": LOAD, "pause_ms": 2 }));
    balance(cluster);
    let logs = Logs::from_now(cluster);
    assert_no_fencing(cluster, "saturated CPU", || {
        thread::scope(|scope| {
            let mut before = Activity::read(cluster);
            scope.spawn(|| saturate(10 * MINUTE));
            let start = Instant::now();
            for minute in 1..=10 {
                sleep((minute * MINUTE).saturating_sub(start.elapsed()));
                let after = Activity::read(cluster);
                print!("minute {minute}: ");
                after.assert_loaded_since(&before);
                before = after;
            }
        });
    });
    assert_eq!(logs.find(&["failed to read replica positions"]), None);
    stop_producer(cluster, LOAD);
    cluster.admin("delete_topics", json!({ "topics": [LOAD] }));
}

fn saturate(duration: Duration) {
    let threads = match std::env::var("KLAMM_BUSY_THREADS") {
        Ok(count) => count.parse().expect("KLAMM_BUSY_THREADS must be a number"),
        Err(_) => 2 * thread::available_parallelism().unwrap().get(),
    };
    let start = Instant::now();
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| while start.elapsed() < duration {});
        }
    });
}

/// The counters which show that the test is meaningful.
struct Activity {
    records: u64,
    /// Each broker's ListOffsets requests. Only the controller sends any during the test.
    probes: [f64; 3],
    /// The seconds that the nodes' threads have run.
    running: f64,
    /// The seconds that they have waited for a CPU.
    waiting: f64,
}

impl Activity {
    fn read(cluster: &Cluster) -> Self {
        let probes = |id| {
            let pattern = "kafka.network:name=RequestsPerSec,request=ListOffsets,*";
            let metrics = cluster.metrics(id, &[pattern]);
            metrics
                .sum("kafka_network_requestmetrics_requests_total")
                .unwrap()
        };
        let (mut running, mut waiting) = (0.0, 0.0);
        for process in cluster.process_ids() {
            let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
            // A thread can exit at any time.
            let files = threads.flatten().map(|it| it.path().join("schedstat"));
            for text in files.flat_map(std::fs::read_to_string) {
                let mut seconds = text.split(' ').map(|it| it.parse::<f64>().unwrap() / 1e9);
                running += seconds.next().unwrap();
                waiting += seconds.next().unwrap();
            }
        }
        Self {
            records: acknowledged(cluster, LOAD),
            probes: BROKERS.map(probes),
            running,
            waiting,
        }
    }

    fn assert_loaded_since(&self, before: &Self) {
        let records = self.records - before.records;
        let probes = [0, 1, 2].map(|index| self.probes[index] - before.probes[index]);
        let (running, waiting) = (self.running - before.running, self.waiting - before.waiting);
        println!(
            "{records} records, {probes:?} ListOffsets requests; \
             the nodes ran for {running:.1} s and waited for {waiting:.1} s"
        );
        assert!(records > 0, "the producer must make progress");
        // Without sampled partitions, the controller would check its access once a minute.
        assert!(
            probes.iter().all(|it| *it > 10.0),
            "every broker should receive over 10 ListOffsets probes"
        );
        assert!(
            waiting > running,
            "the nodes were not starved of CPU; raise KLAMM_BUSY_THREADS"
        );
    }
}
