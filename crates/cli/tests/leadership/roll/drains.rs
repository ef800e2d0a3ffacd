//! The drains of a roll, and steps with several brokers.

use klamm_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use klamm_testkit::Client;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn drain_survives_a_kill() {
    let mut f = Fixture::rollable().await;
    let before = f.partitions().await;
    // Each way to continue restores the broker.
    for restores_by_hand in [true, false] {
        let mut roll = start(&f.line(&format!("{ROLL} 1 --drain --pace --settle 0s --wait 20s")));
        let request = f.request_of(&mut roll).await.unwrap();
        assert_eq!(f.counts().await, [0, 3, 3]);
        roll.kill().await.unwrap();
        request.exit(1);
        if restores_by_hand {
            f.run("restore @roll.json").await;
        } else {
            let text = f.serve("1", 0, 0, &[1]).await;
            assert!(!text.contains("still appears drained"), "{text}");
        }
        assert_eq!(f.partitions().await, before);
        f.expect("restore @roll.json", 2, "no drained broker").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn final_report_names_a_broker_that_another_plan_has_drained() {
    let mut f = Fixture::rollable().await;
    f.run("drain 1 --plan @drain.json").await;

    // The roll's own drain of broker 2 has ended by then.
    let text = f.serve("2", 0, 0, &[2]).await;
    let last_line = text.lines().rfind(|line| line.starts_with("roll: "));
    assert!(
        last_line.is_some_and(|line| line.ends_with("broker 1 still appears drained")),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_roll_fails_no_write() {
    // Brokers n and n + 3 share a rack, and each partition spans the racks.
    let assignment: &[&[i32]] = &[
        &[1, 2, 3],
        &[2, 3, 4],
        &[3, 4, 5],
        &[4, 5, 6],
        &[5, 6, 1],
        &[6, 1, 2],
    ];
    let builder = EmbeddedCluster::builder()
        .brokers(6)
        .racks(["a", "b", "c", "a", "b", "c"])
        .skip_fsync()
        .property("replica.fetch.backoff.ms", "50")
        .property("min.insync.replicas", "2");
    let mut f = Fixture::on(builder.start().await.unwrap(), assignment).await;
    write_script(f.expand("@hook"), HOOK);
    let before = f.partitions().await;
    for flag in ["--no-drain", ""] {
        let mut roll = start(&f.line(&format!("{ROLL} --parallel 2 --settle 0s {flag}")));
        let (steps, failed_writes) = under_load(f.config.clone(), 6, async {
            let mut steps = Vec::new();
            while let Some(first) = f.request_of(&mut roll).await {
                // The canary restarts alone, and so does the rest of its rack.
                let mut step = vec![first];
                if steps.len() >= 2 {
                    step.push(f.request_of(&mut roll).await.unwrap());
                }
                step.sort_by_key(|request| request.node);
                for request in &step {
                    f.stop_node(request.node).await;
                }
                sleep(25 * TICK).await;
                for request in &step {
                    f.start_node(request.node).await;
                    request.exit(0);
                }
                steps.push(Vec::from_iter(step.iter().map(|request| request.node.0)));
            }
            steps
        })
        .await;
        let finished = finish(roll).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        assert_eq!(steps, [&[1][..], &[4], &[2, 5], &[3, 6]]);
        assert_eq!(failed_writes, [""; 0]);
        assert_eq!(f.partitions().await, before);
        fs::remove_file(f.expand("@roll.json")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_broker_restarts_without_a_drain() {
    let cluster = EmbeddedCluster::builder().brokers(1).skip_fsync();
    let mut f = Fixture::on(cluster.start().await.unwrap(), &[&[1]]).await;
    write_script(f.expand("@hook"), HOOK);
    let text = f
        .serve("--expect none --exclude-topic t --wait 30s", 0, 0, &[1])
        .await;
    assert!(text.contains("nothing visible changed on node 1"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_drain_prints_the_roll_without_one() {
    let mut f = Fixture::rollable_with(&[("min.insync.replicas", "1")]).await;

    // Kafka rejects every new order of a list that has an unregistered broker.
    f.stop_node(BrokerId(3)).await;
    let address = &usable_cluster(&f.admin).await.addresses[&BrokerId(1)];
    let request = UnregisterBrokerRequest {
        broker_id: 3,
        ..Default::default()
    };
    let broker = Client::connect(&address.parse().unwrap()).await;
    assert_eq!(broker.call_version(0, &request).await.error_code, 0);

    let text = f.serve("1", 0, 1, &[]).await;
    let command = printed(&text, "rebalancer can elect a restarted broker");
    assert!(command.contains(" --no-drain "), "{text}");

    let text = f.serve("1 --no-drain", 0, 0, &[1]).await;
    assert!(text.contains("warning: with --no-drain, Kafka's"), "{text}");
    assert_eq!(f.status().await["status"], "finished");
    assert_eq!(f.counts().await[0], 2);
}
