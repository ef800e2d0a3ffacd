//! A raised limit leaves gaps on healthy brokers. Each is refused, until the printed deletion has run.

use klamm_harness::Cluster;

use crate::configs::Entity;
use crate::constant::rolled_by_size;
use crate::operator::{ELECT, GAP, Operator, wait_for_preferred_leaders};
use crate::topic::{JITTER, Topic, UNEVEN_PARTITIONS, age_of_day, batch, daily, write_all};
use crate::{BROKERS, DAY_MS, Fixture, HOUR_MS, LONG_RETENTION_MS, RETENTION_MS};

const DEFAULT_RETENTION: &str = "log.retention.ms";

pub(crate) fn limits(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    Entity::AllBrokers.set(cluster, DEFAULT_RETENTION, LONG_RETENTION_MS);
    let [own_time, own_size, busy, inheriting @ ..] = write_all(
        cluster,
        [
            own_time,
            own_size,
            rolled_by_size,
            steady,
            sparse,
            unordered,
            moved,
        ],
    );

    Entity::AllBrokers.delete(cluster, DEFAULT_RETENTION);
    for topic in &inheriting {
        topic.wait_for_expiry(RETENTION_MS);
    }
    Entity::AllBrokers.set(cluster, DEFAULT_RETENTION, LONG_RETENTION_MS);
    Entity::Topic(own_time.name).set(cluster, "retention.ms", LONG_RETENTION_MS);
    for topic in [&own_size, &busy] {
        Entity::Topic(topic.name).set(cluster, "retention.bytes", 1 << 30);
    }
    let raced = raced(cluster);

    let mut topics = vec![own_time, own_size, busy, raced];
    topics.extend(inheriting);
    require_refusals(cluster, &topics);
    Entity::AllBrokers.delete(cluster, DEFAULT_RETENTION);
}

pub(crate) fn roll(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    // Otherwise, a segment could expire before it is complete.
    Entity::AllBrokers.set(cluster, DEFAULT_RETENTION, LONG_RETENTION_MS);
    let replicas = [&[1, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(UNEVEN_PARTITIONS / 2);
    let topic = Topic::create(cluster, "rolled", &replicas, &[JITTER]);
    topic.write(&daily(45, 21));
    Entity::AllBrokers.delete(cluster, DEFAULT_RETENTION);
    topic.wait_for_expiry(RETENTION_MS);

    // The first follower is the one that lacks the most.
    topic.reassign(|partition| [vec![partition.leader], topic.followers(partition)].concat());
    topic.require_later_successors();

    let hours = LONG_RETENTION_MS / HOUR_MS;
    let arguments = format!("--expect log.retention.hours={hours} --strict");
    let operator = Operator::new(cluster);

    // Each restart raises the retention of one more broker, which can reveal further gaps.
    let mut stops = 0;
    while operator
        .try_roll(&arguments, hours)
        .contains("error: the roll stopped")
    {
        stops += 1;
        assert!(
            stops <= BROKERS.len(),
            "the printed cure must complete the roll"
        );
        println!("stop {stops}: {} gaps", operator.give_up_records());
    }

    wait_for_preferred_leaders(cluster);
    for broker in BROKERS {
        let retention = Entity::Topic(topic.name).read(cluster, broker, "retention.ms");
        assert_eq!(retention, Some(LONG_RETENTION_MS));
    }
    assert_eq!(topic.count_younger_than(RETENTION_MS), 10 * replicas.len());
}

fn require_refusals(cluster: &Cluster, topics: &[Topic<'_>]) {
    for topic in topics {
        topic.prefer_latest_follower();
        topic.require_later_successors();
    }

    let operator = Operator::new(cluster);
    let counts = || topics.iter().map(Topic::count).collect::<Vec<_>>();
    let before = counts();
    for line in ["klamm check --stop 1 --strict", ELECT] {
        let output = operator.run(line, 1);
        assert!(output.contains(GAP), "{output}");
    }
    assert_eq!(counts(), before);

    operator.give_up_records();
    operator.check_and_elect();
}

fn own_time(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "own-time", &[]);
    topic.write(&daily(45, 21));
    Entity::Topic(topic.name).set(cluster, "retention.ms", RETENTION_MS);
    topic.wait_for_expiry(RETENTION_MS);
    topic
}

fn own_size(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "own-size", &[]);
    topic.write(&daily(25, 1));

    let ten_records = 10 * batch(&[0], "key", 1).len() as i64;
    Entity::Topic(topic.name).set(cluster, "retention.bytes", ten_records);
    for partition in topic.partitions() {
        topic.wait_for_deletion_before(&partition, 15);
    }
    topic
}

fn steady(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "steady", &[]);
    topic.write(&daily(45, 21));
    topic
}

fn sparse(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "sparse", &[]);
    topic.write(&[58, 49, 45, 42, 41, 37, 35, 34, 32, 30, 26, 25, 12].map(age_of_day));
    topic
}

/// Each record is up to nine days late. With this seed, about half of the successors start later.
fn unordered(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "unordered", &[]);
    let mut random = fastrand::Rng::with_seed(4);
    let ages: Vec<_> = daily(45, 16)
        .iter()
        .map(|age| age + random.i64(0..10) * DAY_MS)
        .collect();
    topic.write(&ages);
    topic
}

/// The leader has copied its log, and so has other segments than a replica that received it live.
fn moved(cluster: &Cluster) -> Topic<'_> {
    // With a single follower, later starts are rarer.
    let replicas = [&[2, 3][..]; 2 * UNEVEN_PARTITIONS];
    let topic = Topic::create(cluster, "moved", &replicas, &[JITTER]);
    topic.write(&daily(45, 21));
    topic.reassign(|_| vec![1, 3]);
    topic
}

/// The default is raised after a follower's retention check, and before the leader's. The follower
/// then lacks the leader's whole oldest segment, but the next one begins within ten minutes.
fn raced(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::create(cluster, "raced", &[&[1, 2, 3]], &[]);
    let second_segment = age_of_day(31) - 60_000;
    topic.write(&[daily(38, 32), vec![second_segment], daily(30, 21)].concat());

    Entity::Broker(2).set(cluster, DEFAULT_RETENTION, RETENTION_MS);
    cluster.wait("the follower's retention", || topic.later_successors() > 0);
    Entity::Broker(2).delete(cluster, DEFAULT_RETENTION);
    topic
}
