//! Runs the commands of the manual's walk-through, and checks their effects.

use std::path::Path;

use klamm_testkit::eventually;
use serde_json::Value;
use tokio::process::Child;

use crate::support::{finish, interrupt, start_with_env};
use crate::up::ready;

const PAGE: &str = include_str!("../../../docs/guides/walk-through.md");

/// A user's working directory and exported variables.
struct Shell<'a> {
    directory: &'a Path,
    variables: Vec<String>,
}

impl Shell<'_> {
    fn start(&self, command: &str) -> Child {
        let arguments = command
            .strip_prefix("klamm ")
            .expect("tutorial command should start with `klamm`");
        start_with_env(arguments, self.directory, &self.variables)
    }

    /// Runs a command that must succeed, and returns its standard output.
    async fn run(&self, command: &str) -> String {
        let finished = finish(self.start(command)).await;
        assert_eq!(finished.code, Some(0), "{command}\n{finished}");
        finished.stdout
    }

    /// Runs a command of the page. Its output must start as the page shows, except for padding.
    async fn follow(&self, (command, shown): (&str, &str)) -> String {
        let output = self.run(command).await;
        let first = output.lines().next().unwrap_or_default();
        let is_as_shown = first.split_whitespace().eq(shown.split_whitespace());
        assert!(is_as_shown, "{command}\n{output}");
        output
    }

    /// Waits until each of the six partitions satisfies `holds`, and returns them.
    async fn partitions(&self, what: &str, holds: impl Fn(usize, &Value) -> bool) -> Vec<Value> {
        eventually(what, async || {
            let report = self.run("klamm leaders --partitions --output json").await;
            let report: Value =
                serde_json::from_str(&report).expect("leaders output should be JSON");
            let partitions = report["partitions"]
                .as_array()
                .expect("`partitions` in the leaders output should be a JSON array")
                .clone();
            let matching = partitions.iter().enumerate().filter(|(i, p)| holds(*i, p));
            if matching.count() == 6 {
                Ok(partitions)
            } else {
                Err(report)
            }
        })
        .await
    }
}

#[tokio::test]
async fn tutorial_commands_move_leaders_off_a_broker_and_back_as_documented() {
    let lines = PAGE.lines().zip(PAGE.lines().skip(1));
    let steps: Vec<_> = lines
        .filter_map(|(line, next)| Some((line.strip_prefix("$ ")?, next)))
        .collect();
    let [
        (up, _),
        (export, _),
        leaders,
        drain,
        check,
        restore,
        history,
    ] = steps[..]
    else {
        panic!("the tutorial's commands do not match this test: {steps:?}");
    };
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let mut shell = Shell {
        directory: directory.path(),
        variables: Vec::new(),
    };

    // Free ports replace the default ones.
    let (cluster, started) = ready(shell.start(&format!("{up} --port 0 --output json"))).await;
    let address = started["brokers"][0]["address"].as_str();
    let variable = export
        .strip_prefix("export ")
        .expect("the tutorial's second command should be a shell `export`");
    assert!(variable.ends_with("=127.0.0.1:9092"), "{variable}");
    let variable = variable.replace(
        "127.0.0.1:9092",
        address.expect("broker address should be a string"),
    );
    shell.variables.push(variable);

    let is_preferred = |_, p: &Value| p["leader"] == p["replicas"][0];
    let original = shell.partitions("preferred leaders", is_preferred).await;
    let summary = shell.follow(leaders).await;
    assert!(
        PAGE.contains(
            summary
                .lines()
                .last()
                .expect("leaders output should end with a summary line")
        )
    );

    shell.follow(drain).await;
    let is_drained = |_, p: &Value| p["leader"] == p["replicas"][0] && p["replicas"][2] == 1;
    shell.partitions("the drain", is_drained).await;
    shell.follow(check).await;

    shell.follow(restore).await;
    let is_restored = |index: usize, p: &Value| {
        p["leader"] == original[index]["leader"] && p["replicas"] == original[index]["replicas"]
    };
    shell.partitions("the restore", is_restored).await;

    let changes = shell.follow(history).await;
    assert_eq!(changes.matches("created").count(), 2, "{changes}");
    assert_eq!(
        changes.matches("preferred election").count(),
        4,
        "{changes}"
    );

    interrupt(&cluster);
    assert_eq!(finish(cluster).await.code, Some(0));
}
