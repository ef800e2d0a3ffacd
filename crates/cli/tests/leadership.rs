//! The plan commands and `klamm check` against an embedded cluster.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod balance;
mod balance_drains;
mod check;
mod degraded;
#[cfg(target_os = "linux")]
mod everyday;
mod flags;
mod json;
mod late_responses;
mod maintenance;
mod monitoring;
mod pace;
mod ready;
mod reassignments;
mod recover;
mod refusals;
mod roll;
#[cfg(unix)]
mod saved_drains;
mod sizes;

use std::fs;
use std::time::Duration;

use expect_test::expect;
use klamm_client::leadership::{Election, Executor, ViewOptions, WholeCluster, read_view};
use klamm_client::{
    Admin, Bootstrap, BrokerId, ClientConfig, ElectionScope, ElectionType, NewTopic, Placement,
    Producer, ProducerRecord, ServerAddress, TopicPartition,
};
use klamm_net::testing::{FakeServer, Reply};
use klamm_plan::{Cluster, Partition};
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseTopic,
};
use klamm_protocol::{ApiKey, ErrorCode, Request};
use klamm_server::EmbeddedCluster;
use klamm_testkit::eventually;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::process::Child;

use crate::support::{ENTER, Signal, Terminal, file, finish, klamm, signal, start};

const PATIENCE: Duration = Duration::from_secs(120);
const EVEN: &[&[i32]] = &[
    &[1, 2, 3],
    &[2, 3, 1],
    &[3, 1, 2],
    &[1, 3, 2],
    &[2, 1, 3],
    &[3, 2, 1],
];
/// With this setting, leaders move a few at a time, and without long pauses.
const SHORT_BACKOFF: &[(&str, &str)] = &[("replica.fetch.backoff.ms", "50")];
const NEW_LEADER_FAILED: &str = "broker 3 does not serve its new partitions";
const SKEWED: &[&[i32]] = &[&[1, 2, 3] as &[i32]; 12];
const UNBALANCED: &[&[i32]] = &led_by_first::<12>();

/// Three brokers and a topic `t`. In commands, `@` stands for a scratch directory.
struct Fixture {
    cluster: EmbeddedCluster,
    config: ClientConfig,
    admin: Admin,
}

