//! Retires a broker as the guide says, under a consumer group and transactions. Meanwhile topics are
//! created, expanded and deleted, and klamm is killed once.

use std::fs;
use std::process::Output;

use klamm_harness::java::{classpath_3_9, json};
use klamm_harness::{Cluster, Spec};

use crate::execution::{Run, klamm};
use crate::site::{NEW as RETIRED, Site};
use crate::{set_cordoned, start};

const SUCCESSOR: u32 = 5;
const LISTS: [&[i32]; 4] = [&[4, 1, 2], &[4, 2, 3], &[3, 4, 1], &[1, 2, 4]];
const GENERATE: &str = "reassignments --generate --remove-broker 4";
const KAFKA_TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const FILE: &str = "remove.json";
const EXECUTE: &str = "reassignments --execute remove.json --strict";

pub(crate) fn with_cordon(_: &mut Cluster) {
    retire(Spec::separate(1, 4), true);
}

pub(crate) fn on_3_9(_: &mut Cluster) {
    retire(Spec::separate(1, 4).classpath(&classpath_3_9()), false);
}

fn retire(spec: Spec, is_cordoned: bool) {
    let spec = spec
        .property("offsets.topic.num.partitions", "4")
        .property("offsets.topic.replication.factor", "3")
        .property("transaction.state.log.num.partitions", "4")
        .property("transaction.state.log.replication.factor", "3")
        .property("transaction.state.log.min.isr", "2");
    let cluster = &start(spec.spare_broker());
    let site = Site::new(cluster, "other");
    for topic in ["expanded", "ledger", "scratch"] {
        cluster.create_topic(topic, &LISTS, &[]);
    }
    let workload = json!({ "topic": "ledger", "partitions": LISTS.len(), "pause_ms": 100 });
    cluster.admin("transactions_start", workload);
    wait_for_commit(cluster);
    cluster.join(SUCCESSOR);
    cluster.wait_for_brokers(&[1, 2, 3, 4, SUCCESSOR]);
    if is_cordoned {
        set_cordoned(cluster, "*");
    }

    generate(&site, GENERATE);
    let file = cluster.dir().join(FILE);
    let verify = format!(
        "--verify --preserve-throttles --reassignment-json-file {}",
        file.display()
    );
    assert!(tool(cluster, KAFKA_TOOL, &verify).contains("ledger-0"));
    disturb(&site);
    let (repeats, messages) = finish(&site);
    assert_eq!(
        repeats == 0,
        is_cordoned,
        "only a cordon keeps new topics away"
    );
    unregister(&site, &messages);

    for partition in site.partitions() {
        let factor = if partition.topic == "other-audit" {
            1
        } else {
            3
        };
        assert_eq!(
            [partition.replicas.len(), partition.isr.len()],
            [factor; 2],
            "{partition:?}"
        );
        assert!(!partition.replicas.contains(&RETIRED), "{partition:?}");
    }
    wait_for_commit(cluster);
    let result = cluster.admin("transactions_stop", json!({}));
    println!("ledger: {result}");
    assert!(
        result["missing"] == 0 && result["aborted_seen"] == 0,
        "{result}"
    );
    site.finish();
}

/// Starts the run, changes the topics, and kills klamm once it has elected the successor.
fn disturb(site: &Site) {
    let (cluster, successor) = (site.cluster, SUCCESSOR.cast_signed());
    let args = Vec::from_iter(EXECUTE.split(' ').map(str::to_owned));
    let mut run = Run::start(site, &args, &["--batch-size=1"]);
    run.wait_for(|it| it.topic == "expanded" && it.replicas.contains(&successor));
    tool(
        cluster,
        "TopicCommand",
        "--alter --topic expanded --partitions 8",
    );
    tool(
        cluster,
        "TopicCommand",
        "--create --topic created --partitions 5 --replication-factor 3",
    );
    tool(cluster, "TopicCommand", "--delete --topic scratch");
    run.kill_at(|it| it.topic == "ledger" && it.leader == successor);
}

/// Follows the printed commands until a run succeeds and offers no further file. Returns how often
/// the broker still had replicas, and the messages with the last steps.
fn finish(site: &Site) -> (usize, String) {
    let (mut repeats, mut last_steps) = (0, None);
    for _ in 0..6 {
        let (output, messages) = run(site, &format!("{EXECUTE} --yes"));
        if !output.status.success() {
            assert!(messages.contains("still has replicas"));
            repeats += 1;
        } else if messages.contains("has no replicas") {
            last_steps = Some(messages.clone());
        }
        match (offered_file(&messages), &last_steps) {
            (None, Some(steps)) => return (repeats, steps.clone()),
            (args, _) => generate(site, args.unwrap_or(GENERATE)),
        }
    }
    panic!("the printed commands do not converge");
}

/// Writes the file, with the offered command if klamm refuses `args`.
fn generate(site: &Site, args: &str) {
    let (mut output, messages) = run(site, args);
    if !output.status.success() {
        output = run(site, offered_file(&messages).unwrap()).0;
    }
    assert!(output.status.success());
    fs::write(site.cluster.dir().join(FILE), output.stdout).unwrap();
}

/// Takes the last steps, which `messages` list.
fn unregister(site: &Site, messages: &str) {
    let cluster = site.cluster;
    assert!(run(site, "check --stop 4 --wait 1m").0.status.success());
    cluster.stop(RETIRED.unsigned_abs());
    assert!(run(site, "check --wait 1m").0.status.success());
    let from = cluster.metadata_end();
    let args = messages
        .lines()
        .find_map(|it| it.strip_prefix("    kafka-cluster.sh "));
    let (status, output) =
        cluster.offline_tool("ClusterTool", &Vec::from_iter(args.unwrap().split(' ')));
    assert_eq!(status, 0, "{output}");
    cluster.wait("the end of the registration", || {
        let records = cluster.metadata_since(from);
        records
            .iter()
            .any(|it| it.kind == "UNREGISTER_BROKER_RECORD")
    });
}

/// Returns the arguments of the first `--generate` that the messages offer.
fn offered_file(messages: &str) -> Option<&str> {
    messages
        .lines()
        .find_map(|it| Some(it.strip_prefix("    klamm ")?.split_once(" > ")?.0))
}

fn run(site: &Site, args: &str) -> (Output, String) {
    let output = klamm(site).args(args.split(' ')).output().unwrap();
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    print!(
        "$ klamm {args}\n{messages}{}",
        String::from_utf8_lossy(&output.stdout)
    );
    (output, messages)
}

fn tool(cluster: &Cluster, name: &str, args: &str) -> String {
    let (status, output) = cluster.tool(name, &Vec::from_iter(args.split(' ')));
    assert_eq!(status, 0, "{output}");
    output
}

/// Waits until the group has committed the offset of another transaction.
fn wait_for_commit(cluster: &Cluster) {
    let count = || cluster.admin("transactions_count", json!({}))["offsets_committed"].as_u64();
    let before = count();
    cluster.wait("a committed offset", || count() > before);
}
