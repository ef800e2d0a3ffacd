//! A follower that is slow to create the logs of a large topic. It reports the offsets of the logs
//! that it has created, but starts to fetch only after the last.

use std::thread::sleep;
use std::time::Duration;

use klamm_harness::Cluster;
use klamm_harness::java::json;
use klamm_protocol::ErrorCode;

use crate::healthy::assert_no_fencing;
use crate::hung::{DISTURBANCE, VICTIM};
use crate::produce::produce_until;
use crate::{TOPIC, start_producer, stop_producer};

const LARGE: &str = "large";
/// A slow disk stands in for thousands of partitions, whose creation would keep the leaders of a
/// small machine busy until the follower has left the ISRs.
const PARTITIONS: i32 = 200;

pub(crate) fn slow_follower(cluster: &mut Cluster) {
    // Other writes to the follower would prove that its disk works.
    stop_producer(cluster, TOPIC);
    let created_logs = || {
        let entries = std::fs::read_dir(cluster.data_dir(VICTIM)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with(LARGE)).count() as i32
    };
    let wait_for_produce = |expected: ErrorCode| {
        for id in [1, 2] {
            let led = Vec::from_iter((0..PARTITIONS).filter(|index| leader(*index) == id));
            produce_until(cluster, id, LARGE, &led, expected);
        }
    };
    assert_no_fencing(cluster, "the creation of a large topic", || {
        cluster.slow_disk(VICTIM, Duration::from_millis(100));
        let replicas = (0..PARTITIONS).map(|index| [leader(index), leader(index + 1), VICTIM]);
        let replicas = Vec::from_iter(replicas);
        cluster.admin(
            "create_topic",
            json!({ "topic": LARGE, "replicas": replicas }),
        );
        wait_for_produce(ErrorCode::REQUEST_TIMED_OUT);
        // The controller needs offsets from the follower to suspect it.
        cluster.wait("some of the logs", || created_logs() > PARTITIONS / 8);
        let before = created_logs();
        sleep(DISTURBANCE);
        let after = created_logs();
        println!("the follower went from {before} to {after} logs in {DISTURBANCE:?}");
        assert!(before < after && after < PARTITIONS);
        cluster.resume_disk(VICTIM);
        cluster.wait("all logs", || created_logs() == PARTITIONS);
        wait_for_produce(ErrorCode::NONE);
    });
    cluster.admin("delete_topics", json!({ "topics": [LARGE] }));
    cluster.wait("the deletion", || cluster.partitions_now(LARGE).is_empty());
    start_producer(cluster, TOPIC);
}

fn leader(partition: i32) -> u32 {
    1 + partition as u32 % 2
}
