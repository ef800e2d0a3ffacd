//! The printed commands reach a goal although topics come and go, and runs are interrupted.

use super::execute::{COPYING, EXECUTE};
use super::*;

impl Fixture {
    async fn delete(&self, name: &str) {
        self.admin
            .delete_topics(&[name.into()], Default::default())
            .await
            .unwrap();
        self.wait(|cluster| !cluster.topics.contains_key(name))
            .await;
    }

    /// Runs the first command that `command` prints, and returns its standard output.
    async fn follow(&self, command: &str, status: i32) -> String {
        let finished = klamm(&self.line(command)).await;
        assert_eq!(finished.code, Some(status), "{finished}");
        let mut lines = finished
            .stderr
            .lines()
            .filter(|it| !it.contains("rollback"));
        let printed = lines.find_map(|it| it.strip_prefix("    klamm ")).unwrap();
        let finished = klamm(printed.split(" > ").next().unwrap()).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        finished.stdout
    }

    /// Stops a run that replaces broker 1 after the copy of `t-0`. `t-1` is not affected.
    async fn interrupted_retirement() -> Self {
        let f = Self::new(&[&[1, 2], &[3, 2]]).await;
        f.generate("--remove-broker 1").await;
        // The copy can end during the last read, so the cause varies.
        f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "not all partitions")
            .await;
        f.run("reassignments --wait 2m").await;
        f
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retirement_fails_until_the_broker_is_empty() {
    let f = Fixture::new(&[&[1, 3]]).await;
    f.create("kept", &[&[1, 3]]).await;
    f.generate("--remove-broker 3 --exclude-topic kept").await;
    f.create("new", &[&[2, 3]]).await;
    fs::write(f.expand("@file"), f.follow(EXECUTE, 1).await).unwrap();
    f.expect(EXECUTE, 0, "it keeps 1 replica outside").await;
    f.delete("kept").await;
    f.expect(
        &EXECUTE.replace("--yes", "-y"),
        0,
        "kafka-cluster.sh unregister",
    )
    .await;
    f.wait(|cluster| {
        cluster
            .partitions()
            .all(|(.., it)| !it.replicas.contains(&BrokerId(3)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_broker_gets_no_replica_and_stays_in_the_goal() {
    let f = Fixture::new(&[&[1]]).await;
    for (excluded, other) in [(2, 3), (3, 2)] {
        let flags = format!("--remove-broker 1 --exclude-broker {excluded}");
        let file: Value = serde_json::from_str(&f.generate(&flags).await).unwrap();
        assert_eq!(file["partitions"][0]["replicas"][0], other);
        assert_eq!(file["goal"]["excluded_brokers"][0], excluded);
    }

    for (flags, status, text) in [
        (
            "--remove-broker 1 --exclude-broker 2,3",
            1,
            "name fewer brokers",
        ),
        ("--rebalance --exclude-broker 9", 1, "9"),
        (
            "--add-broker 2 --exclude-broker 2",
            2,
            "both added and excluded",
        ),
    ] {
        f.expect(&format!("reassignments --generate {flags}"), status, text)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_topic_is_skipped() {
    const SKIPPED: &str = "have been deleted: old";
    let mut f = Fixture::new(&[&[1, 2]]).await;
    f.create("old", &[&[1, 2]]).await;
    let generated: Value = serde_json::from_str(&f.generate("--remove-broker 2").await).unwrap();
    let handwritten = serde_json::json!({"partitions": generated["partitions"]}).to_string();
    fs::write(f.expand("@plain"), handwritten).unwrap();
    let plain = EXECUTE.replace("@file", "@plain");

    f.cluster.part(BrokerId(1), BrokerId(3)).unwrap();
    let child = f
        .start_until(&format!("{plain} --output json"), COPYING)
        .await;
    f.delete("old").await;
    f.cluster.heal_all();
    let finished = finish(child).await;
    assert!(
        finished.code == Some(0) && finished.stderr.contains(SKIPPED),
        "{finished}"
    );
    f.assert_finished(&[1, 3], "").await;

    f.expect(&plain, 0, SKIPPED).await;
    f.expect(&plain.replace("@journal", "@lost"), 1, "does not exist")
        .await;
    f.expect(&EXECUTE.replace("@journal", "@lost"), 0, SKIPPED)
        .await;
    for (topic, partition) in [("t ", 0), ("tt", 0), ("t", 1)] {
        let mut edited = generated.clone();
        edited["partitions"][0] =
            serde_json::json!({"topic": topic, "partition": partition, "replicas": [1, 3]});
        for topic_ids in [
            generated["topic_ids"].clone(),
            serde_json::json!({}),
            serde_json::json!({topic: generated["topic_ids"]["t"]}),
        ] {
            edited["topic_ids"] = topic_ids;
            fs::write(f.expand("@file"), edited.to_string()).unwrap();
            f.expect(EXECUTE, 1, "does not exist").await;
        }
    }
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    f.expect(
        &EXECUTE.replace("@file", report["rollback_file"].as_str().unwrap()),
        0,
        SKIPPED,
    )
    .await;
    f.assert_finished(&[1, 2], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_topic_keeps_its_replicas() {
    let f = Fixture::new(&[&[1, 2], &[2, 1]]).await;
    f.generate("--add-broker 3").await;
    f.delete("t").await;
    f.create("t", &[&[1, 2], &[2, 1]]).await;
    f.expect(EXECUTE, 1, "broker 3 is still empty").await;
    f.delete("t").await;
    f.create("t", &[&[1, 2, 3][..]; 3]).await;
    f.expect(EXECUTE, 0, "a new file would move 1 partition")
        .await;
    assert!(f.partitions().await.iter().all(|it| it.replicas.len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_run_is_named_and_continued() {
    let f = Fixture::interrupted_retirement().await;
    f.expect("reassignments --journal @journal", 0, "waits for --execute")
        .await;
    f.generate("--remove-broker 1 --journal @journal").await;
    f.follow("reassignments --wait 2m --journal @journal", 1)
        .await;
    f.assert_finished(&[3, 2], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_fails_for_unstarted_partitions() {
    const WAIT: &str = "reassignments --wait 2m --journal @journal";
    let f = Fixture::new(&[&[1, 2][..]; 3]).await;
    f.create("other", &[&[1, 2]]).await;
    f.write_file(3, &[1, 2, 3]);
    let start_one = format!("{EXECUTE} --batch-size 1 --wait 1ms");
    f.expect(&start_one, 1, "not all partitions").await;
    f.expect(WAIT, 1, "has yet to start").await;
    f.run(&format!("{WAIT} --topic other")).await;
    let other = r#"{"partitions": [{"topic": "other", "partition": 0, "replicas": [1, 2, 3]}]}"#;
    fs::write(f.expand("@other"), other).unwrap();
    for unrelated in [
        "--cancel --stuck",
        "--cancel --topic other",
        "--execute @other",
    ] {
        f.run(&format!(
            "reassignments {unrelated} --yes --journal @journal"
        ))
        .await;
        f.expect(WAIT, 1, "unstarted partitions in t").await;
    }
    f.run("reassignments --cancel --all --yes --journal @journal")
        .await;
    f.run(WAIT).await;

    f.expect(&start_one, 1, "not all partitions").await;
    f.follow(WAIT, 1).await;
    f.run(WAIT).await;
    assert!(f.partitions().await.iter().all(|it| it.replicas.len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_journal_leaves_no_extra_replica() {
    let f = Fixture::interrupted_retirement().await;
    fs::remove_file(f.expand("@journal")).unwrap();
    f.expect("check", 0, "--replication-factor 2 --allow-lower --topic t")
        .await;
    let file = f
        .follow("reassignments --generate --remove-broker 1", 1)
        .await;
    fs::write(f.expand("@file"), file).unwrap();
    f.expect(EXECUTE, 0, "broker 1 has no replicas").await;
    assert_eq!(f.partitions().await[0].replicas, ids(&[2, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn factor_is_lowered_only_on_request() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    let generate = "reassignments --generate --all --replication-factor";
    f.expect(&format!("{generate} 2"), 0, "without --allow-lower")
        .await;
    f.expect(
        &format!("{generate} 1 --allow-lower"),
        1,
        "fewer replicas than",
    )
    .await;
    f.generate("--all --replication-factor 2 --allow-lower")
        .await;
    f.run(EXECUTE).await;
    f.assert_finished(&[1, 2], "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_names_other_differences() {
    let f = Fixture::new(&[&[1, 2]]).await;
    f.set_config(
        ConfigResource::broker(BrokerId(3)),
        "log.segment.bytes",
        "5000000",
    )
    .await;
    f.write_file(1, &[1, 3]);
    let line = "broker 3):\n  log.segment.bytes: 1073741824 -> 5000000 (dynamic value)\ndry run";
    f.expect(&format!("{EXECUTE} --strict --dry-run"), 0, line)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn input_for_kafkas_tool_is_explained() {
    let output = "Current partition replica assignment\r\n{}\r\n\r\n\
                  Proposed partition reassignment configuration\r\n{}\r\n";
    let f = Fixture::new(&[&[1]]).await;
    fs::write(f.expand("@file"), output).unwrap();
    f.expect(EXECUTE, 2, "sed -n 5p").await;
    for command in [EXECUTE, "reassignments --set-throttle @file"] {
        f.expect(command, 2, ".line-5.json --dry-run --bootstrap")
            .await;
    }
    f.expect(
        "reassignments --execute --reassignment-json-file a",
        2,
        "--execute a --bootstrap",
    )
    .await;
}
