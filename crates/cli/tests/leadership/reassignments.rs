//! `klamm reassignments`.

mod execute;
mod goals;
mod handover;
mod rebalance;
mod steps;

use klamm_client::{ConfigChange, ConfigOperation, ConfigResource, ConfigSource};

use super::*;

impl Fixture {
    /// Waits until every running broker reports `value` as the resource's own config.
    async fn wait_for_config(&self, resource: ConfigResource, key: &str, value: Option<&str>) {
        let (resources, options) = ([resource], Default::default());
        for server in self.cluster.bootstrap_servers().split(',') {
            let admin = Admin::connect(config(server)).await.unwrap();
            eventually(&format!("{key} to be {value:?}"), async || {
                let described = admin.describe_configs(&resources, &options).await.unwrap();
                let entry = described[&resources[0]].as_ref().unwrap().get(key);
                let own = entry.filter(|it| {
                    matches!(
                        it.source,
                        ConfigSource::DynamicTopic | ConfigSource::DynamicBroker
                    )
                });
                own.and_then(|it| it.value.as_deref()) == value
            })
            .await;
        }
    }

    pub(crate) async fn set_config(&self, resource: ConfigResource, key: &str, value: &str) {
        let change = ConfigChange {
            name: key.into(),
            operation: ConfigOperation::Set(value.into()),
        };
        let changes = [(resource.clone(), vec![change])].into();
        self.admin
            .incremental_alter_configs(&changes, Default::default())
            .await
            .unwrap();
        self.wait_for_config(resource, key, Some(value)).await;
    }

