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
