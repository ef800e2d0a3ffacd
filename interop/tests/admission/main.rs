//! The scheduled election beside a broker that has returned from a restart, on Apache Kafka.
//!
//! klamm and the brokers use one listener, and a Java producer uses another, with SASL.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod log_starts;

use std::process::ExitCode;
use std::time::Instant;

use klamm_harness::java::{Peer, Value, json};
use klamm_harness::{Cluster, Partition, Process, Role, Spec, Test, binary, free_ports, is_full};

const TOPIC: &str = "orders";
const LISTS: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
const JAAS_KEY: &str = "listener.name.clients.plain.sasl.jaas.config";
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const ELECT: &str = "elect --election-type preferred --all-topic-partitions --pace --strict \
                     --plan elect.json";

struct Fixture {
    producer: Peer,
    cluster: Cluster,
}

impl Fixture {
    fn start() -> Self {
        let cluster = Spec::separate(1, 3)
            .sasl_listener()
            .property("min.insync.replicas", "2")
            .role_property(
                Role::Broker,
                "listener.name.clients.sasl.enabled.mechanisms",
                "PLAIN",
            )
            .role_property(Role::Broker, JAAS_KEY, &with_user("app"))
            .role_property(Role::Broker, "log.retention.check.interval.ms", "500")
            .role_property(Role::Broker, "log.initial.task.delay.ms", "0")
            .start();
        cluster.create_topic(TOPIC, &LISTS.repeat(2), &[]);
        let client = json!({
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": format!("{LOGIN} username=\"app\" password=\"secret\";"),
        });
        let load = json!({ "bootstrap": cluster.sasl(2), "client": client, "topic": TOPIC, "pause_ms": 50 });
        let mut producer = Peer::start();
        producer.call("produce_start", load).unwrap();
        let mut fixture = Self { producer, cluster };
        fixture.wait_for_records();
        fixture
    }

    /// Restarts broker 1 with these properties, and waits until it is in sync.
    fn restart_with(&self, properties: &[(&str, &str)]) {
        self.cluster.stop(1);
        for (key, value) in properties {
            self.cluster.set_property(1, key, value);
        }
        self.cluster.restart(1);
        let is_in_sync = |it: &Partition| it.isr.len() == 3 && it.leader != 1;
        (self.cluster).wait_for_topic(TOPIC, "full ISRs", |all| all.iter().all(is_in_sync));
    }

    /// Runs klamm, and returns the admission of broker 1.
    fn klamm(&self, args: &str, status: i32) -> Value {
        let mut command = Process::command(binary());
        command
            .args(args.split_whitespace())
            .args(["--output", "json"]);
        command.current_dir(self.cluster.dir());
        command.env("KLAMM_BOOTSTRAP_SERVER", self.cluster.bootstrap());
        let (started, output) = (Instant::now(), command.output().unwrap());
        let errors = String::from_utf8_lossy(&output.stderr);
        println!("klamm {args}: {:.1?}\n{errors}", started.elapsed());
        assert_eq!(output.status.code(), Some(status));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["admissions"][0].clone()
    }

    /// Waits for further records. The last test shows that no partition has rejected one.
    fn wait_for_records(&mut self) {
        let Self { producer, cluster } = self;
        let mut count = || {
            producer
                .call("produce_count", json!({ "topic": TOPIC }))
                .unwrap()
        };
        let goal = count().as_u64().unwrap() + 60;
        cluster.wait("acknowledged records", || count().as_u64() >= Some(goal));
    }

    fn require_refusal(&mut self, result: &str, step: &str) {
        let admission = self.klamm(ELECT, 1);
        assert_eq!([&admission["result"], &admission["step"]], [result, step]);
        assert!(
            self.cluster
                .partitions(TOPIC)
                .iter()
                .all(|it| it.leader != 1)
        );
        self.wait_for_records();
    }

    fn require_original_leaders(&self) {
        self.cluster
            .wait_for_topic(TOPIC, "the original leaders", |all| {
                let mut pairs = all.iter().zip(LISTS.iter().cycle());
                pairs.all(|(it, list)| it.is_preferred() && it.replicas == *list)
            });
    }
}

