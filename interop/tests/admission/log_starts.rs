//! Healthy replicas start at different offsets, which must not keep a broker from leading.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_harness::{Cluster, Partition, Process, Wire, binary};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, NewRecord};

use crate::Fixture;

const DAY_MS: i64 = 86_400_000;
const THREE_DAYS: &str = "retention.ms=259200000";

/// Stands in for the operator's restart command: hands the restart to the test, and waits for it.
const HOOK: &str = r#"echo "restart $KLAMM_NODE_ID"
until [ -e "restarted-$KLAMM_NODE_ID" ]; do sleep 0.1; done"#;

/// Broker 3 follows broker 2, and rolls its segments sooner, so it also deletes records sooner.
pub(crate) fn later_log_start(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    set_config(cluster, "--broker=3", "log.roll.ms=3600000");
    let topics: [(&str, &[_]); 4] = [
        ("expired", &[]),
        ("sized", &[("retention.bytes", "150")]),
        ("compacted", &[("cleanup.policy", "compact")]),
        ("copied", &[]),
    ];
    for (topic, configs) in topics {
        let replicas = [2, if topic == "copied" { 1 } else { 3 }];
        cluster.create_topic(topic, &[&replicas], configs);
        write(cluster, topic, &[5, 4]);
    }
    let file = r#"{"partitions":[{"topic":"copied","partition":0,"replicas":[2,3]}]}"#;
    std::fs::write(cluster.dir().join("copy.json"), file).unwrap();
    fixture.klamm(
        "reassignments --execute copy.json --journal journal --strict --yes",
        0,
    );
    // The new replica has copied both records into one segment, which this write closes.
    for (topic, _) in topics {
        write(cluster, topic, &[2, 1, 0]);
        if topic != "sized" {
            set_config(cluster, &format!("--topic={topic}"), THREE_DAYS);
        }
    }
    let require_later_start = |topic| {
        cluster.wait(&format!("a later start of {topic}"), || {
            log_start(cluster, 3, topic) > log_start(cluster, 2, topic)
        });
    };
    ["expired", "sized", "copied"]
        .into_iter()
        .for_each(require_later_start);
    cluster.wait("the compaction", || {
        let size = |id| cluster.log_bytes(id, "compacted", 0).map(|it| it.len());
        matches!((size(3), size(2)), (Ok(own), Ok(leader)) if own < leader)
    });

    // This limit deletes nothing, so the logs are complete after its correction.
    let selection = topics.map(|it| format!("--topic {}", it.0)).join(" ");
    let drain = format!("drain 2 {selection} --pace --strict --plan starts.json");
    set_config(cluster, "--broker=3", "log.retention.bytes=1000000000000");
    assert_eq!(fixture.klamm(&drain, 1)["step"], "settings");
    set_config(cluster, "--broker=3", "log.retention.bytes=-1");
    fixture.klamm(&drain, 0);
    let plan = std::fs::read_to_string(cluster.dir().join("starts.json")).unwrap();
    assert!(!plan.contains("refused_brokers"), "{plan}");

    // After a retention is raised, the broker does lack records that it covers.
    cluster.create_topic("raised", &[&[2, 3]], &[]);
    write(cluster, "raised", &[5, 0]);
    set_config(cluster, "--topic=raised", THREE_DAYS);
    require_later_start("raised");
    set_config(cluster, "--topic=raised", "retention.ms=-1");
    let drain = "drain 2 --topic raised --pace --strict --plan starts.json";
    fixture.klamm(drain, 1);
    fixture.klamm(&format!("{drain} --force-broker 3"), 0);
    for topic in topics.map(|it| it.0).into_iter().chain(["raised"]) {
        assert_eq!(cluster.partitions(topic)[0].leader, 3, "{topic}");
        let (status, output) = cluster.tool("TopicCommand", &["--delete", "--topic", topic]);
        assert_eq!(status, 0, "{output}");
    }
}

pub(crate) fn intended_retention(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    cluster.create_topic("shortened", &[&[2, 1, 3]], &[("segment.ms", "1")]);
    write(cluster, "shortened", &[4, 3, 0]);
    let mut command = Process::command(binary());
    let flags = "roll --plan roll.json --expect log.retention.hours=60 --strict --settle 1s";
    command.args(flags.split(' ')).args(["--restart", HOOK]);
    command.args(["--bootstrap-server", &cluster.bootstrap()]);
    let mut roll = (command.current_dir(cluster.dir()).stderr(Stdio::piped()))
        .spawn()
        .unwrap();
    for line in BufReader::new(roll.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        println!("{line}");
        if let Some(broker) = line.strip_prefix("restart ") {
            let id = broker.parse().unwrap();
            cluster.stop(id);
            cluster.set_property(id, "log.retention.hours", "60");
            cluster.restart(id);
            std::fs::write(cluster.dir().join(format!("restarted-{id}")), "").unwrap();
        }
    }
    assert!(roll.wait().unwrap().success());
    assert!(cluster.all_partitions().iter().all(Partition::is_preferred));
    cluster.wait("the intended deletion", || {
        log_start(cluster, 2, "shortened") == 2
    });
}

/// Sets a dynamic config, and waits until it is reported.
fn set_config(cluster: &Cluster, entity: &str, config: &str) {
    let (status, output) = cluster.tool(
        "ConfigCommand",
        &[entity, "--alter", "--add-config", config],
    );
    assert_eq!(status, 0, "{output}");
    cluster.wait(config, || {
        cluster
            .tool("ConfigCommand", &[entity, "--describe"])
            .1
            .contains(&format!(" {config} "))
    });
}

/// Writes records with one key to broker 2. Their `ages` are in days.
fn write(cluster: &Cluster, topic: &str, ages: &[i64]) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let mut leader = Wire::connect(&cluster.broker(2));
    for age in ages {
        let mut batch = BatchBuilder::new(Default::default());
        let record = NewRecord {
            timestamp: i64::try_from(now.as_millis()).unwrap() - age * DAY_MS,
            key: Some(b"key"),
            value: Some(b"value"),
            ..Default::default()
        };
        batch.append(&record).unwrap();
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![PartitionProduceData {
                    records: Some(batch.finish().unwrap().into_bytes()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        cluster.wait("the write", || {
            leader.call(9, &request).responses[0].partition_responses[0].error_code == 0
        });
    }
}

pub(crate) fn log_start(cluster: &Cluster, broker: u32, topic: &str) -> i64 {
    let request = ListOffsetsRequest {
        // Any replica serves this id.
        replica_id: -2,
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![ListOffsetsPartition {
                timestamp: -2,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    Wire::connect(&cluster.broker(broker))
        .call(4, &request)
        .topics[0]
        .partitions[0]
        .offset
}
