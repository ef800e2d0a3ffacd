use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerId, BrokerState, Certificate, FindingKind, LogDir, Verdict, View};

use crate::{cluster, healthy};

fn risks(view: &View) -> Vec<String> {
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
    view.risks().into_iter().map(|risk| risk.detail).collect()
}

#[test]
fn risk_report_flags_unsafe_replica_placement_and_min_isr() {
    let mut view = View::new(cluster(4, &[&[1, 2, 3, 4], &[4, 1, 2, 3]]));
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(risks(&view), [""; 0]);

    let mut topic = cluster(4, &[&[1], &[2, 4]]).topics.remove("t").unwrap();
    topic.min_isr = 2;
    (view.cluster.topics).insert("__consumer_offsets".into(), topic);
    let expected = [
        "internal topic __consumer_offsets has only one replica",
        "all replicas of __consumer_offsets-1 are in rack even",
        "topic __consumer_offsets needs all 2 replicas for its min ISR, so every restart blocks \
         writes with acks=all",
        "topic __consumer_offsets has partitions with 1 and with 2 replicas",
    ];
    assert_eq!(risks(&view), expected);

    // With only one rack, no placement is better.
    view.cluster.brokers.insert(BrokerId(1), None);
    view.cluster.brokers.insert(BrokerId(3), None);
    assert_eq!(risks(&view), [expected[0], expected[2], expected[3]]);
}

#[test]
fn risk_report_flags_an_empty_broker_and_a_nearly_full_disk() {
    let mut view = View::new(cluster(3, &[&[1, 2]]));
    for (id, total, usable) in [(1, 1_000, 101), (2, 1_000, 100), (3, 0, 0)] {
        let mut dir = LogDir::default();
        dir.path = "/data".to_owned();
        (dir.total_bytes, dir.usable_bytes) = (Some(total), Some(usable));
        dir.replicas.extend((id < 3).then(|| (("t".into(), 0), 0)));
        view.brokers.get_mut(&BrokerId(id)).unwrap().log_dirs = Some(vec![dir]);
    }
    let expected = [
        "broker 3 hosts no replica",
        "log directory /data of broker 2 is 90% full",
    ];
    assert_eq!(risks(&view), expected);
}

fn first_broker(view: &mut View) -> &mut BrokerState {
    view.brokers.get_mut(&BrokerId(1)).unwrap()
}

/// Each of `replicas` is a topic and a size.
fn log_dir(replicas: &[(&str, u64)]) -> LogDir {
    let mut dir = LogDir::default();
    dir.path = "/data".to_owned();
    for (index, &(topic, bytes)) in (0..).zip(replicas) {
        dir.replicas.insert((topic.into(), index), bytes);
    }
    dir
}

#[test]
fn nearly_full_disk_names_its_largest_topic() {
    for (total, share) in [(1_000, "50%"), (100_000, "less than 1%")] {
        let mut dir = log_dir(&[("t", 400), ("orders", 250), ("orders", 250)]);
        dir.total_bytes = Some(total);
        dir.usable_bytes = Some(total / 100);
        let mut view = View::new(cluster(2, &[&[1, 2]]));
        first_broker(&mut view).log_dirs = Some(vec![dir]);

        let expected = format!(
            "log directory /data of broker 1 is 99% full; its largest topic, orders, takes {share} \
             of the volume"
        );
        assert_eq!(risks(&view), [expected]);
    }
}

#[test]
fn only_an_overdue_certificate_is_a_risk() {
    const HOUR: Duration = Duration::from_secs(3_600);
    const DAY: Duration = Duration::from_secs(86_400);

    for (lifetime, remaining, shown) in [
        (365 * DAY, 29 * DAY, None),
        (365 * DAY, 13 * DAY, Some("13 days")),
        (365 * DAY, HOUR, Some("60 minutes")),
        (90 * DAY, 10 * DAY, None),
        (DAY, DAY / 5, None),
        (DAY, 2 * HOUR, Some("2 hours")),
        (HOUR, HOUR / 3, None),
    ] {
        let mut view = View::new(cluster(2, &[&[1, 2]]));
        // A fresh leaf can expire first, and must not hide an overdue issuer.
        first_broker(&mut view).certificates = vec![
            Certificate::new("leaf", HOUR / 2, HOUR / 2),
            Certificate::new("issuer", lifetime, remaining),
        ];

        let expected =
            shown.map(|time| format!("certificate issuer of broker 1 expires in {time}"));
        assert_eq!(risks(&view), expected.as_slice());
    }
}

#[test]
fn offsets_topic_is_a_risk_only_if_it_is_absent_and_cannot_be_created() {
    let has_risk = |change: fn(&mut View)| {
        let mut view = View::new(cluster(2, &[&[1, 2]]));
        for broker in view.brokers.values_mut() {
            broker.offsets_replication_factor = Some(3);
            broker.log_dirs = Some(vec![log_dir(&[("t", 0)])]);
        }
        change(&mut view);
        view.risks()
            .iter()
            .any(|risk| risk.kind == FindingKind::OffsetsTopicUncreatable)
    };
    assert!(has_risk(|_| {}));

    let harmless: [fn(&mut View); 6] = [
        |view| first_broker(view).offsets_replication_factor = Some(2),
        |view| first_broker(view).offsets_replication_factor = None,
        |view| first_broker(view).log_dirs = None,
        |view| first_broker(view).log_dirs = Some(vec![log_dir(&[("__consumer_offsets", 0)])]),
        |view| view.starting = [BrokerId(3)].into(),
        |view| view.cluster = cluster(2, &[&[1, 2, 3]]),
    ];
    assert_eq!(harmless.map(has_risk), [false; 6]);
}

#[test]
fn every_topic_that_blocks_a_stop_is_a_risk() {
    for seed in 0..500 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut view = View::new(healthy(&mut rng, 6));
        for topic in view.cluster.topics.values_mut() {
            topic.min_isr = rng.usize(1..=3);
            topic.min_isr_by_broker.insert(BrokerId(rng.i32(1..=5)), 1);
        }
        let mut blocking = BTreeSet::new();
        for id in view.cluster.broker_ids() {
            let problems = view.check_stop(&[id].into()).problems.into_iter();
            let topics = BTreeSet::from_iter(problems.map(|(_, it)| it.partition.unwrap().0));
            assert!(
                view.roll_blockers(&[id].into()).keys().eq(&topics),
                "seed {seed}"
            );
            blocking.extend(topics);
        }
        let risks = view.risks().into_iter();
        let harmless = [FindingKind::SingleRack, FindingKind::UnevenReplication];
        let risks = Vec::from_iter(risks.filter(|it| !harmless.contains(&it.kind)));
        for name in view.cluster.topics.keys() {
            let is_listed = risks
                .iter()
                .any(|it| it.detail.starts_with(&format!("topic {name} ")));
            assert_eq!(is_listed, blocking.contains(name), "seed {seed}");
        }
    }
}