    /// Generates the file `@file`.
    async fn generate(&self, flags: &str) -> String {
        let file = self.run(&format!("reassignments --generate {flags}")).await;
        fs::write(self.expand("@file"), &file).unwrap();
        file
    }
}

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
        {"ok":true,"cancel":true,"dry_run":false,"reassignments":[{"topic":"t","partition":1,"original":[1,2],"target":[1,2,3],"adding":[{"broker":3,"bytes":null,"in_sync":false}],"removing":[],"leader_bytes":0,"stuck":"broker 3 is down","result":"cancelled"}],"log_dir_moves":[],"unverified":[]}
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
async fn cancellation_of_an_offline_partition_leads_to_recover() {
    let mut f = Fixture::new(&[&[1]]).await;
    f.kill(3).await;
    f.reassign(0, &[1, 3]).await;
    f.kill(1).await;
    let advice = "could lose records; run 'klamm recover";
    f.expect("reassignments --cancel --all --yes", 1, advice)
        .await;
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
    let cluster = usable_cluster(&f.admin).await;
    let topic_id = cluster.topics["t"].id.unwrap().to_string();
    expect![[r#"
        {"version":1,"partitions":[
        {"topic":"t","partition":0,"replicas":[1,2,3]}
        ],"min_isr_overrides":[
        {"topic":"t","temporary":1,"original":null}
        ],"cluster_id":"ID","goal":{"replication_factor":3,"topics":["t"]},"topic_ids":{"t":"ID"}}
    "#]]
    .assert_eq(
        &generated
            .stdout
            .replace(&cluster.id, "ID")
            .replace(&topic_id, "ID"),
    );
    let (_, steps) = generated.stderr.split_once("\n\n").unwrap();
    expect![[r#"
        0 B to copy, 0 leader changes
        1 partition to reassign; the cluster is unchanged. Save the JSON as reassignment.json, and run:
            klamm reassignments --execute reassignment.json --throttle 50000000 --bootstrap-server SERVERS
    "#]].assert_eq(&steps.replace(&f.cluster.bootstrap_servers(), "SERVERS"));
    fs::write(f.expand("@file"), generated.stdout).unwrap();
    f.run("reassignments --execute @file --journal @journal --yes")
        .await;
    f.run("check --stop 1").await;
    f.expect(command, 0, "nothing to execute").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_broker_is_filled_as_check_advises() {
    let f = Fixture::new(&[&[1, 2], &[2, 1], &[1, 2]]).await;
    f.expect("check", 0, "--generate --add-broker 3").await;
    f.generate("--add-broker 3").await;
    f.run("reassignments --execute @file --journal @journal --yes")
        .await;
    let partitions = f.partitions().await;
    let slots = partitions
        .iter()
        .map(|it| it.replicas.iter().position(|id| id.0 == 3));
    let mut slots = Vec::from_iter(slots);
    slots.sort();
    assert_eq!(slots, [None, Some(0), Some(1)], "{partitions:?}");
    assert!(!f.run("check").await.contains("--add-broker"));
    f.expect(
        "reassignments --generate --add-broker 3",
        0,
        "already have their share",
    )
    .await;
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
        ("--add-broker 9", 1, "unknown node 9"),
        ("--add-broker 3", 1, "start broker 3"),
        ("--add-broker 2 --remove-broker 3", 2, "cannot be used"),
        (
            "--replication-factor 3 --topic wide",
            1,
            "3 replicas: wide-0",
        ),
        ("--replication-factor 3 --topic t", 1, "start broker 3"),
        ("--replication-factor 1 --topic t", 1, "add --allow-lower"),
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
    let without_strict = "--execute reassignment.json --throttle 50000000 --bootstrap-server";
    let file = f.expect(command, 0, without_strict).await;
    assert!(
        file.contains("[\n{\"topic\":\"t\",\"partition\":0,\"replicas\":[1,2]}\n]"),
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

#[tokio::test(flavor = "multi_thread")]
async fn throttle_covers_new_and_running_replicas() {
    let mut f = Fixture::new(&[&[1, 3], &[1, 2]]).await;
    f.create("u", &[&[2, 3]]).await;
    f.kill(3).await;
    f.generate("--remove-broker 3").await;
    f.reassign(1, &[1, 2, 3]).await;
    f.expect(
        "reassignments --set-throttle @file --throttle 77",
        0,
        "4 configs changed",
    )
    .await;
    for (resource, key, value) in [
        (ConfigResource::topic("t"), "replicas", "0:2,1:3"),
        (ConfigResource::topic("u"), "replicas", "0:1"),
        (ConfigResource::broker(BrokerId(1)), "rate", "77"),
        (ConfigResource::broker(BrokerId(2)), "rate", "77"),
    ] {
        let key = format!("follower.replication.throttled.{key}");
        f.wait_for_config(resource, &key, Some(value)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn min_isr_is_lowered_only_during_the_copy() {
    let mut f = Fixture::new(&[&[1]]).await;
    let (lower, restore) = (
        "reassignments --lower-min-isr @file",
        "reassignments --restore-min-isr @file",
    );
    let min_isr = async |f: &Fixture, name: &str, value| {
        f.wait_for_config(ConfigResource::topic(name), "min.insync.replicas", value)
            .await;
    };
    let configs = [("min.insync.replicas".to_owned(), "3".to_owned())].into();
    let created = f
        .cluster
        .create_topic_with_configs("own", 1, Some(2), &configs);
    created.await.unwrap();
    let file = f.generate("--replication-factor 3 --all").await;
    fs::write(
        f.expand("@file-old"),
        file.replace(r#""original":3"#, r#""original":4"#),
    )
    .unwrap();
    f.expect(
        &format!("{lower}-old"),
        1,
        "topic own: min.insync.replicas has changed",
    )
    .await;
    f.run(lower).await;
    min_isr(&f, "t", Some("1")).await;
    min_isr(&f, "own", Some("2")).await;

    f.kill(3).await;
    f.reassign(0, &[1, 2, 3]).await;
    f.expect(restore, 1, "topic t: a reassignment is still running")
        .await;
    min_isr(&f, "own", Some("3")).await;
    min_isr(&f, "t", Some("1")).await;

    f.cluster.start_broker(BrokerId(3)).await.unwrap();
    f.expect(
        "reassignments --wait 2m",
        0,
        "only --execute knows the result",
    )
    .await;
    f.run(restore).await;
    f.expect(lower, 1, "topic t: replicas were added").await;
    min_isr(&f, "t", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_config_step_is_rejected() {
    let mut f = Fixture::new(&[&[1]]).await;
    let file = f.generate("--replication-factor 3 --all").await;
    for (name, text) in [
        ("@other", file.replace(r#""t""#, r#""x""#)),
        ("@newer", file.replace(r#""version":1"#, r#""version":2"#)),
        ("@plain", r#"{"version":1,"partitions":[]}"#.to_owned()),
    ] {
        fs::write(f.expand(name), text).unwrap();
    }
    f.kill(1).await;
    f.kill(2).await;
    for (flags, status, text) in [
        ("--lower-min-isr @file", 1, "eligible leader replicas"),
        ("--restore-min-isr @other", 1, "topic x: "),
        ("--restore-min-isr @plain", 2, "records no min.insync"),
        ("--set-throttle @file", 1, "broker 2: down"),
        ("--set-throttle @other", 1, "x-0 does not exist"),
        ("--set-throttle @newer", 2, "unsupported version 2"),
        ("--set-throttle @missing", 2, "failed to read"),
        ("--set-throttle @file --topic t", 2, "cannot be used"),
        ("--set-throttle @file --dry-run", 2, "cannot be used"),
        (
            "--set-throttle @file --remove-broker 1",
            2,
            "cannot be used",
        ),
        (
            "--set-throttle @file --lower-min-isr @file",
            2,
            "cannot be used",
        ),
        ("--lower-min-isr @file --throttle 5", 2, "cannot be used"),
        ("--throttle 5", 2, "--generate"),
    ] {
        f.expect(&format!("reassignments {flags}"), status, text)
            .await;
    }
}
