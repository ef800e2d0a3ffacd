//! `klamm roll --before`, `--after` and `--status`.

use super::*;

const HALF: &str = "roll --plan @roll.json --settle 0s --wait 1m";

#[tokio::test(flavor = "multi_thread")]
async fn halves_enclose_one_restart_at_a_time() {
    let mut f = Fixture::rollable().await;
    let partitions = f.partitions().await;
    let before = |id| format!("{HALF} --before {id} --no-drain");
    let after = |id| format!("{HALF} --after {id}");
    f.expect(&after(1), 2, "no prepared restart of node 1")
        .await;
    f.expect(&before(1), 0, "restart node 1 now").await;
    assert_eq!(f.status().await["status"], "awaiting_restart");
    for _ in 0..2 {
        f.expect(&before(2), 1, "node 1 of this roll is unfinished")
            .await;
        f.expect(&after(1), 1, "broker 1 still runs its old process")
            .await;
    }

    f.run(&before(1)).await;
    f.restart_node(BrokerId(1)).await;
    f.expect(&after(1), 0, "node 1 has passed its checks").await;
    assert_eq!(f.partitions().await, partitions);
    let status = f.status().await;
    assert!(
        !status.to_string().contains("has a new process"),
        "{status}"
    );
    f.expect(&after(1), 2, "no prepared restart of node 1")
        .await;

    // A finished node starts again. Once it is drained, no leader epoch shows its restart.
    f.run(&format!("{HALF} --before 1")).await;
    assert_eq!(f.counts().await, [0, 3, 3]);
    f.restart_node(BrokerId(1)).await;
    f.wait(|it| it.partitions().all(|(.., it)| it.isr.len() == 3))
        .await;
    let failing = format!("{} --verify false", after(1));
    f.expect(&failing, 1, "not verified: that node 1 has a new process")
        .await;
    assert_eq!(f.counts().await, [0, 3, 3]);
    f.run(&after(1)).await;
    assert_eq!(f.partitions().await, partitions);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_process_passes_only_if_it_needs_no_restart() {
    let mut f = Fixture::rollable().await;
    let partitions = f.partitions().await;
    let (met, missed) = (
        "--expect min.insync.replicas=2",
        "still runs its old process, so",
    );
    let half = |part, flags| format!("{HALF} --no-pace --{part} 1 {flags}");
    for (flags, code, text) in [
        ("--expect min.insync.replicas=1", 1, missed),
        ("--expect min.insync.replicas", 1, missed),
        (met, 0, "already has the expected change"),
        ("--expect none", 0, "this roll has already verified"),
        ("--expect none --verify false", 1, "--verify command failed"),
    ] {
        f.run(&half("before", flags)).await;
        assert_eq!(f.counts().await, [0, 3, 3]);
        f.expect(&half("after", flags), code, text).await;
        if !flags.contains("--verify") {
            assert_eq!(f.partitions().await, partitions, "{flags}");
        }
    }

    // A broker that has failed keeps its drain, and needs a new process.
    f.run(&half("before", met)).await;
    f.expect(&half("after", met), 1, missed).await;
    assert_eq!(f.counts().await, [0, 3, 3]);
    f.restart_node(BrokerId(1)).await;
    // The broker's port was chosen by the system, and must not count as a change.
    f.run(&half("after", met)).await;
    assert_eq!(f.partitions().await, partitions);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_epochs_replace_a_missing_fetch_session() {
    let mut f = Fixture::rollable_with(&[("max.incremental.fetch.session.cache.slots", "0")]).await;
    let after = format!("{HALF} --after 1");
    // A drained broker would lead no partition whose epoch could show its restart.
    f.run(&format!("{HALF} --before 1 --no-drain")).await;
    f.expect(&after, 1, "broker 1 still runs its old process")
        .await;

    // The only bootstrap server is down when the second half begins.
    let (node, address) = f.cluster.brokers().next().unwrap();
    let address = address.unwrap();
    let line = f.expand(&format!(
        "{after} --no-pace --timeout 5s --bootstrap-server {address}"
    ));
    f.stop_node(node).await;
    let mut terminal = Terminal::start(&line, (200, 50));
    terminal.expect("waiting for the restarted node").await;
    f.start_node(node).await;
    terminal.expect("roll: node 1 has passed its checks").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn before_refuses_an_unsafe_stop() {
    let mut f = Fixture::rollable().await;
    f.kill(3).await;
    f.expect(
        "roll --plan @roll.json --before 1 --wait 1s",
        1,
        "node 1 cannot stop",
    )
    .await;
    f.expect(&format!("{HALF} --after 1"), 2, "no prepared restart")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_a_running_roll() {
    let mut f = Fixture::rollable().await;
    f.expect("roll --plan @roll.json --status", 2, "failed to open plan")
        .await;
    f.serve("1", 0, 0, &[1]).await;
    assert_eq!(f.status().await["status"], "finished");

    let mut roll = start(&f.line(&format!("{ROLL} 2 3")));
    let request = f.request_of(&mut roll).await.unwrap();
    let status = f.status().await;
    let phases = [0, 1, 2].map(|it| status["nodes"][it]["phase"].clone());
    assert_eq!(phases, ["verified", "stopping", "waiting"]);
    let totals = "running: 1 of 3 nodes finished";
    f.expect("roll --plan @roll.json --status", 0, totals).await;
    assert!(status["remaining_seconds"].is_u64(), "{status}");

    request.exit(1);
    let finished = finish(roll).await;
    assert!(
        finished.stderr.contains("Z restarting node 2 (2 of 3"),
        "{finished}"
    );
    assert_eq!(f.status().await["status"], "stopped");
}
