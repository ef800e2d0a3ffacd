//! The output and the exit status of `klamm check --ready`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn restarted_broker_is_ready_once_it_is_in_its_isrs() {
    let mut f = Fixture::new(&[&[1, 2, 3], &[1, 3, 2]]).await;
    f.kill(3).await;
    f.expect("check --ready 3", 1, "it is fenced").await;
    f.expect("check --ready 2 --wait 2m", 0, "broker 2 is ready\n")
        .await;

    f.cluster.part(BrokerId(1), BrokerId(3)).unwrap();
    f.cluster.start_broker(BrokerId(3)).await.unwrap();
    f.wait(|cluster| cluster.brokers.len() == 3).await;
    f.expect("check --ready 3 --exclude-topic t --wait 2m", 0, "is ready")
        .await;

    let mut lines = String::new();
    for format in ["table", "plain", "json"] {
        let command = format!("check --ready 3 --output {format}");
        lines += &f.expect(&command, 1, "").await;
    }
    expect![[r#"
        broker 3 is not ready: it is not in the ISR of t-0 (leader 1) and 1 other partition
        node=3 state=out_of_sync count=2 topic=t partition=0 leader=1
        {"ok":false,"node":3,"state":"out_of_sync","count":2,"topic":"t","partition":0,"leader":1,"detail":"broker 3 is not ready: it is not in the ISR of t-0 (leader 1) and 1 other partition"}
    "#]].assert_eq(&lines);

    f.cluster.heal_all();
    f.expect("check --ready 3 --wait 2m", 0, "broker 3 is ready\n")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dedicated_controller_is_refused_without_a_wait() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    let (id, address) = f.cluster.controllers().next().unwrap();
    let command = format!("check --ready {id} --wait 1h");

    f.expect(&command, 2, "is a dedicated controller").await;
    for flag in ["--bootstrap-server", "--bootstrap-controller"] {
        let finished = klamm(&format!("{command} {flag} {}", address.unwrap())).await;
        assert_eq!(finished.code, Some(2));
        assert!(finished.stderr.contains("a controller's listener"));
    }

    // A new broker looks the same as a mistyped id.
    f.expect("check --ready 77", 1, "has not registered").await;
}

#[tokio::test]
async fn flags_of_other_checks_are_refused() {
    for flags in [
        "--stop 2",
        "--topic t",
        "--no-topic-configs",
        "--wait 1s --settle 1s",
        "--output prometheus",
    ] {
        let finished = klamm(&format!("check --ready 1 {flags}")).await;
        assert_eq!(finished.code, Some(2));
        assert!(finished.stderr.contains("cannot be used with"), "{flags}");
    }
}
