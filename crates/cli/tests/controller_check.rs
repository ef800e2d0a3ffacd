//! `klamm controller --check` on the directory of an embedded cluster's controller.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use klamm_client::BrokerId;
use klamm_metadata::Record;
use klamm_protocol::Offset;
use klamm_protocol::data::metadata::{ConfigRecord, FeatureLevelRecord, RegisterControllerRecord};
use klamm_protocol::records::{Batch, BatchBuilder, BatchOptions, Batches, NewRecord};
use klamm_server::{EmbeddedCluster, EmbeddedClusterBuilder};
use klamm_testkit::eventually;
use serde_json::Value;

use crate::support::klamm;

const SEGMENT: &str = "controller/__cluster_metadata-0/00000000000000000000.log";
const SECRET: &str = "hunter2";

/// One broker, and a controller that writes nothing while the cluster is idle.
fn idle() -> EmbeddedClusterBuilder {
    let builder = EmbeddedCluster::builder().brokers(1);
    builder.property("metadata.max.idle.interval.ms", "0")
}

/// Starts a cluster, and writes its controller's file with `more` appended.
async fn start(builder: EmbeddedClusterBuilder, more: &str) -> EmbeddedCluster {
    let cluster = builder.start().await.expect("cluster should start");
    let address = cluster
        .controller_address()
        .expect("controller should be running");
    let text = format!(
        "process.roles=controller\nnode.id={}\nlog.dirs={}/controller\n\
         listeners=CONTROLLER://{address}\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={address}\n{more}",
        EmbeddedCluster::CONTROLLER,
        cluster.dir().display(),
    );
    fs::write(cluster.dir().join("check.properties"), text)
        .expect("failed to write check.properties");
    cluster
}

fn command(cluster: &EmbeddedCluster, flags: &str) -> String {
    let dir = cluster.dir().display();
    format!("controller {dir}/check.properties --check {flags}")
}

async fn check(cluster: &EmbeddedCluster, flags: &str) -> Value {
    let run = klamm(&command(cluster, &format!("--output json {flags}"))).await;
    assert!(!run.to_string().contains(SECRET), "{run}");
    let report: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"));
    assert_eq!(run.code, Some(i32::from(report["ok"] != true)), "{run}");
    report
}

/// Asserts that `rows` has exactly these kinds, and that each detail contains its text.
fn assert_rows(rows: &Value, expected: &[(&str, &str)]) {
    let all = rows.as_array().expect("report rows should be a JSON array");
    assert_eq!(all.len(), expected.len(), "{rows:#}");
    for (kind, text) in expected {
        let matches =
            |row: &Value| row["kind"] == *kind && row["detail"].to_string().contains(text);
        assert!(
            all.iter().any(matches),
            "no {kind} row contains {text}: {rows:#}"
        );
    }
}

/// The modification time and contents of everything below `path`.
fn tree(path: &Path) -> BTreeMap<PathBuf, (SystemTime, Vec<u8>)> {
    let modified = path
        .metadata()
        .and_then(|it| it.modified())
        .expect("modification time should be available");
    let bytes = fs::read(path).unwrap_or_default();
    let mut found = BTreeMap::from([(path.to_owned(), (modified, bytes))]);
    for entry in fs::read_dir(path).into_iter().flatten() {
        found.extend(tree(
            &entry.expect("failed to read a directory entry").path(),
        ));
    }
    found
}

/// Appends records that no klamm controller would write.
fn append(cluster: &EmbeddedCluster, records: &[Record]) {
    let path = cluster.dir().join(SEGMENT);
    let log = fs::read(&path).expect("failed to read the log segment");
    let Some(Ok(Batch::V2(last))) = Batches::new(log.clone().into()).last() else {
        panic!("the segment should end with a v2 batch");
    };
    let mut batch = BatchBuilder::new(BatchOptions {
        base_offset: Offset(last.header().last_offset().0 + 1),
        partition_leader_epoch: last.header().partition_leader_epoch,
        ..BatchOptions::default()
    });
    for record in records {
        let value = record.encode(0).expect("metadata record should encode");
        let record = NewRecord {
            value: Some(&value),
            ..NewRecord::default()
        };
        batch
            .append(&record)
            .expect("record should fit in the batch");
    }
    let batch = batch.finish().expect("failed to build the record batch");
    fs::write(path, [&log[..], &batch.bytes()[..]].concat())
        .expect("failed to write the log segment");
}

fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> Record {
    Record::from(ConfigRecord {
        resource_type,
        resource_name: resource.into(),
        name: name.into(),
        value: Some(value.into()),
        ..ConfigRecord::default()
    })
}

fn feature(name: &str, feature_level: i16) -> Record {
    Record::from(FeatureLevelRecord {
        name: name.into(),
        feature_level,
        ..FeatureLevelRecord::default()
    })
}

/// The running controller holds the lock and the port, and a registration would change its log.
#[tokio::test(flavor = "multi_thread")]
async fn controller_migration_check_does_not_modify_the_log_directory() {
    let mut cluster = start(idle(), "").await;
    let dir = cluster.dir().join("controller");
    let settled = async || {
        let before = tree(&dir);
        let report = check(&cluster, "--strict").await;
        (report["verdict"] == "safe" && tree(&dir) == before)
            .then_some(())
            .ok_or(report)
    };
    eventually("a check that leaves the directory unchanged", settled).await;
    let before = tree(&dir);
    let run = klamm(&command(&cluster, "")).await;
    assert_eq!(run.code, Some(0), "{run}");
    for text in [
        "safe to migrate (",
        "replica.fetch.backoff.ms=50",
        "replica.fetch.wait.max.ms=100",
    ] {
        assert!(run.stdout.contains(text), "{run}");
    }
    assert!(tree(&dir) == before);

    // A real start-up would repair each of these.
    cluster.stop_controller().await.unwrap();
    let segment = cluster.dir().join(SEGMENT);
    let log = fs::read(&segment).unwrap();
    append(&cluster, &[config(4, "", "log.retention.ms", "1")]);
    let torn = &fs::read(&segment).unwrap()[..log.len() + 70];
    fs::write(&segment, torn).unwrap();
    fs::remove_file(segment.with_extension("index")).unwrap();
    fs::write(segment.with_extension("checkpoint.part"), "").unwrap();
    fs::remove_file(dir.join(".lock")).ok();
    let before = tree(&dir);
    let report = check(&cluster, "").await;
    assert_rows(&report["problems"], &[]);
    assert_rows(&report["changes"], &[("storage", "incomplete batch")]);
    assert!(tree(&dir) == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_check_passes_during_metadata_log_appends_and_segment_deletion() {
    let builder = idle()
        .property("metadata.max.idle.interval.ms", "5")
        .property("metadata.log.max.record.bytes.between.snapshots", "2000")
        .property("internal.metadata.log.segment.bytes", "2048")
        .property("metadata.max.retention.bytes", "10000");
    let cluster = start(builder, "").await;
    let mut checks_after_trimming = 0;
    eventually("ten checks of a trimmed log", async || {
        let report = check(&cluster, "").await;
        assert_rows(&report["problems"], &[]);
        assert!(report["end_offset"].as_i64() > Some(0), "{report}");
        checks_after_trimming += usize::from(!cluster.dir().join(SEGMENT).exists());
        checks_after_trimming >= 10
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_check_reports_config_file_and_metadata_log_problems_together() {
    let more = format!(
        "num.partitions=many\nauthorizer.class.name=com.example.Authorizer\n\
         create.topic.policy.class.name=com.example.Policy\nmetric.reporters=com.example.Reporter\n\
         num.io.thread=8\ndelegation.token.secret.key={SECRET}\nplugin.password={SECRET}\n\
         klamm.broker.silence.timeout.ms=2250\n"
    );
    let mut cluster = start(idle(), &more).await;
    cluster.stop_controller().await.unwrap();
    let id = EmbeddedCluster::CONTROLLER.to_string();
    let records = [
        config(2, "orders", "segment.bytes", "100000"),
        config(2, "orders", "compression.type", "brotli"),
        config(2, "orders", "message.timestamp.difference.max.ms", "1"),
        config(4, &id, "listener.name.other.ssl.key.password", SECRET),
        feature("eligible.leader.replicas.version", 2),
        feature("future.version", 1),
    ];
    append(&cluster, &records);

    let report = check(&cluster, "").await;
    assert_eq!(report["verdict"], "unsafe");
    let problems = [
        ("config", ":7: num.partitions=many"),
        ("plugin", "authorizer.class.name"),
        ("plugin", "create.topic.policy.class.name"),
        ("feature", "eligible.leader.replicas.version level 2"),
        ("feature", "future.version level 1"),
        ("stored_config", "segment.bytes"),
        ("stored_config", "compression.type"),
    ];
    assert_rows(&report["problems"], &problems);
    assert_eq!(report["problems"][6]["topic"], "orders");
    let changes = [
        ("plugin", "metric.reporters"),
        ("config", "num.io.thread"),
        ("config", "plugin.password"),
        ("fencing", "silent"),
        ("stored_config", "no TLS listener named other"),
        ("stored_config", "message.timestamp.difference.max.ms"),
    ];
    assert_rows(&report["changes"], &changes);
    let plain = klamm(&command(&cluster, "--output plain")).await.stdout;
    assert_eq!(plain.lines().count(), problems.len(), "{plain}");
    assert!(
        plain.contains("\nkind=stored_config topic=orders partition=- detail="),
        "{plain}"
    );
}

/// The entries of a controller listener with SASL/PLAIN.
fn sasl(protocol: &str) -> String {
    format!(
        "listener.security.protocol.map=CONTROLLER:{protocol}\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.controller.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"admin\" password=\"{SECRET}\" user_admin=\"{SECRET}\";\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_migration_check_reports_sasl_configuration_problems() {
    let mut cluster = start(idle(), &sasl("SASL_PLAINTEXT")).await;
    let report = check(&cluster, "").await;
    assert_rows(
        &report["problems"],
        &[("address", "cannot connect to voter")],
    );

    cluster.stop_controller().await.unwrap();
    let id = EmbeddedCluster::CONTROLLER.to_string();
    let key = "listener.name.controller.plain.sasl.jaas.config";
    append(
        &cluster,
        &[config(
            4,
            &id,
            key,
            &format!("Module required password={SECRET};"),
        )],
    );
    let report = check(&cluster, "").await;
    assert_rows(
        &report["problems"],
        &[("stored_config", "differs from the node's file")],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_migration_check_reports_all_security_config_problems_in_one_run() {
    let more = format!(
        "{}principal.builder.class=com.example.Builder\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         ssl.keystore.location=/nonexistent/node.p12\nssl.keystore.password={SECRET}\n",
        sasl("SASL_SSL")
    );
    let cluster = start(idle(), &more).await;
    let report = check(&cluster, "").await;
    let problems = [
        ("plugin", "principal.builder.class"),
        ("config", "/nonexistent/node.p12"),
        ("config", "OAUTHBEARER"),
    ];
    assert_rows(&report["problems"], &problems);
    assert!(report["end_offset"].as_i64() > Some(0), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_check_rejects_a_custom_principal_builder_on_a_plaintext_listener() {
    const KEY: &str = "principal.builder.class";
    const DEFAULT: &str =
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
    let problem = [("plugin", "com.example.Builder")];
    let mut cluster = start(idle(), "").await;
    cluster.stop_controller().await.unwrap();
    let custom = |prefix: &str| format!("--override {prefix}{KEY}=com.example.Builder");
    let replaced = format!(
        "{} --override listener.name.controller.{KEY}={DEFAULT}",
        custom("")
    );
    for (flags, expected) in [
        (custom(""), &problem[..]),
        (custom("listener.name.controller."), &problem),
        (custom("listener.name.external."), &[]),
        (replaced, &[]),
    ] {
        assert_rows(&check(&cluster, &flags).await["problems"], expected);
    }

    let id = EmbeddedCluster::CONTROLLER.to_string();
    append(&cluster, &[config(4, &id, KEY, "com.example.Builder")]);
    assert_rows(&check(&cluster, "").await["problems"], &problem);
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_migration_check_rejects_invalid_listener_and_log_dir_overrides() {
    let cluster = start(idle(), "").await;
    let report = check(&cluster, "--override klamm.http.listener=no..host:9101").await;
    assert_rows(&report["problems"], &[("address", "does not resolve")]);

    let dir = cluster.dir().display();
    let flags = format!("--override node.id=1 --override log.dirs={dir}/broker-1");
    let report = check(&cluster, &flags).await;
    assert_rows(&report["problems"], &[("config", "node 1 is a broker")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_migration_check_rejects_zk_migration_ready_only_on_a_quorum_voter() {
    let mut cluster = start(idle(), "").await;
    cluster.stop_controller().await.unwrap();
    for (controller_id, expected) in [
        (77, &[][..]),
        (EmbeddedCluster::CONTROLLER.0, &[("feature", "ZooKeeper")]),
    ] {
        let registration = RegisterControllerRecord {
            controller_id,
            zk_migration_ready: true,
            ..RegisterControllerRecord::default()
        };
        append(&cluster, &[registration.into()]);
        assert_rows(&check(&cluster, "").await["problems"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_check_reports_a_wrong_node_id_or_an_unformatted_or_corrupt_log_dir() {
    let mut cluster = start(idle(), "").await;
    cluster.stop_controller().await.unwrap();
    for (flags, text) in [
        ("--override node.id=7", "was formatted for node"),
        ("--override log.dirs=/nonexistent", "not formatted"),
    ] {
        let report = check(&cluster, flags).await;
        assert_rows(&report["problems"], &[("storage", text)]);
        assert!(
            report["unverified"].to_string().contains("stored configs"),
            "{report}"
        );
    }
    let segment = cluster.dir().join(SEGMENT);
    let mut log = fs::read(&segment).unwrap();
    log[70] ^= 1;
    fs::write(&segment, log).unwrap();
    let report = check(&cluster, "").await;
    assert_rows(&report["problems"], &[("storage", "is corrupt at byte 0")]);
    let started = klamm(&command(&cluster, "").replace("--check", "")).await;
    let detail = report["problems"][0]["detail"].as_str().unwrap();
    assert!(started.stderr.contains(detail), "{started}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_broker_fails_the_controller_migration_check_only_in_strict_mode() {
    let mut cluster = start(idle(), "advertised.listeners=CONTROLLER://127.0.0.1:1\n").await;
    // Without a controller, the broker stays unfenced.
    cluster.stop_controller().await.unwrap();
    cluster.kill_broker(BrokerId(1)).await.unwrap();
    let report = check(&cluster, "").await;
    assert_eq!(
        (&report["ok"], &report["verdict"]),
        (&true.into(), &"unverified".into())
    );
    let item = report["unverified"][0].to_string();
    assert!(
        item.contains("probe broker 1: ") && item.contains("refused"),
        "{report}"
    );
    let changes = [("address", "CONTROLLER://127.0.0.1:1,")];
    assert_rows(&report["changes"], &changes);
    assert_eq!(check(&cluster, "--strict").await["ok"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_check_reports_a_missing_or_mismatched_broker_client_config() {
    let cluster = start(idle().brokers(2), "").await;
    let unverified = check(&cluster, "").await["unverified"].to_string();
    assert!(!unverified.contains("read the replicas"), "{unverified}");

    let file = cluster.dir().join("client.properties");
    let flag = format!("--override klamm.broker.client.config={}", file.display());
    let problems = check(&cluster, &flag).await["problems"].to_string();
    assert!(problems.contains("failed to read"), "{problems}");

    fs::write(&file, "security.protocol=SSL\n").unwrap();
    let unverified = check(&cluster, &flag).await["unverified"].to_string();
    let reason = "the broker has no SSL listener; check klamm.broker.client.config";
    assert!(unverified.contains(reason), "{unverified}");
}

#[tokio::test]
async fn controller_command_usage_errors_exit_with_code_2() {
    for (flags, text) in [
        ("--check", "cannot be read"),
        ("--strict", "--check"),
        ("--output json", "--check"),
    ] {
        let run = klamm(&format!("controller /nonexistent.properties {flags}")).await;
        assert_eq!(run.code, Some(2), "{run}");
        assert!(run.stderr.contains(text), "{run}");
    }
}
