//! A broker with two log directories, one of which fails.

use std::path::Path;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Program, directory_id};

use crate::reassignments::{TOOL, file};
use crate::tools::{tool, tool_in_time};
use crate::{CONTROLLER, Context, JBOD};

/// The preferred leader is the broker with two directories.
const REPLICAS: &[i32] = &[JBOD as i32, 1, 2];

/// A cordoned directory gets no new replicas, and replicas move to it on request. When it fails,
/// only the partitions in it get new leaders.
pub(crate) fn one_fails(context: &mut Context) {
    const MOVED: usize = 0;
    const LEFT: usize = 1;
    let name = context.topic("directories");
    let cluster = context.healthy_cluster();
    let [first, second] = &cluster.data_dirs(JBOD)[..] else {
        panic!("broker {JBOD} should have two log directories");
    };
    let cordon = |change: &str, config: &str| {
        let id = JBOD.to_string();
        let of_broker = ["--entity-type", "brokers", "--entity-name", &id];
        let args = [&["--alter", change, config], &of_broker[..]].concat();
        let from = cluster.metadata_end();
        tool(cluster, "ConfigCommand", &args);
        cluster.wait("the broker to report its cordoned directories", || {
            let records = cluster.metadata_since(from);
            let mut of_broker = records.iter().filter(|r| r.changes_broker(JBOD as i32));
            of_broker.any(|record| record.data["cordonedLogDirs"].is_array())
        });
    };
    let only_second = format!("cordoned.log.dirs={}", second.display());
    cordon("--add-config", &only_second);
    cluster.create_topic(&name, &[REPLICAS, REPLICAS], &[]);
    wait_for_directories(cluster, &name, [first, first]);
    cordon("--delete-config", "cordoned.log.dirs");

    cluster.admin("produce_start", json!({ "topic": name }));
    let moved = json!({
        "topic": name,
        "partition": MOVED,
        "replicas": REPLICAS,
        "log_dirs": [second, "any", "any"],
    });
    let plan = json!({ "version": 1, "partitions": [moved] });
    let plan = file(cluster, &plan.to_string());
    let of_plan = ["--reassignment-json-file", &plan];
    tool_in_time(cluster, TOOL, &[&["--execute"], &of_plan[..]].concat());
    wait_for_directories(cluster, &name, [second, first]);

    // The broker detects the failure at its next high watermark checkpoint.
    let kept = second.with_extension("kept");
    std::fs::rename(second, &kept).unwrap();
    std::fs::write(second, "no directory").unwrap();
    cluster.wait_for_topic(
        &name,
        "a new leader for the moved partition",
        |partitions| partitions[MOVED].leader == 1 && partitions[MOVED].isr == [1, 2],
    );
    let left = &cluster.partitions(&name)[LEFT];
    assert_eq!((left.leader, left.isr.len()), (JBOD as i32, 3), "{left:?}");
    if let Program::Klamm(_) = context.program {
        let what = format!("topic=\"{name}\" partition={MOVED} from={JBOD} to=1");
        let why = format!("{what} leader_epoch=1 how=InSync why=\"directory-failed\"");
        assert_eq!(cluster.log_contains(&why), Some(CONTROLLER), "{why}");
    }

    cluster.kill(JBOD);
    std::fs::remove_file(second).unwrap();
    std::fs::rename(&kept, second).unwrap();
    cluster.restart(JBOD);
    context.in_sync(&[&name]);
    context.assert_nothing_lost(&name);
}

/// Waits until a topic's partitions are in these directories of the broker, and the controller has
/// recorded that.
fn wait_for_directories(cluster: &Cluster, topic: &str, dirs: [&Path; 2]) {
    let topic_id = cluster.topic_id(topic);
    for (partition, dir) in dirs.into_iter().enumerate() {
        let id = directory_id(dir);
        let replica = dir.join(format!("{topic}-{partition}"));
        cluster.wait("the controller to record the replica's directory", || {
            let records = cluster.metadata_since(0);
            let mut of_partition = records.iter().rev().filter(|record| {
                record.changes_partition_of(&topic_id) && record.data["partitionId"] == partition
            });
            let named = of_partition.find_map(|record| record.data["directories"].as_array());
            named.is_some_and(|named| named[0] == id) && replica.is_dir()
        });
    }
}
