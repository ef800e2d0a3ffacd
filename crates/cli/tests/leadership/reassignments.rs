//! `klamm reassignments`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn reassignments_to_a_down_broker_are_listed_as_stuck_and_can_be_cancelled() {
    let mut f = Fixture::new(&[&[1, 2] as &[i32]; 3]).await;
    f.expect("reassignments", 0, "no reassignments found").await;
    f.kill(3).await;
    for partition in 0..3 {
        f.reassign(partition, &[1, 2, 3]).await;
    }
    expect![[r#"
        PARTITION  REPLICAS      COPIED  STATE
        t-0        1,2 -> 1,2,3  3: -    stuck: broker 3 is down

        1 reassignment, 1 stuck
    "#]]
    .assert_eq(&f.run("reassignments --topic t --partition 0").await);
    for (flags, status, text) in [
        ("--yes", 2, "--topic"),
        ("--all", 2, "requires --yes"),
        ("--topic typo --yes", 1, "no topic matches"),
        ("--stuck --dry-run", 0, "would cancel 3 of 3"),
    ] {
        f.expect(&format!("reassignments --cancel {flags}"), status, text)
            .await;
    }
    let running = async || Vec::from_iter(f.partitions().await.iter().map(|p| p.reassigning));
    assert_eq!(running().await, [true; 3]);

    let cancel = "reassignments --cancel --topic t --partition 1 --yes --output";
    expect![[r#"
        {"cancel":true,"dry_run":false,"reassignments":[{"topic":"t","partition":1,"original":[1,2],"target":[1,2,3],"adding":[{"broker":3,"bytes":null,"in_sync":false}],"removing":[],"leader_bytes":0,"stuck":"broker 3 is down","result":"cancelled"}],"unverified":[]}
    "#]]
    .assert_eq(&f.run(&format!("{cancel} json")).await);
    assert_eq!(running().await, [true, false, true]);
    assert_eq!(f.run(&format!("{cancel} plain")).await, "");

    for (reply, is_running) in [("n", true), ("y", false)] {
        let mut terminal = Terminal::start(&f.line("reassignments --cancel --all"), (80, 24));
        terminal.expect("[y/N]").await;
        terminal.press(&format!("{reply}{ENTER}")).await;
        let (status, screen) = terminal.end().await;
        assert_eq!(status.success(), !is_running, "{screen}");
        assert_eq!(running().await, [is_running, false, is_running]);
    }
    assert!(
        f.partitions()
            .await
            .iter()
            .all(|p| p.replicas == ids(&[1, 2]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignment_is_not_cancelled_if_the_isr_would_drop_below_min_isr() {
    let builder = EmbeddedCluster::builder().brokers(4);
    let cluster = builder.property("min.insync.replicas", "2").start();
    let mut f = Fixture::on(cluster.await.unwrap(), &[&[1, 2]]).await;
    f.kill(2).await;
    f.kill(4).await;
    f.reassign(0, &[1, 2, 3, 4]).await;
    f.wait(|cluster| cluster.partition("t", 0).unwrap().isr == ids(&[1, 3]))
        .await;
    f.expect("reassignments --cancel --stuck --yes", 1, "under min ISR 2")
        .await;
    assert!(f.partitions().await[0].reassigning);
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_file_unblocks_a_stop() {
    let f = Fixture::new(&[&[1]]).await;
    let command = "reassignments --generate --replication-factor 3 --topic t";
    f.expect("check", 0, command).await;
    f.expect("check --stop 1", 1, command).await;
    f.expect(&command.replace('3', "2"), 0, "choose a higher factor")
        .await;
    let generated = klamm(&f.line(command)).await;
    expect![[r#"
        {"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2,3]}]}
    "#]]
    .assert_eq(&generated.stdout);
    let (_, steps) = generated.stderr.split_once("\n\n").unwrap();
    expect![[r#"
        1 partition to reassign; the cluster is unchanged. Next steps:
        1. Save the JSON as reassignment.json.
        2. Lower min.insync.replicas to the current number of replicas, or writes with acks=all fail during
        the copy. Save these steps first: you must restore it even if you abandon this file, and another
        --generate cannot know the old value:
            kafka-configs.sh --bootstrap-server SERVERS --alter --topic t --add-config min.insync.replicas=1
        3. Start copying. The throttle, in bytes per second, must exceed these partitions' write rate:
            kafka-reassign-partitions.sh --bootstrap-server SERVERS --reassignment-json-file reassignment.json --execute --throttle 50000000
        4. Wait for the copy. Continue only once this command succeeds:
            klamm reassignments --wait 24h --bootstrap-server SERVERS
        5. Remove the throttle. This must report every partition as completed:
            kafka-reassign-partitions.sh --bootstrap-server SERVERS --reassignment-json-file reassignment.json --verify
        6. Restore min.insync.replicas:
            kafka-configs.sh --bootstrap-server SERVERS --alter --topic t --delete-config min.insync.replicas
        7. Check the result:
            klamm check --bootstrap-server SERVERS
    "#]].assert_eq(&steps.replace(&f.cluster.bootstrap_servers(), "SERVERS"));
    f.reassign(0, &[1, 2, 3]).await;
    f.run("reassignments --wait 2m").await;
    f.run("check --stop 1").await;
    f.expect(command, 0, "nothing to execute").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn impossible_or_invalid_request_prints_no_file() {
    let mut f = Fixture::new(&[&[1, 3]]).await;
    f.create("lost", &[&[3], &[1]]).await;
    f.create("wide", &[&[1, 2]]).await;
    f.kill(3).await;
    for (flags, status, text) in [
        ("--remove-broker 3", 1, "leader to copy from: lost-0"),
        ("--remove-broker 9", 1, "unknown node 9"),
        (
            "--replication-factor 3 --topic wide",
            1,
            "3 replicas: wide-0",
        ),
        ("--replication-factor 3 --topic t", 1, "start broker 3"),
        ("--replication-factor 1 --topic t", 1, "never lowers"),
        ("--remove-broker 1 --topic lost", 1, "eligible leader"),
        ("--remove-broker 3 --topic x", 1, "no topic matches"),
        (
            "--remove-broker 3 --topic t --partition 1",
            1,
            "t-1 does not",
        ),
        ("--replication-factor 2", 2, "--topic or --all"),
        ("--replication-factor 0 --all", 2, "from 1"),
        ("--all", 2, "--remove-broker"),
        ("--remove-broker 3 --all --cancel", 2, "cannot be used"),
    ] {
        let command = format!("reassignments --generate {flags}");
        assert_eq!(f.expect(&command, status, text).await, "");
    }
    for check in ["check", "check --exclude-topic lost"] {
        let report = f
            .expect(check, 1, "--remove-broker 3 --exclude-topic=lost")
            .await;
        assert!(!report.contains("SIGKILL"), "{report}");
    }
    let command = "reassignments --cancel --all --yes --exclude-topic t";
    f.expect(command, 2, "cannot be used").await;
    let command = "reassignments --generate --remove-broker 3 --exclude-topic lost";
    let file = f.expect(command, 0, "throttled.replicas=[0:2]").await;
    assert!(
        file.contains(r#"[{"topic":"t","partition":0,"replicas":[1,2]}]"#),
        "{file}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_succeeds_only_once_the_reassignment_has_finished() {
    let mut f = Fixture::new(&[&[1, 2]]).await;
    f.kill(3).await;
    f.reassign(0, &[1, 2, 3]).await;
    f.expect("reassignments --wait 100ms", 1, "still running")
        .await;
    let waiting = f
        .start_until("reassignments --wait 2m", "waiting for 1")
        .await;
    f.revive(3).await;
    assert_eq!(finish(waiting).await.code, Some(0));
}
