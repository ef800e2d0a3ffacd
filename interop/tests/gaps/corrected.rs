//! Broker 2 has deleted records under a shorter retention. After the correction, only its logs show
//! that, because each command runs on a host without an earlier file.

use std::fs;

use klamm_harness::{Cluster, printed};

use crate::configs::Entity;
use crate::operator::{
    ELECT, Operator, restart_with_retention, wait_for_full_isrs, wait_for_preferred_leaders,
};
use crate::topic::{Topic, age_of_day, batch, daily, now_ms};
use crate::{BROKERS, Fixture, HOUR_MS};

const REPLICAS: [&[i32]; 2] = [&[2, 1, 3], &[2, 3, 1]];
const CHECK: &str = "klamm check --stop 1 --strict";
const ELECT_TRUNCATED: &str =
    "klamm elect --topic truncated --partition all --pace --strict --plan elect.json";
const REFUSAL: &str = "broker 2 has deleted records";

pub(crate) fn broker(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;

    // A roll would take a broker without preferred partitions for a drained one.
    let _others = Topic::create(cluster, "others", &[&[1, 2, 3], &[3, 2, 1]], &[]);

    // Broker 2 keeps only the last record of one topic, and none of the other.
    let truncated = Topic::create(cluster, "truncated", &REPLICAS, &[]);
    let emptied = Topic::create(cluster, "emptied", &REPLICAS, &[]);
    truncated.write(&[daily(28, 9), vec![0]].concat());
    emptied.write(&[age_of_day(3); 20]);
    let topics = [&truncated, &emptied];

    restart_with_retention(cluster, 2, 1);
    cluster.wait_for_brokers(&BROKERS);
    wait_for_full_isrs(cluster);
    for topic in topics {
        for partition in topic.partitions() {
            cluster.wait("the deletion", || topic.start(2, &partition) == 20);
        }
    }
    let require_refusal = |output: String| {
        assert!(output.contains(REFUSAL), "{output}");
        for topic in topics {
            assert!(
                topic
                    .partitions()
                    .iter()
                    .all(|partition| partition.leader != 2)
            );
        }
        assert_eq!(topics.map(Topic::count), [42, 40]);
    };

    let repair = "2 --expect log.retention.hours=720 --strict";
    require_refusal(Operator::new(cluster).roll(repair, 720, 1));

    // Without a drain or a demotion, nothing but the logs is left of the fault.
    let restore_orders = || {
        for topic in topics {
            topic.reassign(|partition| REPLICAS[partition.partition as usize].to_vec());
        }
    };
    for line in [CHECK, ELECT] {
        restore_orders();
        require_refusal(Operator::new(cluster).run(line, 1));
    }

    restore_orders();
    require_refusal(Operator::new(cluster).run(ELECT_TRUNCATED, 1));
    cluster.wait_for_topic(emptied.name, "the unselected demotion", |partitions| {
        partitions.iter().all(|it| it.replicas.last() == Some(&2))
    });

    restore_orders();
    give_up_records(cluster, &truncated);
    for (partition, replicas) in emptied.partitions().iter().zip(REPLICAS) {
        assert_eq!(partition.replicas, replicas);
    }
    assert_eq!(topics.map(Topic::count), [2, 40]);
    copy_replicas(cluster);
    assert_eq!(topics.map(Topic::count), [2, 40]);
}

/// A size limit has cost broker 2 two segments whose records all have the same timestamp.
pub(crate) fn bulk_load(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    let small_segments = [("segment.bytes", "1048576")];
    let topic = Topic::create(cluster, "loaded", &[&[1, 2, 3]], &small_segments);
    topic.append(&vec![batch(&[now_ms()], "key", 50_000); 60]);

    Entity::Broker(2).set(cluster, "log.retention.bytes", 1);
    let partition = &topic.partitions()[0];
    cluster.wait("the deletion", || topic.start(2, partition) == 40);
    Entity::Broker(2).delete(cluster, "log.retention.bytes");
    topic.prefer_latest_follower();

    for line in [CHECK, ELECT] {
        let output = Operator::new(cluster).run(line, 1);
        assert!(output.contains(REFUSAL), "{output}");
        assert_eq!(topic.count(), 60);
    }

    // The election has put broker 2 last, so a failover no longer elects it.
    Operator::new(cluster).run(CHECK, 0);
}

/// While a tiered topic uploads nothing, a follower's own retention advances its log start.
pub(crate) fn tiered(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    let configs = [
        ("remote.storage.enable", "true"),
        ("remote.log.copy.disable", "true"),
    ];
    let topic = Topic::create(cluster, "read-only", &[&[1, 2, 3]], &configs);
    topic.write(&[daily(28, 9), vec![0]].concat());

    Entity::Broker(2).set(cluster, "log.retention.ms", HOUR_MS);
    let partition = &topic.partitions()[0];
    cluster.wait("the deletion", || topic.start(2, partition) == 20);
    Entity::Broker(2).delete(cluster, "log.retention.ms");
    topic.prefer_latest_follower();

    // A lookup fails until the leader has loaded the metadata of the remote segments.
    cluster.wait("a lookup on the leader", || {
        topic.look_up(1, partition, 0).is_some()
    });

    for line in [CHECK, ELECT] {
        let output = Operator::new(cluster).run(line, 1);
        assert!(output.contains(REFUSAL), "{output}");
        assert_eq!(topic.count(), 21);
    }
}

/// Runs the printed alternative, after which the refused command must pass.
fn give_up_records(cluster: &Cluster, topic: &Topic<'_>) {
    let operator = Operator::new(cluster);
    // Otherwise, the restore would fail for the gaps that remain in the other topic.
    let elect = format!("{ELECT_TRUNCATED} --exclude-topic emptied");
    let refusal = operator.run(&elect, 1);

    for start in ["echo ", "kafka-delete-records.sh ", "klamm restore "] {
        operator.run(printed(&refusal, start), 0);
    }
    operator.run(&elect, 0);
    cluster.wait_for_topic(topic.name, "the election", |partitions| {
        partitions.iter().all(|partition| partition.leader == 2)
    });
}

/// Follows the printed steps, after which the refused command must pass.
fn copy_replicas(cluster: &Cluster) {
    let operator = Operator::new(cluster);
    let refusal = operator.run(ELECT, 1);
    operator.run(printed(&refusal, "klamm check --stop "), 0);

    let list = operator.run(printed(&refusal, "klamm check --gaps "), 1);
    let log_dir = format!("{}/", cluster.data_dir(2).display());
    let rows = list.lines().filter_map(|line| line.split_once(&log_dir));
    let directories: Vec<_> = rows.map(|(_, name)| name.trim()).collect();
    assert_eq!(directories, ["emptied-0", "emptied-1"]);

    cluster.stop(2);
    for name in directories {
        fs::rename(cluster.data_dir(2).join(name), cluster.dir().join(name)).unwrap();
    }
    cluster.restart(2);
    cluster.wait_for_brokers(&BROKERS);
    wait_for_full_isrs(cluster);

    operator.run(printed(&refusal, "klamm restore "), 0);
    operator.run(ELECT, 0);
    wait_for_preferred_leaders(cluster);
    assert!(
        cluster
            .partitions("emptied")
            .iter()
            .all(|partition| partition.leader == 2)
    );
}
