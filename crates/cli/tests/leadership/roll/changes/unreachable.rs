//! Refusals and reverts in a cluster with a broker that klamm cannot connect to.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn refusal_names_the_network_only_if_that_is_its_cause() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    let topics = [NewTopic {
        placement: Placement::Assigned(vec![ids(&[1, 2])]),
        ..NewTopic::new("pair", 1, 1)
    }];
    admin
        .create_topics(&topics, Default::default())
        .await
        .unwrap();

    // Only the listener APP advertises a closed port, so broker 3 still replicates.
    c.stop_node(3, Signal::TERM).await;
    c.nodes.get_mut(&3).unwrap().change = Change::ClosedPort;
    c.start_node(3);
    eventually("the return of broker 3", async || {
        usable_cluster(&admin).await.brokers.len() == 3
    })
    .await;

    let refuse = async |command: &str, advice: &str| {
        let port = c.nodes[&1].ports[2];
        let refused = klamm(&format!("{command} --bootstrap-server 127.0.0.1:{port}")).await;
        assert_ne!(refused.code, Some(0), "{refused}");
        assert!(refused.stderr.contains(advice), "{refused}");
    };
    let network = "next step: run klamm where";
    tokio::join!(
        refuse("roll --expect none --dry-run", network),
        refuse(
            "reassignments --generate --topic pair --remove-broker 2",
            network
        ),
        refuse("reassignments --generate --add-broker 3", network),
        refuse(
            "reassignments --generate --all --replication-factor 4",
            "add or repair brokers"
        ),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_revert_repairs_an_unreadable_broker() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    let line = format!(
        "klamm roll 1 --restart ./hook --plan roll.json --settle 500ms --wait 20s --strict \
         --bootstrap-server 127.0.0.1:{}",
        c.nodes[&2].ports[2]
    );
    let (code, text, _) = c.roll(&admin, &line, Change::ClosedPort, 1).await;
    assert_eq!(code, Some(1), "{text}");

    let revert = printed(&text, "# after reverting");
    assert!(revert.contains("--again 1"), "{text}");
    assert!(revert.contains("--strict"), "{text}");

    c.broken_at = None;
    let (code, text, restarted) = c.roll(&admin, revert, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![1]), "{text}");
}
