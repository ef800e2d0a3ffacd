//! The metrics that have Apache Kafka's names, compared with its MBeans and with a client's view.

use std::collections::{BTreeMap, BTreeSet};

use klamm_harness::java::json;
use klamm_harness::{Cluster, Metrics, Partition, Series, Wire};
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};

use crate::{BACKGROUND_TOPIC, CONTROLLER, Context};

/// The reference page. A unit test checks that it lists exactly klamm's metrics.
const REFERENCE: &str = include_str!("../../../docs/nodes/metrics.md");
const BROKER: u32 = 1;
const BROKER_MBEANS: [&str; 4] = [
    "kafka.log:type=LogManager,*",
    "kafka.server:type=KafkaServer,*",
    "kafka.server:type=ReplicaManager,*",
    "kafka.server:type=broker-metadata-metrics",
];
const MIN_ISR: usize = 2;
/// Apache Kafka omits this metric for the brokers that it loads from a snapshot.
const BROKER_STATE: &str = "kafka_controller_kafkacontroller_brokerregistrationstate";

/// Expected values by selector.
type Values = BTreeMap<String, f64>;

/// While a broker with single-replica partitions is down, the gauges of the controller and of an
/// Apache Kafka broker match a client's view.
pub(crate) fn match_the_cluster_state(context: &mut Context) {
    const GONE: u32 = 3;
    let names = [0; 2].map(|_| context.topic("gauges"));
    let [alone, shared] = &names;
    let cluster = context.healthy_cluster();
    cluster.create_topic(alone, &[&[3], &[3]], &[]);
    cluster.create_topic(shared, &[&[3, 1, 2], &[1, 2, 3]], &[]);
    cluster.kill(GONE);
    cluster.wait_for_topic(alone, "no leader", |p| p.iter().all(|p| p.leader == -1));
    cluster.wait_for_topic(shared, "new leaders", |partitions| {
        let others = |id| id != -1 && id != GONE as i32;
        partitions.iter().all(|p| others(p.leader))
    });
    let expected = || {
        let mut values = controller_values(cluster, 1.0);
        for (id, state) in [(1, 30.0), (2, 30.0), (GONE, 10.0)] {
            values.insert(format!(r#"{BROKER_STATE}{{broker="{id}"}}"#), state);
        }
        values
    };
    let controller = wait_for_values(cluster, || scrape_controller(cluster), expected);
    assert_has_documented_metrics(&controller, &["Controllers", "All nodes"]);
    let scrape_broker = || cluster.metrics(BROKER, &BROKER_MBEANS);
    let broker = wait_for_values(cluster, scrape_broker, || broker_values(cluster));
    assert_has_documented_metrics(&broker, &["Brokers"]);
    cluster.restart(GONE);
    context.in_sync(&[alone, shared]);
}

/// Checks the metrics of the controller of a healthy cluster, and returns them.
pub(crate) fn check_controller(cluster: &Cluster) -> Metrics {
    let before = scrape_controller(cluster);
    let mut counters = send_requests(cluster);
    for (selector, count) in &mut counters {
        *count += before.sum(selector).unwrap_or_default();
    }
    let expected = || {
        let mut values = controller_values(cluster, 0.0);
        values.extend(counters.clone());
        values
    };
    wait_for_values(cluster, || scrape_controller(cluster), expected)
}

/// Compares the metrics of two controllers that ran on the same metadata log.
pub(crate) fn assert_compatible(klamm: &Metrics, apache: &Metrics) {
    let is_in_apache = |series: &Series| {
        let mut all = apache.samples().iter().map(|(it, _)| it);
        // Which APIs, versions and errors have a counter depends on the controller's history.
        if series.name.starts_with("kafka_network_") && series.name.ends_with("_total") {
            return all
                .any(|it| it.name == series.name && it.labels.keys().eq(series.labels.keys()));
        }
        all.any(|it| it.matches(series))
    };
    let all = klamm.samples().iter().map(|(series, _)| series);
    // An MBean's histogram has no sum.
    let claimed = all.filter(|it| it.name.starts_with("kafka_") && !it.name.ends_with("_sum"));
    let claimed = claimed.filter(|it| it.name != BROKER_STATE);
    let unknown: Vec<_> = claimed.filter(|it| !is_in_apache(it)).collect();
    assert!(
        unknown.is_empty(),
        "klamm exports kafka_ metrics that Apache Kafka lacks: {unknown:#?}"
    );

    for name in [
        "kafka_controller_kafkacontroller_ignoredstaticvoters",
        "kafka_server_metadataloader_currentmetadataversion",
        "kafka_server_metadataloader_finalizedlevel",
    ] {
        let [klamm, apache] = [klamm, apache].map(|metrics| {
            let samples = metrics.samples().iter().filter(|(it, _)| it.name == name);
            BTreeMap::from_iter(samples.cloned())
        });
        assert_eq!(klamm, apache);
    }
}

fn scrape_controller(cluster: &Cluster) -> Metrics {
    cluster.metrics(CONTROLLER, &["kafka.*:*"])
}

/// Scrapes until every metric lies between its expected values before and after the scrape. Those
/// differ for the metadata log, which keeps growing.
fn wait_for_values(
    cluster: &Cluster,
    scrape: impl Fn() -> Metrics,
    expected: impl Fn() -> Values,
) -> Metrics {
    let (mut matching, mut reported) = (None, Vec::new());
    cluster.wait("the metrics to match", || {
        let (before, metrics, after) = (expected(), scrape(), expected());
        let differences = before.iter().filter_map(|(selector, &before)| {
            let (actual, range) = (metrics.sum(selector), before..=after[selector]);
            let is_in_range = actual.is_some_and(|actual| range.contains(&actual));
            (!is_in_range).then(|| format!("{selector} is {actual:?}, expected {range:?}"))
        });
        let differences: Vec<_> = differences.collect();
        if differences != reported {
            println!("metrics: {differences:?}");
            reported = differences;
        }
        matching = reported.is_empty().then_some(metrics);
        matching.is_some()
    });
    matching.unwrap()
}

/// Asserts that the Kafka metrics in these sections of the reference exist, with their labels.
fn assert_has_documented_metrics(metrics: &Metrics, sections: &[&str]) {
    for section in sections {
        let (_, text) = REFERENCE.split_once(&format!("### {section}\n")).unwrap();
        let lines = text.lines().take_while(|line| !line.starts_with('#'));
        let rows: Vec<_> = lines.filter(|it| it.starts_with("| `kafka_")).collect();
        assert!(!rows.is_empty(), "{section}");
        for row in rows {
            let mut cells = row.split('|').skip(1).map(|it| it.trim_matches([' ', '`']));
            let (name, labels) = (cells.next().unwrap(), cells.next().unwrap());
            let exists = metrics.samples().iter().any(|(series, _)| {
                let mut labels = labels.split_terminator(',');
                series.name == name && labels.all(|label| series.labels.contains_key(label))
            });
            assert!(exists, "no metric matches {row}");
        }
    }
}

/// Sends failing requests, directly and through a broker, in versions that no other client uses.
/// Returns the increments of the request metrics.
fn send_requests(cluster: &Cluster) -> Values {
    let topic = |name: &str| CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest {
        topics: vec![topic(BACKGROUND_TOPIC), topic("not valid")],
        ..Default::default()
    };
    let elect = ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions {
            topic: "missing".into(),
            partitions: vec![0, 1, 2].into(),
            ..Default::default()
        }]),
        ..Default::default()
    };
    for address in [cluster.controller(CONTROLLER), cluster.broker(BROKER)] {
        let mut wire = Wire::connect(&address);
        wire.call(5, &create);
        wire.call(1, &elect);
    }
    let errors = |api, error| format!(r#"errors_total{{request="{api}",error="{error}"}}"#);
    let requests =
        |api, version| format!(r#"requests_total{{request="{api}",version="{version}"}}"#);
    let increments = [
        (requests("CreateTopics", 5), 2.0),
        (errors("CreateTopics", "TOPIC_ALREADY_EXISTS"), 2.0),
        (errors("CreateTopics", "INVALID_TOPIC_EXCEPTION"), 2.0),
        (requests("ElectLeaders", 1), 2.0),
        (errors("ElectLeaders", "NONE"), 2.0),
        (errors("ElectLeaders", "UNKNOWN_TOPIC_OR_PARTITION"), 6.0),
        (r#"totaltimems_count{request="ElectLeaders"}"#.into(), 2.0),
    ];
    let increments = increments.into_iter();
    let named = increments.map(|(it, count)| (format!("kafka_network_requestmetrics_{it}"), count));
    named.collect()
}

/// The controller's gauges according to a client and to the files.
fn controller_values(cluster: &Cluster, fenced_brokers: f64) -> Values {
    let partitions = partitions(cluster);
    let count = |predicate: fn(&&Partition) -> bool| partitions.iter().filter(predicate).count();
    let topics = BTreeSet::from_iter(partitions.iter().map(|it| &it.topic));
    let quorum = cluster.admin("quorum", json!({}));
    let high_watermark = quorum["high_watermark"].as_f64().unwrap();
    let epoch = quorum["epoch"].as_f64().unwrap();
    let observers = quorum["observers"].as_array().unwrap().len();
    let segments = cluster
        .segments(CONTROLLER, "__cluster_metadata", 0)
        .unwrap();
    let log_bytes = segments.iter().map(|it| it.metadata().unwrap().len());
    let leader = f64::from(CONTROLLER);

    let mut values = Values::new();
    let mut add = |prefix: &str, gauges: &[(&str, f64)]| {
        let gauges = gauges.iter();
        values.extend(gauges.map(|(name, value)| (format!("kafka_{prefix}_{name}"), *value)));
    };
    let imbalanced = count(|it| !it.is_preferred());
    add(
        "controller_kafkacontroller",
        &[
            ("activecontrollercount", 1.0),
            ("activebrokercount", 3.0 - fenced_brokers),
            ("fencedbrokercount", fenced_brokers),
            ("controlledshutdownbrokercount", 0.0),
            ("metadataerrorcount", 0.0),
            ("globaltopiccount", topics.len() as f64),
            ("globalpartitioncount", partitions.len() as f64),
            ("offlinepartitionscount", count(|it| it.leader == -1) as f64),
            ("preferredreplicaimbalancecount", imbalanced as f64),
            ("lastappliedrecordoffset", high_watermark - 1.0),
            ("lastcommittedrecordoffset", high_watermark - 1.0),
        ],
    );
    add(
        "server_raftmetrics",
        &[
            (r#"current_state{current_state="leader"}"#, 1.0),
            ("current_leader", leader),
            ("current_epoch", epoch),
            ("high_watermark", high_watermark),
            ("log_end_offset", high_watermark),
            ("log_end_epoch", epoch),
            ("number_of_voters", 1.0),
            ("number_of_observers", observers as f64),
        ],
    );
    add("server_metadataloader", &[("currentcontrollerid", leader)]);
    let failed_logins = r#"failed_authentication_total{listener="CONTROLLER"}"#;
    add("server_socket_server_metrics", &[(failed_logins, 0.0)]);
    add("log_log", &[("size", log_bytes.sum::<u64>() as f64)]);
    values
}

/// The gauges of [`BROKER`] according to a client, as the reference defines them.
fn broker_values(cluster: &Cluster) -> Values {
    let (all, id) = (partitions(cluster), BROKER as i32);
    let led = |predicate: fn(&Partition) -> bool| {
        let led = all.iter().filter(|it| it.leader == id);
        led.filter(|it| predicate(it)).count()
    };
    let hosted = all.iter().filter(|it| it.replicas.contains(&id)).count();
    let under_replicated = led(|it| it.isr.len() < it.replicas.len());
    let at_min_isr = led(|it| it.isr.len() == MIN_ISR.min(it.replicas.len()));
    let under_min_isr = led(|it| it.isr.len() < MIN_ISR.min(it.replicas.len()));
    let high_watermark = cluster.admin("quorum", json!({}))["high_watermark"].as_u64();
    let last_offset = high_watermark.unwrap() as usize - 1;
    let values = [
        ("server_kafkaserver_brokerstate", 3),
        (
            "server_brokermetadatametrics_last_applied_record_offset",
            last_offset,
        ),
        ("server_replicamanager_partitioncount", hosted),
        ("server_replicamanager_leadercount", led(|_| true)),
        (
            "server_replicamanager_underreplicatedpartitions",
            under_replicated,
        ),
        ("server_replicamanager_atminisrpartitioncount", at_min_isr),
        (
            "server_replicamanager_underminisrpartitioncount",
            under_min_isr,
        ),
        ("log_logmanager_offlinelogdirectorycount", 0),
    ];
    Values::from(values.map(|(name, value)| (format!("kafka_{name}"), value as f64)))
}

/// All partitions, including those of the internal topics, which a client does not list.
fn partitions(cluster: &Cluster) -> Vec<Partition> {
    let mut partitions = cluster.all_partitions();
    for internal in ["__consumer_offsets", "__transaction_state"] {
        partitions.extend(cluster.partitions_now(internal));
    }
    partitions
}
