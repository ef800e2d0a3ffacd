//! The cluster, and what broker 1 reports of its directories without klamm.

use std::collections::BTreeMap;
use std::{fs, thread};

use klamm_harness::java::json;
use klamm_harness::{Cluster, Role, Shell, Spec, Wire};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;

/// An idle topic with about 12 MB.
pub(crate) const ARCHIVE: &str = "archive";
const ORDERS: &str = "orders";

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) shell: Shell,
}

#[derive(Default)]
pub(crate) struct Dir {
    /// The size of each current log.
    pub(crate) replicas: BTreeMap<(String, i32), i64>,
    has_future_log: bool,
}

impl Dir {
    pub(crate) fn bytes(&self) -> u64 {
        self.replicas.values().sum::<i64>().unsigned_abs()
    }

    /// Whether it has the first partition of `topic`.
    pub(crate) fn has(&self, topic: &str) -> bool {
        self.replicas.contains_key(&(topic.to_owned(), 0))
    }
}

impl Site {
    pub(crate) fn start() -> Self {
        let cluster = Spec::separate(1, 2)
            .second_dir(1)
            .small_volume(1)
            .separate_metadata_dir()
            .role_property(Role::Broker, "log.segment.delete.delay.ms", "1000")
            .role_property(Role::Broker, "log.retention.check.interval.ms", "500")
            .role_property(Role::Broker, "log.initial.task.delay.ms", "0")
            .role_property(Role::Broker, "log.index.size.max.bytes", "4096")
            // One fetch must not copy a whole replica, which no throttle would delay.
            .role_property(Role::Broker, "replica.fetch.max.bytes", "131072")
            .start();
        let lists: [&[i32]; 2] = [&[1, 2], &[2, 1]];
        cluster.create_topic(ARCHIVE, &lists.repeat(4), &[]);
        cluster.create_topic(ORDERS, &lists.repeat(2), &[]);

        let shell = Shell::new(&cluster);
        let site = Self { cluster, shell };
        let load = json!({ "topic": ARCHIVE, "pause_ms": 10, "bytes": 20_000 });
        site.cluster.admin("produce_start", load.clone());
        site.wait_for_records(ARCHIVE, 600);
        site.cluster.admin("produce_stop", load);
        site
    }

    /// Requires that no write fails during `work`, and that no record is lost.
    pub(crate) fn under_load(&self, work: impl FnOnce()) {
        let load = json!({ "topic": ORDERS, "pause_ms": 20 });
        self.cluster.admin("produce_start", load.clone());
        self.wait_for_records(ORDERS, 20);

        work();

        let audit = self.cluster.admin("produce_stop", load);
        println!("{audit}");
        for key in ["missing", "twice", "out_of_order", "timed_out"] {
            assert_eq!(audit[key], 0, "{audit}");
        }
        assert_eq!(self.cluster.log_contains("No space left"), None);
    }

    pub(crate) fn wait_for_records(&self, topic: &str, records: u64) {
        self.cluster.wait("acknowledged records", || {
            let count = self
                .cluster
                .admin("produce_count", json!({ "topic": topic }));
            count.as_u64() >= Some(records)
        });
    }

    pub(crate) fn path(&self, index: usize) -> String {
        self.cluster.data_dirs(1)[index].display().to_string()
    }

    /// Returns both directories, and requires that they are online.
    pub(crate) fn dirs(&self) -> [Dir; 2] {
        let request = DescribeLogDirsRequest {
            topics: None,
            ..Default::default()
        };
        let response = Wire::connect(&self.cluster.broker(1)).call(4, &request);

        [0, 1].map(|index| {
            let mut results = response.results.iter();
            let result = results
                .find(|dir| *dir.log_dir == self.path(index))
                .unwrap();
            assert_eq!(result.error_code, 0, "{result:?}");

            let mut dir = Dir::default();
            for topic in &result.topics {
                for log in &topic.partitions {
                    dir.has_future_log |= log.is_future_key;
                    let id = (topic.name.to_string(), log.partition_index);
                    dir.replicas
                        .extend((!log.is_future_key).then_some((id, log.partition_size)));
                }
            }
            dir
        })
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.dirs().iter().any(|dir| dir.has_future_log)
    }

    /// Writes a file that moves the first partition of `topic` to the other directory, and returns
    /// that directory's index.
    pub(crate) fn plan_move(&self, topic: &str) -> usize {
        let destination = usize::from(self.dirs()[0].has(topic));
        let log_dirs = [self.path(destination), "any".to_owned()];
        let entry =
            json!({ "topic": topic, "partition": 0, "replicas": [1, 2], "log_dirs": log_dirs });

        let file = json!({ "version": 1, "partitions": [entry] });
        fs::write(self.shell.dir().join("move.json"), file.to_string()).unwrap();
        destination
    }

    /// Sends `signal` to a command once its move has begun, and waits for its exit.
    pub(crate) fn interrupt(&self, line: &str, signal: &str) {
        thread::scope(|scope| {
            let line = format!("sh -c 'echo $$ > pid; exec {line}'");
            scope.spawn(move || self.shell.run_with(&line, None, |_| {}));

            self.cluster.wait("the move", || self.is_moving());
            self.shell
                .run(&format!("sh -c 'kill -s {signal} $(cat pid)'"), 0);
        });
    }

    pub(crate) fn uncordon(&self) {
        self.configs("--alter --broker 1 --delete-config cordoned.log.dirs");
    }

    /// Requires that no move, throttle or journal remains.
    pub(crate) fn require_clean(&self) {
        assert!(!self.is_moving());
        let configs = self.configs("--describe --broker 1");
        assert!(!configs.contains("bytes.per.second"), "{configs}");

        let listing = self.shell.run("klamm reassignments --strict", 0);
        assert!(!listing.contains("unfinished"), "{listing}");
    }

    /// Requires that Apache Kafka's tool accepts the latest file, and finds nothing left to do.
    pub(crate) fn verify_with_kafka(&self) {
        let line = format!(
            "kafka-reassign-partitions.sh --bootstrap-server {} --verify \
             --reassignment-json-file move.json",
            self.cluster.bootstrap()
        );
        let output = self.shell.run(&line, 0);
        assert!(output.contains("completed successfully"), "{output}");
    }

    fn configs(&self, args: &str) -> String {
        let servers = self.cluster.bootstrap();
        let line = format!("kafka-configs.sh --bootstrap-server {servers} {args}");
        self.shell.run(&line, 0)
    }
}
