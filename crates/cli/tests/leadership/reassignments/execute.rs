//! `klamm reassignments --execute`. klamm's brokers do not enforce throttles, so a network partition
//! between the leader and the new replicas makes a copy last.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ApiKey;
use klamm_protocol::records::{BatchBuilder, NewRecord};
use klamm_server::ClientFault;
use klamm_testkit::Client;

use super::*;
use crate::leadership::recover::produce_request;
use crate::support::start_with_env;

pub(super) const EXECUTE: &str = "reassignments --execute @file --journal @journal --yes";
pub(super) const CANCEL: &str = "reassignments --cancel --all --journal @journal --yes";
const RAISE: &str = "--replication-factor 3 --topic t";
pub(super) const COPYING: &str = "left to copy";
const MIN_ISR: &str = "min.insync.replicas";
const RATE: &str = "follower.replication.throttled.rate";
const LEADER_RATE: &str = "leader.replication.throttled.rate";
const REPLICAS: &str = "follower.replication.throttled.replicas";

impl Fixture {
    /// A topic with one replica, and a file that adds two, which cannot copy until `heal_all`.
    pub(super) async fn with_slow_copy() -> Self {
        let mut f = Self::new(&[&[1]]).await;
        f.generate(RAISE).await;
        for id in ids(&[2, 3]) {
            f.cluster.part(BrokerId(1), id).unwrap();
        }
        f
    }

    /// The configs that the topic and the running brokers have set for themselves.
    pub(super) async fn own_configs(&self) -> String {
        let running = self
            .cluster
            .brokers()
            .filter(|(_, address)| address.is_some());
        let mut resources = Vec::from_iter(running.map(|(id, _)| ConfigResource::broker(id)));
        resources.push(ConfigResource::topic("t"));
        let described = self
            .admin
            .describe_configs(&resources, &Default::default())
            .await;
        let mut lines = BTreeSet::new();
        for (resource, configs) in described.unwrap() {
            for (key, entry) in configs.unwrap() {
                if [ConfigSource::DynamicTopic, ConfigSource::DynamicBroker].contains(&entry.source)
                {
                    lines.insert(format!("{resource}: {key}={}\n", entry.value.unwrap()));
                }
            }
        }
        lines.into_iter().collect()
    }

    fn has_journal(&self) -> bool {
        Path::new(&self.expand("@journal")).exists()
    }

    pub(super) async fn assert_finished(&self, replicas: &[i32], configs: &str) {
        assert_eq!(self.own_configs().await, configs);
        assert!(!self.has_journal());
        assert_eq!(self.partitions().await[0].replicas, ids(replicas));
    }

    /// Lets the requests of an API take effect, but drops their responses.
    fn drop_responses(&mut self, api: ApiKey) {
        for id in ids(&[1, 2, 3]) {
            let count = ClientFault::UNTIL_HEALED;
            self.cluster
                .inject_client_fault(id, ClientFault::DropResponses { api, count })
                .unwrap();
        }
    }

    async fn kill_command(&mut self, mut child: Child) {
        child.kill().await.unwrap();
        self.heal_clients();
    }

    fn heal_clients(&mut self) {
        for id in ids(&[1, 2, 3]) {
            self.cluster.heal_clients(id).unwrap();
        }
    }
}