/// Lists that prefer broker 1. The followers take turns, so that neither stays behind in a balance.
const fn led_by_first<const N: usize>() -> [&'static [i32]; N] {
    let mut lists = [&[1, 2, 3] as &[i32]; N];
    let mut index = 0;
    while index < N {
        lists[index] = &[1, 3, 2];
        index += 2;
    }
    lists
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

async fn usable_cluster(admin: &Admin) -> Cluster {
    let view = read_view(admin, ViewOptions::METADATA).await.unwrap();
    view.for_moves().cluster
}

fn config(servers: &str) -> ClientConfig {
    ClientConfig::new(Bootstrap::Brokers(
        ServerAddress::parse_list(servers).unwrap(),
    ))
}

/// Removes the risks from a report of `check`, because they include this machine's disk usage.
fn without_risks(report: String) -> String {
    match (report.split_once(r#","risks":"#), report.split_once("\n\n")) {
        (Some((json, _)), _) => json.to_owned(),
        (_, Some((risks, rest))) if risks.starts_with("risks") => rest.to_owned(),
        _ => report,
    }
}

impl Fixture {
    async fn new(assignment: &[&[i32]]) -> Self {
        Self::with(assignment, &[]).await
    }

    /// Broker 1 leads all of `t`. An idle topic keeps the other brokers from appearing drained.
    async fn overloaded() -> Self {
        let fixture = Self::with(SKEWED, SHORT_BACKOFF).await;
        fixture.create("idle", EVEN).await;
        fixture
    }

    async fn with(assignment: &[&[i32]], properties: &[(&str, &str)]) -> Self {
        let mut builder = EmbeddedCluster::builder()
            .property("min.insync.replicas", "2")
            .property("broker.rack", "east");
        for &(key, value) in properties {
            builder = builder.property(key, value);
        }
        Self::on(builder.start().await.unwrap(), assignment).await
    }

    async fn on(cluster: EmbeddedCluster, assignment: &[&[i32]]) -> Self {
        let config = config(&cluster.bootstrap_servers());
        let admin = Admin::connect(config.clone()).await.unwrap();
        let fixture = Self {
            cluster,
            config,
            admin,
        };
        fixture.create("t", assignment).await;
        fixture
    }

    async fn create(&self, name: &str, assignment: &[&[i32]]) {
        let placement = Placement::Assigned(assignment.iter().copied().map(ids).collect());
        let topics = [NewTopic {
            placement,
            ..NewTopic::new(name, 1, 1)
        }];
        assert!(
            self.admin
                .create_topics(&topics, Default::default())
                .await
                .unwrap()[name]
                .is_ok()
        );
        self.wait(|cluster| cluster.topics.contains_key(name)).await;
    }

    /// Waits until every running broker's metadata satisfies the condition.
    async fn wait(&self, condition: impl Fn(&Cluster) -> bool) {
        for server in self.cluster.bootstrap_servers().split(',') {
            let admin = Admin::connect(config(server)).await.unwrap();
            eventually(&format!("the metadata of {server}"), async || {
                // On a busy machine, all brokers can be stale for a moment.
                let view = read_view(&admin, ViewOptions::METADATA).await;
                let cluster = view.map(|view| view.for_moves().cluster);
                let holds = cluster.as_ref().is_ok_and(&condition);
                holds.then_some(()).ok_or(cluster)
            })
            .await;
        }
    }

    async fn kill(&mut self, id: i32) {
        self.cluster.kill_broker(BrokerId(id)).await.unwrap();
        self.wait(|cluster| !cluster.brokers.contains_key(&BrokerId(id)))
            .await;
    }

    async fn revive(&mut self, id: i32) {
        self.cluster.start_broker(BrokerId(id)).await.unwrap();
        self.wait(|cluster| cluster.partitions().all(|(_, _, p)| p.isr == p.replicas))
            .await;
    }

    async fn reassign(&self, partition: i32, replicas: &[i32]) {
        let change = [(TopicPartition::new("t", partition), Some(ids(replicas)))].into();
        self.admin
            .alter_partition_reassignments(&change, Default::default())
            .await
            .unwrap();
        self.wait(|cluster| cluster.partition("t", partition).unwrap().replicas == ids(replicas))
            .await;
    }

    /// Elects all preferred leaders with the raw request.
    async fn elect_preferred(&self) {
        self.admin
            .elect_leaders(
                ElectionType::Preferred,
                ElectionScope::All,
                Default::default(),
            )
            .partitions()
            .await
            .unwrap();
        self.wait(|cluster| cluster.partitions().all(|(.., p)| p.is_led_by_preferred()))
            .await;
    }

    /// Leaves `t` as a drain of a broker does, without running klamm.
    async fn demote(&self, id: i32) {
        let cluster = usable_cluster(&self.admin).await;
        let plan = klamm_plan::drain(&cluster, &[BrokerId(id)].into(), &[].into(), None).unwrap();
        for change in plan.moves() {
            let replicas: Vec<_> = change.target.iter().map(|id| id.0).collect();
            self.reassign(change.partition, &replicas).await;
        }
        self.elect_preferred().await;
    }

    async fn partitions(&self) -> Vec<Partition> {
        usable_cluster(&self.admin).await.topics["t"]
            .partitions
            .clone()
    }

    /// The number of partitions of `t` that brokers 1, 2 and 3 lead.
    async fn counts(&self) -> [usize; 3] {
        let partitions = self.partitions().await;
        [1, 2, 3].map(|id| {
            partitions
                .iter()
                .filter(|p| p.leader == Some(BrokerId(id)))
                .count()
        })
    }

    fn expand(&self, text: &str) -> String {
        text.replace('@', &format!("{}/", self.cluster.dir().display()))
    }

    fn line(&self, command: &str) -> String {
        format!(
            "{} --bootstrap-server {}",
            self.expand(command),
            self.cluster.bootstrap_servers()
        )
    }

    /// Replaces the cluster id and the addresses in a report of `check` with placeholders.
    async fn anonymize(&self, report: &str) -> String {
        let servers = self.cluster.bootstrap_servers();
        let cluster = usable_cluster(&self.admin).await;
        report
            .replace(&cluster.id, "ID")
            .replace(&servers, "SERVERS")
            .replace(&servers.replace(',', ", "), "ADDRESSES")
    }

    /// Runs a command, and asserts its exit status and a part of its output. Returns standard output.
    async fn expect(&self, command: &str, status: i32, text: &str) -> String {
        let finished = klamm(&self.line(command)).await;
        assert!(
            finished.code == Some(status) && finished.to_string().contains(text),
            "{command}\n{finished}"
        );
        finished.stdout
    }

    async fn run(&self, command: &str) -> String {
        self.expect(command, 0, "").await
    }

    /// Starts a command, and waits for `text` on its standard error.
    async fn start_until(&self, command: &str, text: &str) -> Child {
        read_until(start(&self.line(command)), text).await
    }

    /// Runs a command's first wave, and then stops it with a signal.
    async fn interrupt(&self, command: &str, with: Signal) {
        let child = self
            .start_until(&format!("{command} --batch-size 1 --pause 1h"), "wave 1 of")
            .await;
        signal(&child, with);
        let finished = finish(child).await;
        assert_eq!(
            finished.code,
            (with == Signal::INT).then_some(130),
            "{finished}"
        );
        assert_eq!(
            finished.stdout.contains("1 partition changed"),
            with == Signal::INT,
            "{finished}"
        );
    }

    /// Freezes a command between two waves, and lets `change` act on the cluster.
    async fn disturb(&mut self, command: &str, text: &str, change: impl AsyncFnOnce(&mut Self)) {
        let child = self
            .start_until(&format!("{command} --batch-size 4 --pause 3s"), "wave 1 of")
            .await;
        signal(&child, Signal::STOP);
        change(self).await;
        signal(&child, Signal::CONT);
        let finished = finish(child).await;
        assert!(
            finished.code == Some(1) && finished.to_string().contains(text),
            "{finished}"
        );
    }

    async fn fail_broker_3_during(&mut self, command: &str, text: &str) {
        self.disturb(command, text, async |f| f.kill(3).await).await;
    }
}

/// Compiles only if the futures of `run` are `Send`, so that applications can spawn them.
fn _runs_are_send(executor: &mut Executor<'_>, election: &mut Election<'_>) {
    fn is_send(_: impl Send) {}
    is_send(executor.run(Default::default(), |_| {}));
    is_send(election.run(&[], Default::default(), |_| {}));
    is_send(election.elect(&WholeCluster, Default::default(), |_| {}));
}

/// Consumes the standard error of `child` until it has printed `text`.
async fn read_until(mut child: Child, text: &str) -> Child {
    let mut seen = Vec::new();
    while !String::from_utf8_lossy(&seen).contains(text) {
        let read = child.stderr.as_mut().unwrap().read_buf(&mut seen);
        let count = tokio::time::timeout(PATIENCE, read).await.unwrap().unwrap();
        assert!(count > 0, "no '{text}': {}", String::from_utf8_lossy(&seen));
    }
    child
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_waits_for_a_drained_broker_to_rejoin_the_isr_before_moving_leaders_back() {
    let mut f = Fixture::new(EVEN).await;
    let before = f.partitions().await;
    expect![[r#"
        PARTITION  RESULT   LEADER  REPLICAS
        t-0        changed  1 -> 2  1,2,3 -> 2,3,1
        t-2        changed  3       3,1,2 -> 3,2,1
        t-3        changed  1 -> 3  1,3,2 -> 3,2,1
        t-4        changed  2       2,1,3 -> 2,3,1

        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             2            0      -2  --
             2             2            3      +1  ██+
             3             2            3      +1  ██+

        drain: 4 partitions changed (2 new leaders); broker 1 leads no partition
    "#]]
    .assert_eq(&f.run("drain 1 --plan @p").await);
    f.elect_preferred().await;
    assert_eq!(f.counts().await, [0, 3, 3]);

    f.kill(1).await;
    f.expect(
        "restore @p --wait 0s",
        1,
        "4 partitions skipped: broker 1 is not in sync",
    )
    .await;
    let restore = f.start_until("restore @p", "waiting for replicas").await;
    f.expect("apply @p", 1, "in use by another process").await;
    f.revive(1).await;
    assert_eq!(finish(restore).await.code, Some(0));
    assert_eq!(f.partitions().await, before);

    f.demote(1).await;
    f.expect("restore @p", 0, "already been restored").await;
    assert_eq!(f.counts().await, [0, 3, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_that_has_waited_counts_only_the_partitions_that_differ() {
    let mut f = Fixture::new(EVEN).await;
    f.run("drain 1 --plan @p").await;

    // Broker 1 only follows in this partition, so its original list needs no election.
    f.reassign(2, &[3, 1, 2]).await;
    f.kill(1).await;

    let restore = f.start_until("restore @p", "waiting for replicas").await;
    f.revive(1).await;
    let finished = finish(restore).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(
        finished.stdout.contains("3 partitions changed"),
        "{finished}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_command_interrupted_by_a_signal_completes_when_rerun() {
    let f = Fixture::new(UNBALANCED).await;
    let before = f.partitions().await;
    for with in [Signal::INT, Signal::KILL] {
        for (command, counts) in [
            ("drain 1 --plan @p", [0, 6, 6]),
            ("balance --plan @p", [4, 4, 4]),
            ("apply @p", [4, 4, 4]),
        ] {
            f.interrupt(command, with).await;
            f.run(command).await;
            assert_eq!(
                f.counts().await,
                counts,
                "wrong leader counts after rerunning {command}"
            );
            f.interrupt("restore @p", with).await;
            f.run("restore @p").await;
            assert_eq!(f.partitions().await, before, "restore must undo {command}");
        }
    }
    f.interrupt("balance --max-moves 2 --plan @p", Signal::KILL)
        .await;
    f.wait(|cluster| cluster.leader_counts()[&BrokerId(1)] == 11)
        .await;
    f.run("balance --max-moves 2 --plan @p").await;
    assert_eq!(f.counts().await, [10, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rerunning_drain_or_balance_moves_no_leader_to_a_broker_that_has_failed() {
    let mut f = Fixture::new(UNBALANCED).await;
    let before = f.partitions().await;
    for (command, counts) in [
        ("drain 1 --plan @p", [0, 12, 0]),
        ("balance --plan @p", [6, 6, 0]),
    ] {
        f.fail_broker_3_during(command, NEW_LEADER_FAILED).await;
        f.run(command).await;
        assert_eq!(
            f.counts().await,
            counts,
            "wrong leader counts after rerunning {command}"
        );
        f.revive(3).await;
        f.run("restore @p").await;
        assert_eq!(f.partitions().await, before, "restore must undo {command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_and_restore_of_a_drain_plan_can_be_resumed_after_a_broker_failure() {
    let mut f = Fixture::new(SKEWED).await;
    let before = f.partitions().await;
    f.run("drain 1 --dry-run --plan @p").await;
    f.expect("restore @p", 1, "never been applied").await;
    assert_eq!(f.partitions().await, before);
    f.fail_broker_3_during("apply @p", NEW_LEADER_FAILED).await;
    f.expect("apply @p", 1, "broker 3 is not in sync").await;
    f.revive(3).await;
    f.run("apply @p").await;
    assert_eq!(f.counts().await, [0, 6, 6]);

    f.fail_broker_3_during("restore @p", "the cluster got worse: broker 3 is down")
        .await;
    f.run("restore @p").await;
    f.revive(3).await;
    assert_eq!(f.partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn rerun_completes_an_interrupted_leadership_transfer() {
    let mut f = Fixture::new(SKEWED).await;
    let before = f.partitions().await;
    let command = "transfer --topic t --partition 0 --to 3 --plan @p";
    f.kill(3).await;
    for with in [Signal::INT, Signal::KILL] {
        let child = f
            .start_until(&format!("{command} --wait 1h"), "waiting for replicas")
            .await;
        signal(&child, with);
        assert_eq!(
            finish(child).await.code,
            (with == Signal::INT).then_some(130)
        );
    }
    expect![[r#"
        {"ok":false,"operation":"transfer","dry_run":false,"interrupted":false,"counts":{"changed":0,"not_needed":0,"skipped":1,"failed":0,"unknown":0,"pending":0},"partitions":[{"topic":"t","partition":0,"result":"skipped","reason":"not_in_sync","detail":"broker 3 is not in sync","leader_before":1,"leader_after":1,"replicas_before":[1,2,3],"replicas_after":[1,2,3]}],"brokers":[{"broker":1,"leaders_before":12,"leaders_after":12},{"broker":2,"leaders_before":0,"leaders_after":0}]}
    "#]].assert_eq(&f.expect(&format!("{command} --output json"), 1, "").await);
    f.revive(3).await;
    // This is the state after a crash between the reorder and the election.
    f.reassign(0, &[3, 1, 2]).await;
    expect![[r#"
        topic=t partition=0 result=changed reason=- leader_before=1 leader_after=3 replicas_before=3,1,2 replicas_after=3,1,2
    "#]].assert_eq(&f.run(&format!("{command} --output plain")).await);
    f.run("restore @p").await;
    assert_eq!(f.partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn drains_of_brokers_that_share_partitions_are_restored_in_any_order() {
    let f = Fixture::new(EVEN).await;
    let preferred = async || -> Vec<_> {
        let partitions = f.partitions().await;
        partitions.iter().map(|found| found.replicas[0]).collect()
    };
    let before = preferred().await;

    for [first, second] in [["@two", "@one"], ["@one", "@two"]] {
        f.run("drain 1 --plan @one").await;
        f.run("drain 2 --plan @two").await;
        f.run("drain 1 --plan @one").await;
        assert_eq!(f.counts().await, [0, 0, 6]);

        f.run(&format!("restore {first}")).await;
        f.run(&format!("restore {second}")).await;
        assert_eq!(preferred().await, before);
        assert_eq!(f.counts().await, [2, 2, 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_and_restore_skip_concurrently_reassigned_partitions() {
    let mut f = Fixture::new(&[&[1, 2] as &[i32]; 8]).await;
    f.kill(3).await;
    f.disturb(
        "drain 1 --plan @p",
        "a reassignment is in progress",
        async |f| {
            f.reassign(6, &[1, 2, 3]).await;
        },
    )
    .await;
    assert!(f.partitions().await[6].reassigning);
    f.revive(3).await;
    f.expect("restore @p", 1, "the replica set has changed")
        .await;
    assert_eq!(f.partitions().await[6].replicas, ids(&[1, 2, 3]));
    assert_eq!(f.counts().await, [8, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_topic_fails_elect_only_if_named() {
    for (scope, status) in [("--all-topic-partitions", 0), ("--topic t --topic u", 1)] {
        let mut f = Fixture::new(&[&[1, 2, 3]]).await;
        f.create("u", &[&[1, 2, 3]]).await;
        f.kill(1).await;
        f.revive(1).await;
        let command = format!("elect --election-type preferred {scope} --batch-size 1 --pause 2s");
        let child = f.start_until(&command, "wave 1 of").await;
        signal(&child, Signal::STOP);
        f.admin
            .delete_topics(&["u".into()], Default::default())
            .await
            .unwrap();
        signal(&child, Signal::CONT);
        let finished = finish(child).await;
        assert_eq!(finished.code, Some(status), "{finished}");
        assert_eq!(
            finished.stderr.contains("1 deleted topic"),
            status == 0,
            "{finished}"
        );
        assert_eq!(f.partitions().await[0].leader, Some(BrokerId(1)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_plan_files_and_arguments_leave_leaders_and_replica_order_unchanged() {
    let f = Fixture::new(EVEN).await;
    f.run("drain 1 --plan @p").await;
    let drained = f.partitions().await;
    let intact = fs::read_to_string(f.expand("@p")).unwrap();
    let mut foreign: Value = serde_json::from_str(&intact).unwrap();
    foreign["cluster_id"] = "other".into();
    foreign["checksum"].take();
    for (content, status, text) in [
        ("\0".to_owned(), 2, "damaged"),
        (intact[..intact.len() / 2].to_owned(), 2, "damaged"),
        (intact.replace("[1,2,3]", "[2,1,3]"), 2, "checksum mismatch"),
        (
            r#"{"version":1,"partitions":[]}"#.to_owned(),
            2,
            "not a plan",
        ),
        (foreign.to_string(), 1, "the plan is for cluster other"),
    ] {
        fs::write(f.expand("@bad"), &content).unwrap();
        for command in [
            "restore @bad",
            "apply @bad",
            "drain 1 --plan @bad",
            "balance --dry-run --plan @bad",
        ] {
            f.expect(command, status, text).await;
            assert_eq!(fs::read_to_string(f.expand("@bad")).unwrap(), content);
        }
    }
    for (command, status, text) in [
        ("drain 2 --plan @p", 1, "unrestored plan (drain 1)"),
        ("balance --plan @p", 1, "unrestored plan"),
        (
            "elect --election-type preferred --all-topic-partitions --plan @p",
            1,
            "it has not been restored",
        ),
        (
            "elect --election-type unclean --all-topic-partitions --wait 1s",
            2,
            "preferred",
        ),
        ("drain 1 --dry-run --plan @p", 0, "not saved"),
        ("restore @p --dry-run", 0, "4 partitions would change"),
        ("drain 2 --plan @missing/p", 1, "failed to save"),
        ("restore @missing", 2, "does not exist"),
        ("restore @", 2, "regular file"),
        ("drain 2 --topic t", 2, "--plan"),
        ("drain 9 --plan @q", 1, "unknown node 9"),
        ("drain --rack west --plan @q", 1, "rack 'west'"),
        (
            "drain --rack east --plan @q",
            1,
            "no live broker would be left",
        ),
        ("drain 2 --topic x* --plan @q", 1, "no topic matches"),
        (
            "transfer --topic t --partition 6 --to 1",
            1,
            "does not exist",
        ),
        (
            "balance --sample 1s",
            2,
            "requires --weight rate or --weight bytes",
        ),
    ] {
        f.expect(command, status, text).await;
    }
    assert_eq!(fs::read_to_string(f.expand("@p")).unwrap(), intact);
    assert_eq!(f.partitions().await, drained);
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_file_from_a_dry_run_can_be_overwritten_by_another_plan() {
    let f = Fixture::new(EVEN).await;
    for command in ["drain 1", "balance", "drain 3", "drain 2"] {
        f.run(&format!("{command} --plan @p --dry-run")).await;
    }
    f.run("apply @p").await;
    assert_eq!(f.counts().await, [3, 0, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_and_restore_fail_if_the_plan_file_lists_a_nonexistent_partition() {
    let f = Fixture::new(EVEN).await;
    f.run("drain 1 --plan @p --dry-run").await;
    let mut plan: Value = serde_json::from_slice(&fs::read(f.expand("@p")).unwrap()).unwrap();
    plan["checksum"].take();
    plan["partitions"][0]["partition"] = 99.into();
    fs::write(f.expand("@p"), plan.to_string()).unwrap();
    for command in ["apply @p", "restore @p"] {
        f.expect(command, 1, "the topic has no such partition")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_reports_partitions_that_a_broker_stop_would_leave_offline_or_under_min_isr() {
    let mut f = Fixture::new(&[&[1, 2, 3]]).await;
    f.expect("check", 0, "healthy").await;
    // Leading a partition does not make a stop unsafe.
    assert_eq!(f.counts().await, [1, 0, 0]);
    f.expect("check --stop 1", 0, "safe to stop 1").await;
    f.expect(
        &format!("check --stop {}", EmbeddedCluster::CONTROLLER),
        1,
        "no controller majority",
    )
    .await;
    f.expect("check --stop 9 --wait 1h", 1, "unknown node 9")
        .await;
    f.create("single", &[&[2]]).await;
    let report = f.expect("check --stop 1 2", 1, "").await;
    expect![[r#"
        partitions have too few replicas
        these nodes share too many replicas
          TOPIC   PARTITIONS  EFFECT AFTER STOPPING
          single      1 of 1  offline: reads and writes fail
          t           1 of 1  acks=all writes fail, consumers stall

        next steps
          1. Add replicas as shown below; --exclude-topic accepts an outage during the restart instead.
               klamm reassignments --generate --replication-factor 3 --topic single --bootstrap-server SERVERS > replicas-3.json
          2. Stop fewer nodes together, or one at a time.
          Then check again.

        cluster ID, checked only on the listener at ADDRESSES
        not safe to stop 1,2: 2 problems (1 offline, 1 under_min_isr)
    "#]]
    .assert_eq(&f.anonymize(&report).await);
    f.expect(
        "drain 2 --topic s* --plan @p",
        1,
        "all replicas are on drained brokers",
    )
    .await;

    f.kill(3).await;
    expect![[r#"{"ok":false,"stop":[],"partitions_checked":2,"quorum_checked":true,"problems":[{"kind":"broker_down","topic":null,"partition":null,"detail":"broker 3 is down","cause":0,"severity":"warning"},{"kind":"under_replicated","topic":"t","partition":0,"detail":"under-replicated: replicas [1,2,3], ISR [1,2]","cause":0,"severity":"warning"}],"verdict":"unsafe","unverified":[],"causes":[{"cause":"broker_down","node":3,"summary":"broker 3 is down","next_steps":["Start broker 3, unless it is stopped for an ongoing repair. If a start fails, read the log, and check free disk space and memory.","If the old process of broker 3 still runs, it is cut off from the controller, and loses acks=1 writes. Kill it with SIGKILL, unless klamm guard has paused it.","If broker 3 was already running, and klamm guard has not paused it, repair its host, disks or controller connection.","If broker 3 is lost for good, start a new broker with the same id and empty, formatted log directories. It copies the replicas from their leaders."],"commands":[]}],"brokers":[{"broker":1,"state":"responding","leaders":1,"out_of_sync":0,"lag":0,"release":"4.4"},{"broker":2,"state":"responding","leaders":1,"out_of_sync":0,"lag":0,"release":"4.4"},{"broker":3,"state":"down","leaders":0,"out_of_sync":1,"lag":null}],"counts":{"broker_down":1,"under_replicated":1}"#]].assert_eq(&without_risks(f.expect("check --output json", 1, "").await));
    f.expect(
        "check --stop 1 --output plain",
        1,
        "kind=under_min_isr topic=t partition=0",
    )
    .await;
    let check = f
        .start_until("check --wait 2m --settle 0s", "waiting up to 2m")
        .await;
    f.revive(3).await;
    assert_eq!(finish(check).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn preferred_election_of_an_offline_replica_can_be_deferred_with_wait_or_plan_flags() {
    let mut f = Fixture::new(EVEN).await;
    let elect = "elect --election-type preferred --all-topic-partitions";
    f.kill(3).await;
    f.expect(
        &format!("{elect} --wait 10ms"),
        1,
        "PREFERRED_LEADER_NOT_AVAILABLE",
    )
    .await;
    f.run(&format!("{elect} --dry-run --plan @p")).await;
    let waiting = f
        .start_until(
            "elect --election-type preferred --topic t --partition 2 --wait 2m",
            "waiting",
        )
        .await;
    f.revive(3).await;
    assert_eq!(finish(waiting).await.code, Some(0));
    f.wait(|cluster| cluster.leader_counts()[&BrokerId(3)] == 1)
        .await;
    f.expect(
        "apply @p",
        0,
        "1 partition changed (1 new leader), 1 not needed",
    )
    .await;
    assert_eq!(f.counts().await, [2, 2, 2]);
    f.expect("restore @p", 1, "cannot be restored").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_balance_by_size_or_produce_rate_moves_only_partitions_with_records() {
    let f = Fixture::overloaded().await;
    f.expect("balance --weight size", 0, "weight 0").await;
    let producer = Producer::connect(f.config.clone(), Default::default())
        .await
        .unwrap();
    let produce = async || {
        for partition in 0..3 {
            let record = ProducerRecord::new("t").partition(partition).value("value");
            producer.send(record).await.unwrap().await.unwrap();
        }
    };
    produce().await;
    f.run("balance --weight size --plan @p").await;
    assert_eq!(f.counts().await, [10, 1, 1]);
    f.run("restore @p").await;
    f.expect("balance --weight rate --sample 10ms", 0, "weight 0")
        .await;

    // On a slow machine a sample may miss a partition, so repeat until one sees all three.
    let balance = tokio::time::timeout(PATIENCE, async {
        while f.counts().await != [10, 1, 1] {
            f.run("balance --weight rate --sample 500ms").await;
        }
    });
    tokio::select! {
        result = balance => result.unwrap(),
        () = async { loop { produce().await } } => {}
    }
    assert!(
        f.partitions().await[3..]
            .iter()
            .all(|p| p.leader == Some(BrokerId(1)))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_on_a_terminal_prompts_before_the_first_change() {
    let f = Fixture::new(EVEN).await;
    for (reply, counts) in [("n", [2, 2, 2]), ("y", [0, 3, 3])] {
        let mut terminal = Terminal::start(&f.line("drain 1 --plan @p --batch-size 2"), (80, 24));
        terminal
            .expect(&format!("Cluster: {}", f.cluster.bootstrap_servers()))
            .await;
        terminal.expect("Continue? [y/N]").await;
        assert!(!fs::exists(f.expand("@p")).unwrap());
        terminal.press(&format!("{reply}{ENTER}")).await;
        let (status, screen) = terminal.end().await;
        assert_eq!(
            [status.success(), screen.contains("2/4 partitions")],
            [reply == "y"; 2],
            "{screen}"
        );
        assert_eq!(f.counts().await, counts);
    }
}

#[tokio::test]
async fn restore_distinguishes_unauthorized_topics_from_deleted_topics() {
    let plan = r#"{"klamm_plan_version": 1, "cluster_id": "c", "operation": "drain",
        "drained_brokers": [1], "state": "applied", "partitions": [{"topic": "t", "partition": 0,
        "original": [1, 2], "target": [2, 1], "elect": true, "applied": true}]}"#;
    let path = file("hidden-topic-plan.json", plan);
    let apis = [
        MetadataRequest::KEY,
        ListPartitionReassignmentsRequest::KEY,
        ApiKey::ALTER_PARTITION_REASSIGNMENTS,
        ApiKey::ELECT_LEADERS,
    ];
    let server = FakeServer::offering(&apis.map(|api| (api, api.stable_versions())));
    server.on(|_, _: ListPartitionReassignmentsRequest| Reply::Answer(Default::default()));
    let command = format!(
        "restore {} --bootstrap-server {}",
        path.display(),
        server.listen().await
    );
    for (code, status, state) in [
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 1, "restoring"),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 0, "restored"),
    ] {
        server.on(move |_, request: MetadataRequest| {
            let topics = request
                .topics
                .into_iter()
                .flatten()
                .map(|topic| MetadataResponseTopic {
                    error_code: code.0,
                    name: topic.name,
                    ..Default::default()
                });
            Reply::Answer(MetadataResponse {
                cluster_id: Some("c".into()),
                topics: topics.collect(),
                ..Default::default()
            })
        });
        let finished = klamm(&command).await;
        assert_eq!(finished.code, Some(status), "{finished}");
        assert!(fs::read_to_string(&*path).unwrap().contains(state));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_confirmation_prompt_says_that_it_will_wait_for_an_offline_broker() {
    let mut f = Fixture::new(&[&[3, 1, 2]]).await;
    f.run("drain 3 --plan @p").await;
    f.kill(3).await;
    let mut terminal = Terminal::start(&f.line("restore @p"), (140, 50));
    terminal.expect("Continue? [y/N] ").await;
    terminal.press(&format!("y{ENTER}")).await;
    f.revive(3).await;
    let (status, text) = terminal.end().await;
    let is_described = text.contains("waits up to 5m for it, and then changes 1 partition");
    assert!(
        status.success() && is_described && !text.contains("skipped"),
        "{text}"
    );
}
