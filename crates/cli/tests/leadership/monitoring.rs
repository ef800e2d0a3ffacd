//! `klamm check` as a monitor: its metrics, and the risks that maintenance leaves behind.

use klamm_client::{ConfigChange, ConfigOperation, ConfigResource};
use klamm_plan::FindingKind;

use super::*;

const REFERENCE: &str = include_str!("../../../../docs/reference/klamm-check.md");

/// Returns the value of the first sample whose name and labels contain `text`.
fn sample(metrics: &str, text: &str) -> Option<u64> {
    let mut samples = metrics.lines().filter(|line| !line.starts_with('#'));
    let (_, value) = samples.find(|line| line.contains(text))?.rsplit_once(' ')?;
    Some(value.parse().unwrap())
}

/// Returns the commands that a passing check prints for its risks.
async fn advised(f: &Fixture, flags: &str) -> Vec<String> {
    let report = f
        .run(&format!("check --strict --output json {flags}"))
        .await;
    let report: Value = serde_json::from_str(&report).unwrap();
    serde_json::from_value(report["risk_advice"]["commands"].clone()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_every_documented_kind() {
    let mut f = Fixture::new(EVEN).await;
    let check = "check --output prometheus";
    let metrics = f.run(check).await;
    assert_eq!(sample(&metrics, "klamm_check_ok"), Some(1));
    assert_eq!(sample(&metrics, "under_replicated"), Some(0));
    let kinds = FindingKind::PROBLEMS.iter().chain(FindingKind::RISKS);
    let names = metrics
        .lines()
        .filter_map(|it| it.strip_prefix("# TYPE ")?.strip_suffix(" gauge"));
    for name in names.chain(kinds.map(|it| it.name())) {
        assert!(sample(&metrics, name).is_some(), "{name}\n{metrics}");
        assert!(
            REFERENCE.contains(&format!("`{name}`")),
            "{name} is not documented"
        );
    }

    f.kill(3).await;
    let metrics = f.expect(check, 1, "").await;
    for (text, value) in [
        ("check_up", 1),
        ("check_ok", 0),
        ("broker_down", 1),
        ("under_replicated", 6),
    ] {
        assert_eq!(sample(&metrics, text), Some(value), "{text}\n{metrics}");
    }
    f.expect(&format!("{check} --stop 1"), 2, "cannot be used with")
        .await;
}

#[tokio::test]
async fn unreadable_cluster_has_metrics_without_counts() {
    let server = FakeServer::offering(&[]);
    let flags = format!("--timeout 1s --bootstrap-server {}", server.listen().await);
    let check = klamm(&format!("check --output prometheus {flags}")).await;
    assert_eq!(check.code, Some(1), "{check}");
    assert!(check.stderr.contains("error: failed to"), "{check}");
    assert_eq!(sample(&check.stdout, "klamm_check_up"), Some(0));
    assert_eq!(sample(&check.stdout, "klamm_check_problems"), None);
    assert!(sample(&check.stdout, "timestamp") > Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_keeps_a_drained_broker_drained() {
    let f = Fixture::new(EVEN).await;
    f.run("drain 1 --plan @p").await;
    f.expect("check", 0, "broker 1 is in sync, but leads no")
        .await;
    assert_eq!(advised(&f, "").await, [""; 0]);
    f.expect("check", 0, "klamm restore 1 ").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rack_outage_ends_with_the_advised_rebalance() {
    let builder = EmbeddedCluster::builder()
        .brokers(4)
        .racks(["a", "b", "c", "c"])
        .skip_fsync()
        .property("min.insync.replicas", "2");
    let assignment: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]];
    let f = Fixture::on(builder.start().await.unwrap(), assignment).await;
    let outages = async |flags: &str| {
        let metrics = f.run(&format!("check --output prometheus {flags}")).await;
        sample(&metrics, "rack_outage")
    };

    f.expect("check --strict", 0, "the loss of rack c").await;
    assert_eq!(outages("").await, Some(1));
    assert_eq!(outages("--no-topic-configs").await, None);

    let commands = advised(&f, "").await;
    let generate = f.line("klamm reassignments --generate --rebalance");
    assert_eq!(commands, [format!("{generate} > rebalance.json")]);

    let file = klamm(generate.strip_prefix("klamm ").unwrap()).await;
    assert_eq!(file.code, Some(0), "{file}");
    fs::write(f.expand("@file"), file.stdout).unwrap();
    f.run("reassignments --execute @file --journal @journal --yes")
        .await;
    assert_eq!(outages("").await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn lowered_min_isr_is_a_risk_only_for_checked_topics() {
    let f = Fixture::new(EVEN).await;
    let change = ConfigChange {
        name: "min.insync.replicas".into(),
        operation: ConfigOperation::Set("1".into()),
    };
    let changes = [(ConfigResource::topic("t"), vec![change])].into();
    let results = f
        .admin
        .incremental_alter_configs(&changes, Default::default())
        .await;
    assert!(results.unwrap().values().all(Result::is_ok));
    let command = eventually("the risk", async || advised(&f, "").await.pop()).await;
    let tool = f.line("kafka-configs.sh");
    assert_eq!(
        command,
        format!("{tool} --alter --topic t --add-config min.insync.replicas=2")
    );
    for flags in ["--exclude-topic t", "--no-topic-configs"] {
        assert_eq!(advised(&f, flags).await, [""; 0], "{flags}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_known_min_isr_is_critical() {
    let mut f = Fixture::new(&[&[1, 3]]).await;
    f.kill(3).await;
    for (flags, severity) in [("", "critical"), ("--no-topic-configs", "warning")] {
        let series = format!(r#"kind="under_min_isr",severity="{severity}"}} 1"#);
        f.expect(&format!("check --output prometheus {flags}"), 1, &series)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_election_skips_only_unavailable_replicas() {
    let mut f = Fixture::new(&[&[1, 2, 3], &[3, 2, 1]]).await;
    f.create("single", &[&[3]]).await;
    f.kill(3).await;
    f.reassign(0, &[2, 1, 3]).await;
    let elect = "elect --all-topic-partitions --pace --strict --plan @p";
    let summary = "1 elected, 0 not needed, 0 failed, 2 skipped";
    f.expect(&format!("{elect} --skip-unavailable"), 0, summary)
        .await;
    assert_eq!(f.counts().await, [0, 2, 0]);
    f.expect(elect, 1, "2 failed").await;

    let named = "elect --skip-unavailable --output plain --topic t --partition";
    f.expect(&format!("{named} 1"), 0, "result=skipped error_code=80")
        .await;
    f.expect(&format!("{named} 1,9"), 1, "result=failed error_code=3")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_retention_fails_only_a_strict_check() {
    let f = Fixture::new(EVEN).await;
    let second = ConfigResource::broker(BrokerId(2));
    f.set_config(second, "log.retention.ms", "3600000").await;

    let metrics = f.run("check --output prometheus").await;
    assert_eq!(sample(&metrics, "short_retention"), Some(1));
    f.expect("check --strict", 1, "broker 2 can delete records of t")
        .await;
    f.expect("elect --all", 0, "klamm drain 2").await;
}
