//! What a roll prints about `--parallel`, and about a broker that is lost during a step.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn preview_names_parallel_only_if_it_halves_the_steps() {
    let racks = ["a", "b", "c"].repeat(10);
    let builder = EmbeddedCluster::builder().brokers(30).racks(racks);
    let f = Fixture::on(builder.skip_fsync().start().await.unwrap(), EVEN).await;

    let hint = "with --parallel 3, this roll takes 12 steps instead of 30";
    f.expect("roll --dry-run", 0, hint).await;

    for selection in ["--parallel 3", "--parallel 2", "1,2,3,4,5,6"] {
        let finished = klamm(&f.line(&format!("roll --dry-run {selection}"))).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        assert!(!finished.stderr.contains("--parallel"), "{finished}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_finishes_once_the_replicas_of_a_lost_broker_have_moved() {
    let builder = EmbeddedCluster::builder()
        .brokers(4)
        .skip_fsync()
        .property("replica.fetch.backoff.ms", "50");
    let mut f = Fixture::on(builder.start().await.unwrap(), &[&[4, 2, 3]]).await;
    write_script(f.expand("@hook"), HOOK);

    let mut roll = start(&f.line(&format!("{ROLL} 4 --settle 0s")));
    let request = f.request_of(&mut roll).await.unwrap();
    f.stop_node(request.node).await;
    request.exit(1);
    assert_eq!(finish(roll).await.code, Some(1));

    let moves = f.run("reassignments --generate --remove-broker 4").await;
    fs::write(f.expand("@moves.json"), moves).unwrap();
    f.run("reassignments --execute @moves.json --yes --no-pace")
        .await;

    let text = f.serve("4", 0, 0, &[]).await;
    for part in ["continues without it", "roll: broker 4 is lost"] {
        assert!(text.contains(part), "{text}");
    }
    let status = f.status().await;
    assert_eq!(status["lost_brokers"], serde_json::json!([4]));
    assert_eq!(status["drained"], serde_json::json!([]));
}
