//! Replication throttles, which stop a healthy follower as completely as a hung disk does.

use std::thread::sleep;

use klamm_harness::Cluster;
use klamm_harness::java::json;
use klamm_protocol::ErrorCode;

use crate::healthy::assert_no_fencing;
use crate::hung::{DISTURBANCE, elect_preferred_leaders};
use crate::produce::produce_until;
use crate::{TOPIC, start_producer, stop_producer, wait_for_writes};

const TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const THROTTLED: u32 = 3;
/// The topic to which the reassignment adds the throttled broker.
const ADDED: &str = "added";
/// The topic that has the throttled broker in its ISRs.
const IN_SYNC: &str = "in-sync";

pub(crate) fn reassignment(cluster: &mut Cluster) {
    // Other writes to the throttled broker would prove that its disk works.
    stop_producer(cluster, TOPIC);
    cluster.create_topic(ADDED, &[&[1, 2], &[2, 1]], &[]);
    let throttle = ("follower.replication.throttled.replicas", "0:3,1:3");
    cluster.create_topic(IN_SYNC, &[&[1, 2, 3], &[2, 1, 3]], &[throttle]);
    for topic in [ADDED, IN_SYNC] {
        let load = json!({ "topic": topic, "pause_ms": 20, "bytes": 10_000 });
        cluster.admin("produce_start", load);
    }
    wait_for_writes(cluster, ADDED, 1_000);

    assert_no_fencing(cluster, "throttled new replicas", || {
        reassign(cluster, ADDED, [[1, 2, 3], [2, 1, 3]], Some("1"));
        assert_held_back(cluster, ADDED, 2);
    });
    stop_producer(cluster, IN_SYNC);
    // A follower counts itself as out of sync until its first fetch from a new leader, so the
    // throttle now stops the high watermarks of two leaders.
    assert_no_fencing(cluster, "throttled in-sync replicas", || {
        reassign(cluster, IN_SYNC, [[2, 1, 3], [1, 2, 3]], None);
        cluster.wait_for_topic(IN_SYNC, "swapped leaders", |all| {
            elect_preferred_leaders(cluster);
            (all[0].leader, all[1].leader) == (2, 1)
        });
        for (leader, index) in [(2, 0), (1, 1)] {
            produce_until(
                cluster,
                leader,
                IN_SYNC,
                &[index],
                ErrorCode::REQUEST_TIMED_OUT,
            );
        }
        assert_held_back(cluster, IN_SYNC, 3);
    });
    assert_no_fencing(cluster, "catch-up after a throttle", || {
        reassign(cluster, ADDED, [[1, 2, 3], [2, 1, 3]], Some("1000000000"));
        for topic in [ADDED, IN_SYNC] {
            cluster.wait_for_topic(topic, "full ISRs", |all| {
                all.iter().all(|p| p.isr.len() == 3)
            });
        }
    });
    stop_producer(cluster, ADDED);
    cluster.admin("delete_topics", json!({ "topics": [ADDED, IN_SYNC] }));
    start_producer(cluster, TOPIC);
}

/// Starts a reassignment with Apache Kafka's tool, which also sets the throttle in bytes a second.
fn reassign(cluster: &Cluster, topic: &str, replicas: [[i32; 3]; 2], throttle: Option<&str>) {
    let partitions =
        [0, 1].map(|it| json!({ "topic": topic, "partition": it, "replicas": replicas[it] }));
    let file = cluster.dir().join("reassignment.json");
    std::fs::write(&file, json!({ "partitions": partitions }).to_string()).unwrap();
    let mut args = vec!["--execute", "--additional", "--reassignment-json-file"];
    args.push(file.to_str().unwrap());
    args.extend(throttle.into_iter().flat_map(|rate| ["--throttle", rate]));
    let (status, output) = cluster.tool(TOOL, &args);
    assert_eq!(status, 0, "{output}");
}

/// Asserts that the throttled broker's logs stay behind those of the other replicas without
/// growing, for longer than it takes to fence a hung broker.
fn assert_held_back(cluster: &Cluster, topic: &str, isr_size: usize) {
    let sizes =
        |id| [0, 1].map(|index| cluster.log_bytes(id, topic, index).map(|it| it.len()).ok());
    let is_behind = |own: [Option<usize>; 2]| {
        let mut others = [1, 2]
            .into_iter()
            .flat_map(|id| sizes(id).into_iter().zip(own));
        others.all(|(other, own)| own.is_some() && own < other)
    };
    // The first fetches after a change can still pass the throttle.
    cluster.wait("the throttle to stop the follower", || {
        let before = sizes(THROTTLED);
        is_behind(before) && {
            sleep(DISTURBANCE);
            sizes(THROTTLED) == before
        }
    });
    let (own, others) = (sizes(THROTTLED), [sizes(1), sizes(2)]);
    println!("{topic}: logs of {own:?} bytes stopped behind {others:?}");
    for partition in cluster.partitions(topic) {
        assert_eq!(partition.isr.len(), isr_size, "{partition:?}");
    }
}
