//! An interrupted `klamm reassignments --execute`, seen by an operator without its journal.

use super::execute::EXECUTE;
use super::*;

const UNFINISHED: &str = "a reassignment may be unfinished";

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_retirement_is_visible_without_its_journal() {
    let mut f = Fixture::new(&[&[1, 2], &[2, 3]]).await;
    f.generate("--remove-broker 1").await;
    f.cluster.part(BrokerId(1), BrokerId(3)).unwrap();
    f.expect(&format!("{EXECUTE} --wait 1ms"), 1, "still running")
        .await;
    f.cluster.heal_all();
    f.wait(|cluster| {
        let partition = cluster.partition("t", 0).unwrap();
        partition.isr.len() == 3 && !partition.reassigning
    })
    .await;

    let report = f.run("check --wait 2m --settle 0s").await;
    assert!(
        report.lines().nth(1).unwrap().contains(UNFINISHED),
        "{report}"
    );
    assert!(report.contains("--execute"), "{report}");
    assert!(!report.contains("--bootstrap-server"), "{report}");

    // The inference adds no risk, so it changes no metric.
    let json = f.run("check --output json").await;
    for (kind, is_listed) in [
        ("uneven_replication", true),
        ("idle_throttle", true),
        ("reassignment", false),
    ] {
        let entry = format!(r#""kind":"{kind}""#);
        assert_eq!(json.contains(&entry), is_listed, "{json}");
    }
    assert!(json.contains(r#""commands":[]"#), "{json}");

    for command in ["reassignments", "reassignments --wait 1m"] {
        let listing = f.expect(command, 0, UNFINISHED).await;
        assert_eq!(listing, "no reassignment is running\n");
    }
    let owner = klamm(&f.line("reassignments --journal @journal")).await;
    assert!(!owner.stderr.contains(UNFINISHED), "{owner}");

    let rebalance = klamm(&f.line("reassignments --generate --rebalance")).await;
    for text in [UNFINISHED, "this rebalance plans no new move for t"] {
        assert!(rebalance.stderr.contains(text), "{rebalance}");
    }
    f.expect("reassignments --execute @file --dry-run", 0, UNFINISHED)
        .await;

    let continued = klamm(&f.line(EXECUTE)).await;
    assert_eq!(continued.code, Some(0), "{continued}");
    assert!(!continued.stderr.contains(UNFINISHED), "{continued}");
    for command in ["check", "reassignments"] {
        let finished = klamm(&f.line(command)).await;
        assert!(!finished.to_string().contains(UNFINISHED), "{finished}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_keeps_the_leaders_of_a_topic_whose_reassignment_may_be_unfinished() {
    // A retirement of broker 2 has copied t-0, and has not started the other partitions.
    let f = Fixture::new(&[&[1, 2] as &[i32]; 4]).await;
    f.reassign(0, &[1, 2, 3]).await;
    f.wait(|cluster| {
        let partition = cluster.partition("t", 0).unwrap();
        partition.isr.len() == 3 && !partition.reassigning
    })
    .await;

    let unthrottled = klamm(&f.line("balance --plan @saved --dry-run")).await;
    assert!(!unthrottled.stderr.contains("unfinished"), "{unthrottled}");

    let rate = "leader.replication.throttled.rate";
    f.set_config(ConfigResource::broker(BrokerId(1)), rate, "1000000")
        .await;
    f.create("other", &[&[1, 3], &[1, 3], &[3, 1]]).await;
    let before = f.partitions().await;

    for weight in ["count", "size", "bytes --sample 10ms --pace --strict"] {
        let balance = klamm(&f.line(&format!("balance --weight {weight}"))).await;
        assert_eq!(balance.code, Some(0), "{balance}");
        assert_eq!(balance.stderr.matches(UNFINISHED).count(), 1, "{balance}");
        let before_sample = balance.stderr.split("sampling").next().unwrap();
        assert!(before_sample.contains(UNFINISHED), "{balance}");
        assert_eq!(f.partitions().await, before);
    }
    f.wait(|cluster| cluster.leader_counts()[&BrokerId(3)] == 3)
        .await;

    f.expect("apply @saved --dry-run", 0, UNFINISHED).await;
}
