//! The steps of `klamm reassignments --execute`: compare, copy, hand over, remove, and the way
//! back.

use super::execute::{CANCEL, COPYING, EXECUTE};
use super::*;

const CLEAR: &str = "reassignments --clear-throttles --yes";

impl Fixture {
    /// Writes a file that gives the first `count` partitions of `t` these replicas.
    pub(super) fn write_file(&self, count: usize, replicas: &[i32]) {
        let entry =
            |index| serde_json::json!({"topic": "t", "partition": index, "replicas": replicas});
        let file = serde_json::json!({"partitions": Vec::from_iter((0..count).map(entry))});
        fs::write(self.expand("@file"), file.to_string()).unwrap();
    }

    async fn wait_for_replicas(&self, replicas: &[i32]) {
        self.wait(|cluster| {
            let mut partitions = cluster.topics["t"].partitions.iter();
            partitions.all(|it| it.replicas == ids(replicas) && it.is_led_by_preferred())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_is_replaced_and_the_rollback_file_undoes_it() {
    let f = Fixture::new(&[&[1, 2] as &[i32]; 3]).await;
    f.write_file(3, &[3, 2]);
    let rollback = async || {
        let report = f
            .run(&format!("{EXECUTE} --batch-size 2 --output json"))
            .await;
        let report: Value = serde_json::from_str(&report).unwrap();
        report["rollback_file"].as_str().unwrap().to_owned()
    };
    let path = rollback().await;
    f.wait_for_replicas(&[3, 2]).await;
    assert_eq!(rollback().await, path);
    f.run(&EXECUTE.replace("@file", &path)).await;
    f.assert_finished(&[1, 2], "").await;
    f.wait_for_replicas(&[1, 2]).await;

    // From other replicas, the same file needs another way back.
    f.reassign(0, &[1]).await;
    f.wait(|cluster| cluster.partition("t", 0).unwrap().replicas.len() == 1)
        .await;
    assert_ne!(rollback().await, path);
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_with_a_shorter_retention_gets_no_replica() {
    let f = Fixture::new(&[&[1, 2]]).await;
    let broker = ConfigResource::broker(BrokerId(3));
    let change = ConfigChange {
        name: "log.retention.ms".into(),
        operation: ConfigOperation::Set("60000".into()),
    };
    let changes = [(broker, vec![change])].into();
    f.admin
        .incremental_alter_configs(&changes, Default::default())
        .await
        .unwrap();
    eventually("the setting", async || {
        f.own_configs().await.contains("60000")
    })
    .await;
    f.write_file(1, &[1, 3]);
    for flags in ["", "--no-pace"] {
        f.expect(
            &format!("{EXECUTE} {flags}"),
            1,
            "--expect log.retention.ms",
        )
        .await;
        f.wait_for_replicas(&[1, 2]).await;
    }
    f.expect(
        &format!("{EXECUTE} --force-broker 3"),
        1,
        "--expect log.retention.ms",
    )
    .await;

    f.run(&format!("{EXECUTE} --expect log.retention.ms")).await;
    f.wait_for_replicas(&[1, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_partition_is_listed_and_can_be_cancelled() {
    let mut f = Fixture::new(&[&[1]]).await;
    f.write_file(1, &[3]);
    f.cluster.part(BrokerId(1), BrokerId(3)).unwrap();
    f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "still running")
        .await;
    f.cluster.heal_all();
    f.run("reassignments --wait 2m").await;
    f.wait_for_replicas(&[1, 3]).await;
    f.expect(&format!("{CANCEL} --dry-run"), 0, "1 -> 3").await;
    f.expect(CANCEL, 0, "cancelled 1 of 1").await;
    f.assert_finished(&[1], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reorder_prints_the_election_that_it_leaves() {
    let f = Fixture::new(&[&[1, 2]]).await;
    f.create("other", &[&[2, 3] as &[i32]; 3]).await;
    f.write_file(1, &[2, 1]);

    let executed = klamm(&f.line(EXECUTE)).await;
    for text in [
        "0 leader changes, 1 new preferred leader",
        "elect --path-to-json-file",
    ] {
        assert!(executed.stderr.contains(text), "{executed}");
    }
    f.run("elect --path-to-json-file @file").await;
    f.wait_for_replicas(&[2, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_that_only_moves_between_disks_keeps_the_present_order() {
    let f = Fixture::new(&[&[2, 1]]).await;
    let entry = r#"{"topic":"t","partition":0,"replicas":[1,2],"keep_order":true}"#;
    fs::write(f.expand("@file"), format!(r#"{{"partitions":[{entry}]}}"#)).unwrap();

    f.expect(EXECUTE, 0, "1 of 1 partition").await;
    assert_eq!(f.partitions().await[0].replicas, ids(&[2, 1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn check_prints_the_removal_of_a_default_rate() {
    let f = Fixture::new(&[&[1, 2]]).await;
    let change = ConfigChange {
        name: "follower.replication.throttled.rate".into(),
        operation: ConfigOperation::Set("1000".into()),
    };
    let changes = [(ConfigResource::broker_default(), vec![change])].into();
    f.admin
        .incremental_alter_configs(&changes, Default::default())
        .await
        .unwrap();

    eventually("the advice", async || {
        let report = klamm(&f.line("check")).await.stdout;
        report.matches("reassignments --clear-throttles").count() == 1
    })
    .await;
    f.expect(CLEAR, 0, "--broker-defaults --add-config").await;
    f.expect(CLEAR, 0, "no throttles found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn throttles_of_any_tool_are_cleared_unless_a_reassignment_is_running() {
    const DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
    const LIST: &str = "leader.replication.throttled.replicas";

    let mut f = Fixture::new(&[&[1, 2]]).await;
    let broker = ConfigResource::broker(BrokerId(1));
    f.set_config(broker.clone(), DIR_RATE, "7").await;
    f.expect("check", 0, "a throttle for moves").await;
    f.set_config(broker, "leader.replication.throttled.rate", "5000000")
        .await;
    f.set_config(ConfigResource::topic("t"), LIST, "0:1,0:2")
        .await;
    f.set_config(ConfigResource::topic("t"), "min.insync.replicas", "2")
        .await;
    let before = f.own_configs().await;

    let dry_run = "reassignments --clear-throttles --dry-run";
    f.expect(dry_run, 0, &format!("{LIST}=[0:1,0:2]")).await;
    f.expect(dry_run, 0, "may have lowered").await;
    f.expect("reassignments --clear-throttles", 2, "requires --yes")
        .await;
    f.expect(&format!("{CLEAR} --topic t"), 2, "cannot be used")
        .await;

    f.kill(3).await;
    f.reassign(0, &[1, 2, 3]).await;
    f.expect(CLEAR, 1, "being reassigned or moved: t-0").await;
    assert_eq!(f.own_configs().await, before);

    f.run("reassignments --cancel --all --yes").await;
    f.expect(CLEAR, 0, "3 configs changed").await;
    f.wait_for_config(ConfigResource::topic("t"), LIST, None)
        .await;
    assert_eq!(f.own_configs().await, "topic t: min.insync.replicas=2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn config_is_set_again_only_once() {
    let f = Fixture::with_slow_copy().await;
    let (topic, key) = (|| ConfigResource::topic("t"), "min.insync.replicas");
    let reset = async || {
        let change = ConfigChange {
            name: key.into(),
            operation: ConfigOperation::Delete,
        };
        let changes = [(topic(), vec![change])].into();
        f.admin
            .incremental_alter_configs(&changes, Default::default())
            .await
            .unwrap();
    };
    let mut child = f.start_until(EXECUTE, COPYING).await;
    let wait = "reassignments --wait 2m --journal @journal";
    let watcher = f.start_until(wait, "waiting for").await;
    // The run may not have confirmed its own value when the next reset arrives.
    eventually("the stop", async || {
        if f.own_configs().await.contains(key) {
            reset().await;
        }
        child.try_wait().unwrap().is_some()
    })
    .await;
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert_eq!(
        finished.stderr.matches("sets it again").count(),
        1,
        "{finished}"
    );
    assert!(finished.stderr.contains("keeps resetting"), "{finished}");
    f.assert_finished(&[1], "").await;

    let watched = finish(watcher).await;
    assert_eq!(watched.code, Some(1), "{watched}");
    assert!(watched.stderr.contains("backed out"), "{watched}");
}

fn _run_is_send(reassigner: &mut klamm_client::leadership::Reassigner<'_>) {
    fn is_send(_: impl Send) {}
    is_send(reassigner.prepare(&Default::default(), Default::default()));
    is_send(reassigner.start());
    is_send(reassigner.run(Duration::ZERO, |_| {}));
}