/// Runs `work` during writes with `acks=all`. They are not retried, so one rejection fails the test.
async fn while_writing(leader: Client, work: impl Future<Output = ()>) {
    let mut batch = BatchBuilder::new(Default::default());
    batch.append(&NewRecord::default()).unwrap();
    let request = produce_request(batch);
    let write = async || {
        leader.call_version(9, &request).await.responses[0].partition_responses[0].error_code
    };
    eventually("the first write", async || write().await == 0).await;
    let is_done = Cell::new(false);
    let writes = async {
        while !is_done.get() {
            assert_eq!(write().await, 0);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::join!(writes, async {
        work.await;
        is_done.set(true);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn factor_rises_without_a_failed_write() {
    let mut f = Fixture::with_slow_copy().await;
    f.expect(&format!("{EXECUTE} --dry-run"), 0, "t from 2 to 1")
        .await;
    f.assert_finished(&[1], "").await;
    while_writing(f.raw_client(1).await, async {
        let child = f
            .start_until(&format!("{EXECUTE} --throttle 77 --output json"), COPYING)
            .await;
        expect![[r#"
            broker 1: leader.replication.throttled.rate=77
            topic t: leader.replication.throttled.replicas=0:1
            topic t: min.insync.replicas=1
        "#]]
        .assert_eq(&f.own_configs().await);
        f.expect(EXECUTE, 1, "in use by another process").await;
        f.cluster.heal_all();
        let finished = finish(child).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        let report: Value = serde_json::from_str(&finished.stdout).unwrap();
        assert_eq!(report["partitions"][0]["result"], "completed");
        assert_eq!(report["restored"].as_array().unwrap().len(), 3);
    })
    .await;
    f.assert_finished(&[1, 2, 3], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_broker_is_replaced_at_the_same_min_isr() {
    let builder = EmbeddedCluster::builder().brokers(4).property(MIN_ISR, "2");
    let mut f = Fixture::on(builder.start().await.unwrap(), &[&[1, 2, 3]]).await;
    f.kill(3).await;
    f.generate("--remove-broker 3").await;
    while_writing(f.raw_client(1).await, async {
        let summary = "1 of 1 partition reassigned; restored 3 throttle configs\n";
        assert_eq!(f.run(EXECUTE).await, summary);
    })
    .await;
    f.assert_finished(&[1, 2, 4], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn successor_of_a_lost_leader_is_tested() {
    let builder = EmbeddedCluster::builder().brokers(4);
    let mut f = Fixture::on(builder.start().await.unwrap(), &[&[3, 1, 2]]).await;
    f.kill(3).await;
    f.write_file(1, &[4, 1, 2]);
    let report = f
        .expect(
            &format!("{EXECUTE} --output json"),
            0,
            "start broker 3, then run",
        )
        .await;
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["admissions"][0]["broker"], 4, "{report}");
    f.assert_finished(&[4, 1, 2], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_below_the_min_isr_names_its_condition() {
    let mut f = Fixture::with_slow_copy().await;
    f.cluster.heal_all();
    f.expect(
        EXECUTE,
        0,
        "lower min.insync.replicas of t to the old number",
    )
    .await;
    f.write_file(1, &[1]);
    f.expect(EXECUTE, 1, "first lower the topic's min.insync.replicas")
        .await;
    f.assert_finished(&[1, 2, 3], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rerun_after_a_kill_at_each_step_restores_all_configs() {
    let mut f = Fixture::with_slow_copy().await;
    let topic = || ConfigResource::topic("t");
    f.set_config(topic(), MIN_ISR, "3").await;
    let before = f.own_configs().await;

    // The journal is stored, and the configs are being set. The copy cannot end, so both stay true.
    let child = start(&f.line(EXECUTE));
    eventually("the journal", async || f.has_journal()).await;
    f.kill_command(child).await;
    let child = start(&f.line(EXECUTE));
    f.wait_for_config(topic(), MIN_ISR, Some("1")).await;
    f.kill_command(child).await;

    // The reassignment has started, but klamm does not know it.
    f.drop_responses(ApiKey::ALTER_PARTITION_REASSIGNMENTS);
    f.expect(EXECUTE, 1, "can still change").await;
    f.wait(|cluster| cluster.partition("t", 0).unwrap().replicas.len() == 3)
        .await;
    f.heal_clients();

    // The copy is running, at a new rate. Generating again then empties the file.
    let child = f
        .start_until(&format!("{EXECUTE} --throttle 5"), COPYING)
        .await;
    f.wait_for_config(ConfigResource::broker(BrokerId(1)), LEADER_RATE, Some("5"))
        .await;
    f.kill_command(child).await;
    assert!(f.generate(RAISE).await.contains(r#""partitions":[]"#));

    // The topic is restored, but the brokers are not.
    let child = f.start_until(EXECUTE, COPYING).await;
    assert!(
        f.own_configs()
            .await
            .contains(&format!("{LEADER_RATE}=5\n"))
    );
    f.drop_responses(ApiKey::INCREMENTAL_ALTER_CONFIGS);
    for id in ids(&[2, 3]) {
        f.cluster.heal(BrokerId(1), id).unwrap();
    }
    f.wait_for_config(topic(), MIN_ISR, Some("3")).await;
    f.kill_command(child).await;
    assert_ne!(f.own_configs().await, before);

    f.run(EXECUTE).await;
    f.assert_finished(&[1, 2, 3], &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lowered_rate_of_a_killed_run_is_reported_and_raised() {
    // A leader that no follower of several can reach would count as hung.
    let mut f = Fixture::new(&[&[1]]).await;
    f.write_file(1, &[1, 2]);
    f.cluster.part(BrokerId(1), BrokerId(2)).unwrap();
    let home = [f.expand("XDG_STATE_HOME=@state")];
    let run = async |f: &Fixture, line: &str| {
        finish(start_with_env(&f.line(line), f.cluster.dir(), &home)).await
    };
    let execute = "reassignments --execute @file --yes --wait 1ms";
    let leader = || ConfigResource::broker(BrokerId(1));

    assert_eq!(run(&f, execute).await.code, Some(1));
    f.set_config(leader(), LEADER_RATE, "43945315").await;
    let checked = run(&f, "check").await;
    let row = "broker 1 copies at a lowered rate of 41.9 MiB/s instead of 47.6 MiB/s";
    assert!(checked.stdout.contains(row), "{checked}");

    let elsewhere = format!("{EXECUTE} --dry-run");
    let deletion = format!("--broker 1 --delete-config {LEADER_RATE}");
    f.expect(&elsewhere, 0, &deletion).await;

    let repeated = run(&f, execute).await;
    assert!(!repeated.stderr.contains("already set"), "{repeated}");
    f.wait_for_config(leader(), LEADER_RATE, Some("50000000"))
        .await;

    f.set_config(leader(), LEADER_RATE, "43945315").await;
    f.cluster.heal_all();
    run(&f, "reassignments --execute @file --yes").await;
    f.assert_finished(&[1, 2], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_rate_may_be_deleted_and_a_remaining_one_is_named() {
    let mut f = Fixture::new(&[&[1]]).await;
    f.write_file(1, &[1, 2]);
    f.cluster.part(BrokerId(1), BrokerId(2)).unwrap();
    let broker = |id| ConfigResource::broker(BrokerId(id));
    for id in [1, 3] {
        f.set_config(broker(id), LEADER_RATE, "43945315").await;
    }

    let child = f.start_until(EXECUTE, COPYING).await;
    let deletion = klamm_client::ConfigChange {
        name: LEADER_RATE.into(),
        operation: klamm_client::ConfigOperation::Delete,
    };
    let changes = [(broker(1), vec![deletion])].into();
    let deleted = f
        .admin
        .incremental_alter_configs(&changes, Default::default());
    deleted.await.unwrap();
    f.wait_for_config(broker(1), LEADER_RATE, Some("50000000"))
        .await;
    f.cluster.heal_all();

    let finished = finish(child).await;
    assert!(!finished.stderr.contains("has reset"), "{finished}");
    assert!(finished.stderr.contains("has not set: 3."), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_that_another_tool_changes_during_the_copy_is_kept_and_named() {
    let mut f = Fixture::new(&[&[1]]).await;
    f.write_file(1, &[1, 2]);
    f.cluster.part(BrokerId(1), BrokerId(2)).unwrap();
    let leader = || ConfigResource::broker(BrokerId(1));

    let child = f.start_until(EXECUTE, COPYING).await;
    f.set_config(leader(), LEADER_RATE, "3000000").await;
    let warning = format!("another tool has changed {LEADER_RATE} of broker 1");
    let child = read_until(child, &warning).await;
    f.cluster.heal_all();

    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(!finished.stderr.contains(&warning), "{finished}");
    f.wait_for_config(leader(), LEADER_RATE, Some("3000000"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_restores_the_configs_and_a_rerun_starts_again() {
    let mut f = Fixture::with_slow_copy().await;
    let child = f.start_until(EXECUTE, COPYING).await;
    f.run(CANCEL).await;
    let finished = finish(child).await;
    assert!(
        finished.code == Some(1) && finished.stderr.contains("was cancelled"),
        "{finished}"
    );
    f.assert_finished(&[1], "").await;

    let child = f.start_until(EXECUTE, COPYING).await;
    signal(&child, Signal::INT);
    assert_eq!(finish(child).await.code, Some(130));
    f.expect(CANCEL, 0, "and the min ISR of 1 topic").await;
    f.assert_finished(&[1], "").await;

    f.cluster.heal_all();
    for (reply, replicas) in [("n", &[1][..]), ("y", &[1, 2, 3])] {
        let mut terminal = Terminal::start(&f.line(&EXECUTE.replace(" --yes", "")), (80, 24));
        terminal.expect("[y/N]").await;
        terminal.press(&format!("{reply}{ENTER}")).await;
        let (status, screen) = terminal.end().await;
        assert_eq!(status.success(), reply == "y", "{screen}");
        f.assert_finished(replicas, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_tools_throttle_remains() {
    let mut f = Fixture::with_slow_copy().await;
    f.set_config(ConfigResource::topic("t"), REPLICAS, "7:1")
        .await;
    f.set_config(ConfigResource::broker(BrokerId(2)), RATE, "123")
        .await;
    f.expect(
        &format!("{EXECUTE} --no-pace --wait 1ms"),
        1,
        "of broker 2 (123)",
    )
    .await;
    f.wait_for_config(ConfigResource::topic("t"), REPLICAS, Some("0:2,0:3,7:1"))
        .await;
    f.set_config(ConfigResource::topic("t"), REPLICAS, "0:2,0:3,7:1,8:1")
        .await;
    f.set_config(ConfigResource::broker(BrokerId(3)), RATE, "456")
        .await;
    f.cluster.heal_all();
    f.run(EXECUTE).await;
    let expected =
        format!("broker 2: {RATE}=123\nbroker 3: {RATE}=456\ntopic t: {REPLICAS}=7:1,8:1\n");
    f.assert_finished(&[1, 2, 3], &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_and_journal_are_bound_to_their_cluster() {
    let (f, other) = tokio::join!(Fixture::with_slow_copy(), Fixture::with_slow_copy());
    let home = [f.expand("XDG_STATE_HOME=@state")];
    for (flags, text) in [
        ("--execute @file --yes --wait 1ms", "still running"),
        ("", "has yet to restore"),
    ] {
        let line = f.line(&format!("reassignments {flags}"));
        let finished = finish(start_with_env(&line, f.cluster.dir(), &home)).await;
        assert!(finished.stderr.contains(text), "{finished}");
    }
    let id = usable_cluster(&f.admin).await.id;
    let journal = f.expand(&format!("@state/klamm/reassignments-{id}.json"));
    for command in [
        EXECUTE.replace("@file", &f.expand("@file")),
        EXECUTE.replace("@journal", &journal),
        f.expand("reassignments --lower-min-isr @file"),
    ] {
        other
            .expect(&command, 1, "belongs to another cluster")
            .await;
    }
    other.assert_finished(&[1], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_prints_the_command_that_continues_the_run() {
    let mut f = Fixture::with_slow_copy().await;
    let directory = f.cluster.dir().to_owned();
    let home = [f.expand("XDG_STATE_HOME=@state")];
    let run = async |line: &str| finish(start_with_env(line, &directory, &home)).await;

    run(&f.line("reassignments --execute @file --yes --throttle 77 --wait 1ms")).await;
    f.cluster.heal_all();
    let check = f.line("check --wait 2m --settle 0s");
    let report = run(&check).await.stdout;
    let commands: Vec<_> = report
        .lines()
        .filter(|line| line.contains(" --bootstrap-server "))
        .collect();
    assert_eq!(commands.len(), 1, "{report}");

    let args = commands[0].trim().strip_prefix("klamm ").unwrap();
    assert!(!args.contains("--yes"), "{report}");
    let continued = run(&format!("{args} --yes")).await;
    assert_eq!(continued.code, Some(0), "{continued}");
    f.assert_finished(&[1, 2, 3], "").await;
    let report = run(&check).await.stdout;
    assert!(!report.contains("journal"), "{report}");

    // A damaged journal is unknown, but does not fail the check.
    let id = usable_cluster(&f.admin).await.id;
    fs::write(
        f.expand(&format!("@state/klamm/reassignments-{id}.json")),
        "{",
    )
    .unwrap();
    let finished = run(&check).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(finished.stderr.contains("failed to read"), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_file_changes_nothing() {
    let f = Fixture::new(&[&[1, 2], &[1, 2]]).await;
    let write = |entry: &str| {
        let valid = r#"{"topic":"t","partition":0,"replicas":[1,3],"log_dirs":["any","any"]}"#;
        let text = format!(r#"{{"partitions":[{valid},{{"topic":"t","partition":{entry}}}]}}"#);
        fs::write(f.expand("@file"), text).unwrap();
    };
    for (entry, status, text) in [
        (
            r#"1,"replicas":[1,9]"#,
            1,
            "broker 9 is unknown or down: t-1",
        ),
        (r#"1,"replicas":[3,3]"#, 1, "each only once"),
        (r#"1,"replicas":[]"#, 1, "at least one broker"),
        (r#"1,"replicas":[1]"#, 1, "fewer replicas than"),
        (r#"2,"replicas":[1]"#, 1, "does not exist"),
        (r#"0,"replicas":[1]"#, 2, "listed twice"),
        (
            r#"1,"replicas":[1,2],"log_dirs":["any","/a"]"#,
            2,
            "log directory",
        ),
        (
            r#"1,"replicas":[1,2],"log.dirs":["/a","any"]"#,
            2,
            "misspelt",
        ),
        (r#"1,"replicas":[],"note":1"#, 1, "ignored unknown keys"),
    ] {
        write(entry);
        f.expect(EXECUTE, status, text).await;
    }
    write(r#"1,"replicas":[2,1]"#);
    for flags in [
        "--topic t",
        "--cancel --all",
        "--remove-broker 1",
        "--lower-min-isr @file",
    ] {
        f.expect(&format!("{EXECUTE} {flags}"), 2, "cannot be used")
            .await;
    }
    f.expect("reassignments --execute @file", 2, "requires --yes")
        .await;
    f.expect(
        &EXECUTE.replace("@journal", "@file"),
        2,
        "failed to open journal",
    )
    .await;
    f.assert_finished(&[1, 2], "").await;
    f.expect(EXECUTE, 0, "2 of 2 partitions").await;
    f.assert_finished(&[1, 3], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_journal_or_file_hides_no_leftover() {
    let mut f = Fixture::with_slow_copy().await;
    f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "still running")
        .await;
    let elsewhere = EXECUTE.replace("@journal", "@lost");
    fs::write(f.expand("@empty"), r#"{"partitions":[]}"#).unwrap();
    f.expect(
        &elsewhere.replace("@file", "@empty"),
        1,
        "has no partitions",
    )
    .await;
    f.cluster.heal_all();
    f.expect(&elsewhere, 1, "--restore-min-isr").await;

    let invalid = r#"{"partitions":[{"topic":"x","partition":0,"replicas":[1]}]}"#;
    fs::write(f.expand("@file"), invalid).unwrap();
    f.expect(EXECUTE, 1, "does not exist").await;
    f.assert_finished(&[1, 2, 3], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_fails_if_the_min_isr_stays_lowered() {
    let mut f = Fixture::new(&[&[1], &[3]]).await;
    let file = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1,2]}]}"#;
    fs::write(f.expand("@file"), file).unwrap();
    f.cluster.part(BrokerId(1), BrokerId(2)).unwrap();
    f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "still running")
        .await;
    f.kill(3).await;
    f.expect(CANCEL, 1, "t-1 is offline").await;
    assert_eq!(
        f.own_configs().await,
        format!("topic t: leader.replication.throttled.replicas=0:1\ntopic t: {MIN_ISR}=1\n")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_journal_fails_a_file_without_the_originals() {
    let mut f = Fixture::with_slow_copy().await;
    let file = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1,2,3]}]}"#;
    fs::write(f.expand("@file"), file).unwrap();
    f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "still running")
        .await;
    f.cluster.heal_all();
    let elsewhere = EXECUTE.replace("@journal", "@lost");
    f.expect(&elsewhere, 1, "of t may still be lowered").await;
    assert!(f.generate(RAISE).await.contains(r#""partitions":[]"#));
    f.expect(
        &format!("{elsewhere} --output json"),
        1,
        r#""complete":false"#,
    )
    .await;

    f.run(EXECUTE).await;
    f.assert_finished(&[1, 2, 3], "").await;
    f.run(&format!("{elsewhere} --strict")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_acl_changes_nothing() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let properties = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    for (operation, advice) in [
        (Operation::Alter, "grant ALTER on"),
        (Operation::AlterConfigs, "grant ALTER_CONFIGS on"),
    ] {
        let f = Fixture::with(&[&[1]], &properties).await;
        f.generate(RAISE).await;
        f.deny(ResourceType::Cluster, "kafka-cluster", operation)
            .await;
        f.expect(&format!("{EXECUTE} --dry-run"), 1, advice).await;
        f.expect(EXECUTE, 1, advice).await;
        f.assert_finished(&[1], "").await;
    }
}
