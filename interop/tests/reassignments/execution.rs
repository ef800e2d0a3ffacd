//! Runs `klamm reassignments --execute`, and verifies its effect with Apache Kafka's client.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::process::Command;
use std::time::Instant;

use klamm_harness::java::{Value, parse};
use klamm_harness::{Partition, Process, binary};

use crate::site::{NEW, Site};

const THROTTLE: &str = "3000000";

/// The replicas of each partition.
type Lists = BTreeMap<(String, i32), Vec<i32>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Normal,
    /// SIGKILL stops the command during a copy and after a hand-over. It is repeated each time.
    Killed,
}

/// A finished execution.
pub(crate) struct Execution {
    pub(crate) report: Value,
    before: Lists,
    /// The arguments of the printed command that undoes it.
    rollback: Vec<String>,
}

impl Execution {
    /// Generates a file for the new broker, and executes it with the printed command, less the
    /// `omitted` flags.
    pub(crate) fn generated(site: &Site, goal: &str, ending: Ending, omitted: &[&str]) -> Self {
        let path = site.cluster.dir().join("reassignment.json");
        let mut command = klamm(site);
        command.args(["reassignments", "--generate", goal, &NEW.to_string()]);
        command.args(["--throttle", THROTTLE]);
        let output = command
            .stdout(File::create(&path).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        let mut expected = lists(&site.partitions());
        let file = parse(&fs::read_to_string(path).unwrap());
        for entry in file["partitions"].as_array().unwrap() {
            let id = [&entry["topic"], &entry["partition"]].map(Value::clone);
            let replicas = serde_json::from_value(entry["replicas"].clone()).unwrap();
            expected.insert(serde_json::from_value(id.into()).unwrap(), replicas);
        }
        let mut args = printed_command(str::from_utf8(&output.stderr).unwrap());
        // The suite also requires that nothing is unverified.
        args.push("--strict".to_owned());
        args.retain(|arg| !omitted.contains(&arg.as_str()));
        Self::run(site, &args, ending, &expected)
    }

    /// Runs the printed command that restores the original lists.
    pub(crate) fn undo(&self, site: &Site) {
        Self::run(site, &self.rollback, Ending::Normal, &self.before);
    }

    fn run(site: &Site, args: &[String], ending: Ending, expected: &Lists) -> Self {
        let (before, configs) = (lists(&site.partitions()), site.configs());
        assert_ne!(before, *expected);
        println!("$ klamm {}", args.join(" "));
        let start = Instant::now();
        if ending == Ending::Killed {
            let is_new = |it: &Partition, id| !before[&key(it)].contains(&id);
            let is_copying = |it: &Partition| it.replicas.len() > it.isr.len();
            Run::start(site, args, &["--batch-size=1"]).kill_at(is_copying);
            Run::start(site, args, &["--batch-size=1"]).kill_at(|it| is_new(it, it.leader));
        }
        let (report, messages) = Run::start(site, args, &[]).finish();
        println!("finished after {:.1?}", start.elapsed());
        assert_eq!(report["complete"], true, "{report}");
        site.cluster
            .wait("the lists, in sync under their preferred leaders", || {
                let partitions = site.partitions();
                let is_settled =
                    |it: &Partition| it.is_preferred() && it.isr.len() == it.replicas.len();
                lists(&partitions) == *expected && partitions.iter().all(is_settled)
            });
        site.cluster
            .wait("the original configs", || site.configs() == configs);
        Self {
            report,
            before,
            rollback: printed_command(&messages),
        }
    }
}

/// A running `--execute`.
pub(crate) struct Run<'a> {
    site: &'a Site<'a>,
    process: Process,
}

impl<'a> Run<'a> {
    pub(crate) fn start(site: &'a Site, args: &[String], flags: &[&str]) -> Self {
        let file = |name| File::create(site.cluster.dir().join(name)).unwrap();
        let mut command = klamm(site);
        command.args(args).args(flags);
        command.args(["--yes", "--output=json", "--wait=5m"]);
        let process = Process::spawn(command.stdout(file("stdout")).stderr(file("stderr")));
        Self { site, process }
    }

    /// Waits until a partition satisfies a condition, while the command keeps running.
    pub(crate) fn wait_for(&mut self, is_due: impl Fn(&Partition) -> bool) {
        self.site.cluster.wait("a step of the reassignment", || {
            let status = self.process.0.try_wait().unwrap();
            assert_eq!(status, None, "{}", self.output("stderr"));
            self.site.partitions().iter().any(&is_due)
        });
    }

    /// Kills the command as soon as a partition satisfies a condition.
    pub(crate) fn kill_at(mut self, is_due: impl Fn(&Partition) -> bool) {
        self.wait_for(is_due);
        self.process.0.kill().unwrap();
        let status = self.process.0.wait().unwrap();
        assert_eq!(status.code(), None, "{}", self.output("stderr"));
    }

    /// Waits for success, and returns the report and the messages.
    fn finish(mut self) -> (Value, String) {
        let (status, messages) = (self.process.0.wait().unwrap(), self.output("stderr"));
        print!("{messages}");
        assert!(status.success(), "{status}: {}", self.output("stdout"));
        (parse(&self.output("stdout")), messages)
    }

    fn output(&self, name: &str) -> String {
        fs::read_to_string(self.site.cluster.dir().join(name)).unwrap()
    }
}

/// Prepares a command that keeps its journal in the cluster's directory.
pub(crate) fn klamm(site: &Site) -> Command {
    let mut command = Process::command(binary().canonicalize().unwrap());
    command.env("KLAMM_BOOTSTRAP_SERVER", site.cluster.bootstrap());
    command.current_dir(site.cluster.dir());
    command.env("XDG_STATE_HOME", site.cluster.dir());
    command
}

/// Returns the arguments of the last `--execute` command that the messages offer.
fn printed_command(messages: &str) -> Vec<String> {
    let mut lines = messages.lines().rev();
    let args = lines.find_map(|line| line.trim().strip_prefix("klamm reassignments --execute "));
    let args = args.unwrap_or_else(|| panic!("no command was printed: {messages}"));
    let words = ["reassignments", "--execute"]
        .into_iter()
        .chain(args.split(' '));
    words.map(|it| it.trim_matches('\'').to_owned()).collect()
}

fn lists(partitions: &[Partition]) -> Lists {
    (partitions.iter().map(|it| (key(it), it.replicas.clone()))).collect()
}

fn key(partition: &Partition) -> (String, i32) {
    (partition.topic.clone(), partition.partition)
}
