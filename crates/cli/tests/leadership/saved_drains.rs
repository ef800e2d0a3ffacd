//! The maintenance of whole brokers, without `--plan`.

use std::path::{Path, PathBuf};

use super::degraded::NO_FENCING;
use super::*;
use crate::support::{Finished, start_with_env};

/// A user's working directory, which also has the state directory and the temporary one.
struct Host(tempfile::TempDir);

impl Host {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, line: &str) -> Child {
        let variables = [
            format!("XDG_STATE_HOME={}", self.path("state").display()),
            format!("TMPDIR={}", self.path("tmp").display()),
        ];
        start_with_env(line, self.0.path(), &variables)
    }

    /// Runs a command, and asserts its exit status and a part of its output.
    async fn expect(&self, f: &Fixture, command: &str, status: i32, text: &str) -> Finished {
        let finished = finish(self.start(&f.line(command))).await;
        assert!(
            finished.code == Some(status) && finished.to_string().contains(text),
            "{command}\n{finished}"
        );
        finished
    }

    async fn run(&self, f: &Fixture, command: &str) -> Finished {
        self.expect(f, command, 0, "").await
    }

    /// Runs every restore in `output`, and returns their number.
    async fn run_printed_restores(&self, output: &str) -> usize {
        let restores: Vec<_> = output
            .lines()
            .filter_map(|line| line.trim().strip_prefix("klamm "))
            .filter(|line| line.starts_with("restore "))
            .collect();
        for line in &restores {
            let finished = finish(self.start(line)).await;
            assert_eq!(finished.code, Some(0), "{line}\n{finished}");
        }
        restores.len()
    }

    /// Returns the names of the saved files, without the command and the cluster id.
    fn saved(&self) -> Vec<String> {
        let mut names: Vec<_> = files_in(&self.path("state/klamm"))
            .map(|name| name.split_once('.').unwrap().1.to_owned())
            .collect();
        names.sort();
        names
    }
}

fn files_in(directory: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap())
}

