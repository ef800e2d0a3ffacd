//! Compares klamm's group coordinator with Apache Kafka's, and moves groups between them.

mod client;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Spec, Wire};

use client::{Client, TOPIC};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const APACHE: u32 = 1;
const KLAMM: u32 = 2;
/// The highest version of any group API.
const MAX_VERSION: i16 = 10;

pub(crate) fn match_apache_kafka() {
    let cluster = Spec::separate(1, 2)
        .controllers(crate::klamm())
        .broker(KLAMM, crate::klamm())
        .property("offsets.topic.num.partitions", "1")
        .role_property(
            klamm_harness::Role::Broker,
            "group.consumer.assignment.interval.ms",
            "0",
        )
        .role_property(
            klamm_harness::Role::Broker,
            "group.consumer.assignor.offload.enable",
            "false",
        )
        .start();

    // An Apache Kafka broker opens its port only after it has been unfenced.
    cluster.wait("Apache Kafka's broker to listen", || {
        Wire::try_connect(&cluster.broker(APACHE)).is_ok()
    });

    cluster.create_topic(TOPIC, &[&[1, 2]], &[]);
    cluster.create_topic(OFFSETS_TOPIC, &[&[1, 2]], &[("cleanup.policy", "compact")]);

    let [expected, actual] = [APACHE, KLAMM].map(|broker| {
        let mut client = Client::new(move_coordinator(&cluster, broker));
        for version in 0..=MAX_VERSION {
            client.version = version;
            classic_group(&mut client);
        }
        migration(&mut client, &mut |_| {});
        client.transcript
    });
    let different = Vec::from_iter(expected.iter().zip(&actual).filter(|(a, b)| a != b));
    assert!(
        different.is_empty(),
        "the responses differ (Apache Kafka, klamm): {different:#?}"
    );

    // Over the two runs, each broker loads every state from the other's records.
    for mut broker in [KLAMM, APACHE] {
        let mut client = Client::new(move_coordinator(&cluster, broker));
        migration(&mut client, &mut |client| {
            let before = client.describe();
            broker = APACHE + KLAMM - broker;
            client.wire = move_coordinator(&cluster, broker);
            assert_eq!(
                client.describe(),
                before,
                "the group should be unchanged after its coordinator moves to broker {broker}"
            );
        });
    }
}

/// Takes a classic group through its life cycle, with invalid requests at each stage.
fn classic_group(client: &mut Client) {
    let probe = |client: &mut Client, member_id: &str| {
        client.describe();
        for (member_id, generation) in [(member_id, 1), (member_id, 7), ("unknown", 1), ("", -1)] {
            client.heartbeat(member_id, generation);
            client.commit(member_id, generation);
        }
        client.describe();
        client.leave("unknown");
        client.delete_offsets();
        client.delete_group();
    };
    client.delete_offsets();
    client.delete_group();
    probe(client, "nobody");
    let member = client.join(None);
    probe(client, &member.member_id);
    client.sync(&member);
    probe(client, &member.member_id);
    client.leave(&member.member_id);
    probe(client, &member.member_id);
}

/// Upgrades and downgrades a group of static members. Calls `checkpoint` in each stored state.
fn migration(client: &mut Client, checkpoint: &mut dyn FnMut(&mut Client)) {
    let mut checkpoint = |client: &mut Client| {
        client.describe();
        checkpoint(client);
    };
    let classic = client.join(Some("a"));
    client.sync(&classic);
    client.commit(&classic.member_id, classic.generation_id);
    checkpoint(client);

    client.consumer_heartbeat("b1", "b", 0);
    client.heartbeat(&classic.member_id, classic.generation_id);
    checkpoint(client);

    client.leave(&classic.member_id);
    client.consumer_heartbeat("b1", "b", -2);
    checkpoint(client);

    let epoch = client.consumer_heartbeat("b2", "b", 0);
    client.consumer_heartbeat("b3", "b", 0);
    client.consumer_heartbeat("b1", "b", epoch);
    for epoch in [epoch + 1, epoch - 1, epoch] {
        client.commit("b2", epoch);
        client.consumer_heartbeat("b2", "b", epoch);
    }
    client.delete_offsets();
    checkpoint(client);

    client.consumer_heartbeat("b2", "b", -2);
    let classic = client.join(Some("b"));
    client.sync(&classic);
    client.describe();
    client.leave(&classic.member_id);
    checkpoint(client);

    client.consumer_heartbeat("c1", "c", 0);
    client.consumer_heartbeat("c1", "c", -1);
    client.describe();
    client.delete_group();
    checkpoint(client);
}

/// Makes `broker` the coordinator, waits until it has loaded the log, and connects to it.
fn move_coordinator(cluster: &Cluster, broker: u32) -> Wire {
    let replicas = [broker, APACHE + KLAMM - broker];
    cluster.admin(
        "reassign",
        json!({ "topic": OFFSETS_TOPIC, "partition": 0, "replicas": replicas }),
    );
    let mut client = Client::new(Wire::connect(&cluster.broker(broker)));
    cluster.wait(&format!("broker {broker} to load the groups"), || {
        client.try_to_become_coordinator(OFFSETS_TOPIC)
    });
    client.wire
}
