//! The command lines that the tests share.

use std::fs;

use klamm_harness::{Cluster, Partition, Shell};

/// The strictest election of all partitions.
pub(crate) const ELECT: &str =
    "klamm elect --all-topic-partitions --pace --strict --plan elect.json";

/// A part of every message about a gap.
pub(crate) const GAP: &str = "has deleted records";

/// Hands the restart to the test, and waits for it.
const RESTART: &str = r#"echo "restart $KLAMM_NODE_ID"
until [ -e "restarted-$KLAMM_NODE_ID" ]; do sleep 0.1; done"#;

pub(crate) struct Operator<'a> {
    cluster: &'a Cluster,
    shell: Shell,
}

impl<'a> Operator<'a> {
    /// Returns an operator on a host without earlier files.
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        let shell = Shell::new(cluster);
        Self { cluster, shell }
    }

    pub(crate) fn run(&self, line: &str, status: i32) -> String {
        self.shell.run(line, status)
    }

    /// Runs a roll whose restarts write `hours` as the retention into each broker's file.
    pub(crate) fn roll(&self, arguments: &str, hours: i64, status: i32) -> String {
        self.roll_with(arguments, hours, Some(status))
    }

    /// Like [`Self::roll`], with any exit status.
    pub(crate) fn try_roll(&self, arguments: &str, hours: i64) -> String {
        self.roll_with(arguments, hours, None)
    }

    fn roll_with(&self, arguments: &str, hours: i64, status: Option<i32>) -> String {
        let line =
            format!("klamm roll {arguments} --plan roll.json --settle 1s --restart '{RESTART}'");
        self.shell.run_with(&line, status, |output| {
            let Some(broker) = output.strip_prefix("restart ") else {
                return;
            };
            restart_with_retention(self.cluster, broker.parse().unwrap(), hours);
            fs::write(self.shell.dir().join(format!("restarted-{broker}")), "").unwrap();
        })
    }

    /// Requires that broker 1 may stop, and runs [`ELECT`]. Returns both outputs.
    pub(crate) fn check_and_elect(&self) -> [String; 2] {
        let outputs = ["klamm check --stop 1 --strict", ELECT].map(|line| self.run(line, 0));
        wait_for_preferred_leaders(self.cluster);
        outputs
    }

    /// Runs the printed deletions until no replica has a gap. Returns the number of gaps at first.
    pub(crate) fn give_up_records(&self) -> usize {
        let list = "klamm check --gaps --output plain";
        let count = self.run(list, 1).matches("log_start=").count();

        // One command lists at most 50 partitions of each broker.
        self.cluster.wait("the deletions", || {
            let output = self.shell.run_with(list, None, |_| {});
            for line in output.lines().map(str::trim) {
                if line.starts_with("echo ") || line.starts_with("kafka-delete-records.sh ") {
                    self.run(line, 0);
                }
            }
            !output.contains("log_start=")
        });
        count
    }
}

pub(crate) fn restart_with_retention(cluster: &Cluster, broker: u32, hours: i64) {
    cluster.stop(broker);
    cluster.set_property(broker, "log.retention.hours", &hours.to_string());
    cluster.restart(broker);
}

pub(crate) fn wait_for_full_isrs(cluster: &Cluster) {
    cluster.wait("full ISRs", || {
        let is_full = |partition: &Partition| partition.isr.len() == partition.replicas.len();
        cluster.all_partitions().iter().all(is_full)
    });
}

pub(crate) fn wait_for_preferred_leaders(cluster: &Cluster) {
    cluster.wait("the preferred leaders", || {
        cluster.all_partitions().iter().all(Partition::is_preferred)
    });
}
