//! New rolls that find a drained broker.

use super::*;

const WARNING: &str = "node 1 appears drained";

#[tokio::test(flavor = "multi_thread")]
async fn retry_without_its_plan_restarts_no_broker() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    c.properties = "message.max.bytes=5000\nunclean.leader.election.enable=true";
    let line = format!(
        "klamm {}",
        c.roll_line("--strict --expect message.max.bytes=5000")
    );
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![1]), "{text}");
    assert!(!text.contains("appears drained"), "{text}");

    // An operator without the plan file must not be advised to elect the rejected broker.
    let check = format!("check --wait 2m --settle 0s -b {}", c.servers());
    let report = klamm(&check).await.stdout;
    assert!(report.contains("Broker 1 appears drained"), "{report}");
    assert!(!report.contains("--dry-run"), "{report}");

    // Nor may the recommended balance elect it.
    let servers = c.servers();
    let balance = format!("balance --weight bytes --sample 1s -b {servers}");
    let (finished, _) = under_load(config(&servers), 3, klamm(&balance)).await;
    let is_named = finished.stderr.contains("broker 1 still appears drained");
    assert!(finished.code == Some(0) && is_named, "{finished}");

    let leaders = usable_cluster(&admin).await.leader_counts();
    assert_eq!(leaders[&BrokerId(1)], 0);
    for nodes in ["", "2"] {
        fs::remove_file(c.dir.path().join("roll.json")).unwrap();
        let retry = format!("{line} {nodes}");
        let (code, text, restarted) = c.roll(&admin, retry.trim(), Change::None, 1).await;

        assert_eq!((code, restarted), (Some(1), vec![]), "{text}");
        assert!(
            text.contains("already has message.max.bytes=5000"),
            "{text}"
        );
        assert_eq!(usable_cluster(&admin).await.leader_counts(), leaders);
    }

    // The last retry has saved its plan.
    c.properties = "message.max.bytes=5000";
    let (code, text, restarted) = c.roll(&admin, &format!("{line} 2"), Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![2]), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_broker_without_further_evidence_only_warns() {
    let mut c = Campaign::start(0, Change::None, "num.partitions=2").await;
    let admin = c.create_topic().await;
    let drain = format!(
        "drain 1 --plan {}/drain.json --bootstrap-server {}",
        c.dir.path().display(),
        c.servers()
    );
    assert_eq!(klamm(&drain).await.code, Some(0));

    c.properties = "num.partitions=2\nmessage.max.bytes=5000";
    for flags in [
        // All brokers have the first value, and none has the second.
        "--strict --expect num.partitions=2 --expect message.max.bytes=5000",
        // Broker 1 is ahead now, but the roll is not strict.
        "--expect message.max.bytes=5000",
    ] {
        let line = format!("klamm {}", c.roll_line(&format!("1 {flags}")));
        let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;

        assert_eq!((code, restarted), (Some(0), vec![1]), "{text}");
        assert!(text.contains(WARNING), "{text}");
        fs::remove_file(c.dir.path().join("roll.json")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_stop_at_the_same_broker_until_the_risky_change_is_corrected() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    let plan = c.dir.path().join("roll.json");

    let clients = LoopbackCertificates::generate("clients", None, 1).unwrap();
    let trust_store = c.dir.path().join("clients");
    fs::write(&trust_store, clients.trust_store).unwrap();
    c.properties = format!(
        "ssl.client.auth=required\nssl.truststore.type=PEM\nssl.truststore.location={}",
        trust_store.display()
    )
    .leak();

    let line = format!("klamm {}", c.roll_line("2"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![2]), "{text}");
    assert!(text.contains("on listener SSL, this can lock"), "{text}");

    // Broker 1 would be first otherwise.
    fs::remove_file(&plan).unwrap();
    let line = format!("klamm {}", c.roll_line("1 2"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![2]), "{text}");
    assert!(text.contains("compared with the other brokers"), "{text}");

    fs::remove_file(&plan).unwrap();
    c.properties = "";
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![2, 1]), "{text}");
}