async fn quick(assignment: &[&[i32]]) -> Fixture {
    Fixture::with(assignment, SHORT_BACKOFF).await
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_drain_keeps_its_plan_until_the_restore() {
    let (f, host) = (quick(EVEN).await, Host::new());
    f.create("single", &[&[1]]).await;
    let before = f.partitions().await;

    host.run(&f, "drain 1 --dry-run").await;
    assert!(!host.path("state").exists());

    let path = format!("plan: {}/drain-", host.path("state/klamm").display());
    host.expect(&f, "drain 1", 1, &path).await;
    let drained = host.run(&f, "drain 1 --exclude-topic single").await;
    host.run(&f, "restore 1 --dry-run").await;
    assert_eq!(host.saved(), ["1.json"]);
    assert_eq!(f.counts().await, [0, 3, 3]);

    assert!(drained.stderr.contains("klamm restore 1 "), "{drained}");
    host.run_printed_restores(&drained.stderr).await;
    assert_eq!(f.partitions().await, before);
    assert_eq!(host.saved(), [""; 0]);

    host.expect(&f, "restore 1", 0, "broker 1 is not drained")
        .await;
    assert_eq!(f.partitions().await, before);
    assert_eq!(host.saved(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_drain_and_restore_keep_the_plan() {
    let f = quick(SKEWED).await;
    let before = f.partitions().await;

    f.interrupt("drain 1", Signal::INT).await;
    f.run("drain 1").await;
    f.interrupt("restore 1", Signal::INT).await;
    f.run("restore 1").await;
    assert_eq!(f.partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_finds_its_brokers_in_the_files_of_other_sets() {
    let (f, host) = (quick(EVEN).await, Host::new());
    let before = f.partitions().await;

    for commands in [
        ["drain 1 2", "restore 2", "restore 1"],
        ["drain 1", "drain 2", "restore 1,2"],
    ] {
        for command in commands {
            let finished = host.run(&f, command).await;
            assert!(!finished.stderr.contains("no file on this"), "{finished}");
        }

        for (now, before) in f.partitions().await.iter().zip(&before) {
            assert_eq!(
                (now.leader, now.replicas[0]),
                (before.leader, before.replicas[0])
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_prints_the_restore_of_the_saved_drain() {
    let (f, host) = (quick(EVEN).await, Host::new());
    host.run(&f, "drain 1 2").await;
    f.wait(|cluster| cluster.leader_counts()[&BrokerId(3)] == 6)
        .await;

    let elsewhere = Host::new().run(&f, "check").await;
    assert!(elsewhere.stdout.contains("klamm restore 2 "), "{elsewhere}");

    let check = host.run(&f, "check").await;
    assert_eq!(host.run_printed_restores(&check.stdout).await, 1, "{check}");
    assert_eq!(f.counts().await, [2, 2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cluster_has_its_own_plan() {
    let (first, second) = tokio::join!(quick(EVEN), quick(SKEWED));
    let host = Host::new();

    host.run(&first, "drain 1").await;
    host.expect(&second, "restore 1", 0, "is not drained").await;

    host.run(&second, "drain 1").await;
    for (f, counts) in [(first, [2, 2, 2]), (second, [12, 0, 0])] {
        host.run(&f, "restore 1").await;
        assert_eq!(f.counts().await, counts);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_file_wins_over_a_broker_id() {
    let (f, host) = (quick(EVEN).await, Host::new());
    let before = f.partitions().await;
    host.run(&f, "drain 3 --plan 1").await;

    // The printed restore must not be mistaken for that file.
    let drained = host.run(&f, "drain 1").await;
    host.run_printed_restores(&drained.stderr).await;
    assert_eq!(f.counts().await, [3, 3, 0]);

    host.run(&f, "restore 1").await;
    assert_eq!(f.partitions().await, before);
    assert!(host.path("1").exists());

    host.expect(&f, "restore 2 p.json", 2, "p.json is not a broker id")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_host_restores_a_drain_and_the_first_file_closes_itself() {
    let (f, first) = (quick(&EVEN.repeat(2)).await, Host::new());

    for late_command in ["restore 1", "drain 1"] {
        first.run(&f, "drain 1").await;
        let second = Host::new();
        second.expect(&f, "restore 1", 0, "repair that first").await;
        assert_eq!(f.counts().await, [4, 4, 4]);
        assert_eq!(second.saved(), [""; 0]);
        let restored = f.partitions().await;

        first.run(&f, late_command).await;
        first.run(&f, "restore 1").await;
        assert_eq!(f.partitions().await, restored);
        assert_eq!(first.saved(), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_urgent_drain_continues_without_its_default_file() {
    let mut f = Fixture::with(&[&[1, 2, 3], &[2, 3, 1], &[3, 2, 1]], NO_FENCING).await;

    // Unlike permissions, these also stop root: the lookup of the file fails, or its creation.
    let (unreadable, unwritable) = (Host::new(), Host::new());
    fs::write(unreadable.path("state"), "").unwrap();
    std::os::unix::fs::symlink("missing", unwritable.path("state")).unwrap();
    fs::create_dir(unwritable.path("tmp")).unwrap();

    let before = f.partitions().await;
    for (host, status) in [(&unreadable, 2), (&unwritable, 1)] {
        host.expect(&f, "drain 1", status, "with --plan FILE").await;
        assert_eq!(f.partitions().await, before);
    }

    f.cluster.kill_broker(BrokerId(1)).await.unwrap();
    let drained = unwritable.expect(&f, "drain 1", 0, "is urgent").await;
    let name = files_in(&unwritable.path("tmp")).next().unwrap();
    let restore = format!(
        "klamm restore {}",
        unwritable.path("tmp").join(name).display()
    );
    assert!(drained.stderr.contains(&restore), "{drained}");
    assert!(!f.leaders_at(3).await.contains(&1));

    f.cluster.kill_broker(BrokerId(2)).await.unwrap();
    unreadable
        .expect(&f, "drain 2", 0, "continues without a plan file")
        .await;
    assert_eq!(f.leaders_at(3).await, [3, 3, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_with_the_same_id_keep_their_own_drains() {
    let (f, host) = (quick(EVEN).await, Host::new());
    let before = f.partitions().await;
    host.run(&f, "drain 1").await;

    // With other topic ids, the file is that of another cluster, whose broker 1 is drained.
    let name = files_in(&host.path("state/klamm")).next().unwrap();
    let path = host.path("state/klamm").join(name);
    let topic_id = usable_cluster(&f.admin).await.topics["t"].id.unwrap();
    let own = fs::read_to_string(&path).unwrap();
    let other = own.replace(&topic_id.to_string(), "AAAAAAAAAAAAAAAAAAAAAg");
    let mut other: Value = other.parse().unwrap();
    other.as_object_mut().unwrap().remove("checksum");
    host.run(&f, "restore 1").await;
    fs::write(&path, other.to_string()).unwrap();

    host.expect(&f, "restore 1", 0, "is not drained").await;
    host.run(&f, "drain 1").await;
    assert_eq!(host.saved(), ["1.cluster-2.json", "1.json"]);
    assert_eq!(fs::read_to_string(&path).unwrap(), other.to_string());

    // The other cluster's restore frees the first name.
    fs::remove_file(&path).unwrap();
    host.expect(&f, "check", 0, "klamm restore 1").await;
    host.run(&f, "drain 1").await;
    host.run(&f, "restore 1").await;
    assert_eq!(f.partitions().await, before);
    assert_eq!(host.saved(), [""; 0]);
}