fn with_user(name: &str) -> String {
    format!("{LOGIN} user_{name}=\"secret\";")
}

fn healthy_broker(fixture: &mut Fixture) {
    fixture.restart_with(&[]);
    assert_eq!(fixture.klamm(ELECT, 0)["result"], "passed");
    fixture.require_original_leaders();
}

fn wrong_listener(fixture: &mut Fixture) {
    let (own, sasl) = (fixture.cluster.broker(1), fixture.cluster.sasl(1));
    let listeners = |clients: &str| format!("PLAINTEXT://{own},CLIENTS://{clients}");
    let closed = format!("127.0.0.1:{}", free_ports(1)[0]);
    fixture.restart_with(&[("advertised.listeners", &listeners(&closed))]);
    fixture.require_refusal("deferred", "listeners");
    fixture
        .cluster
        .set_property(1, "advertised.listeners", &listeners(&sasl));
}

fn missing_user(fixture: &mut Fixture) {
    fixture.restart_with(&[(JAAS_KEY, &with_user("other"))]);
    fixture.require_refusal("failed", "producers");
    fixture.restart_with(&[(JAAS_KEY, &with_user("app"))]);
    assert_eq!(
        fixture.klamm("restore elect.json --pace", 0)["result"],
        "passed"
    );
    fixture.require_original_leaders();
}

/// The broker deletes its own records, so this test comes last. It also reads all records back.
fn shorter_retention(fixture: &mut Fixture) {
    fixture.restart_with(&[("log.retention.ms", "1000"), ("log.roll.ms", "1000")]);
    fixture.require_refusal("deferred", "settings");
    if is_full() {
        let start = || log_starts::log_start(&fixture.cluster, 1, TOPIC);
        fixture.cluster.wait("the deletion", || start() > 0);
        fixture.restart_with(&[("log.retention.ms", "604800000")]);

        // Only a restore ends the demotion, and it compares the logs.
        assert_eq!(fixture.klamm(ELECT, 1)["result"], "drained");
        for partition in fixture.cluster.partitions(TOPIC) {
            assert_ne!(partition.leader, 1, "{partition:?}");
        }
        let admission = fixture.klamm("restore elect.json --pace --strict", 1);
        let incomplete = admission["incomplete_replicas"].as_array().unwrap();
        assert!(!incomplete.is_empty(), "{admission}");
        for (index, partition) in fixture.cluster.partitions(TOPIC).iter().enumerate() {
            let is_incomplete = incomplete.contains(&json!(format!("{TOPIC}-{index}")));
            assert!(!is_incomplete || partition.leader != 1, "{admission}");
        }
        fixture.wait_for_records();
    }
    let audit = fixture
        .producer
        .call("produce_stop", json!({ "topic": TOPIC }))
        .unwrap();
    println!("{audit}");
    for key in ["missing", "twice", "out_of_order", "timed_out"] {
        assert_eq!(audit[key], 0, "{audit}");
    }
}

fn main() -> ExitCode {
    let mut tests = vec![Test("healthy_broker_is_admitted", healthy_broker)];
    if is_full() {
        // Each of these takes a minute or more.
        tests.push(Test("wrong_listener_is_deferred", wrong_listener));
        tests.push(Test("broker_without_the_user_is_drained", missing_user));
        tests.push(Test(
            "later_log_start_is_admitted",
            log_starts::later_log_start,
        ));
        tests.push(Test(
            "roll_shortens_the_retention",
            log_starts::intended_retention,
        ));
    }
    tests.push(Test("shorter_retention_is_deferred", shorter_retention));
    klamm_harness::run("admission", &tests, Fixture::start)
}
