//! The controller's metrics: klamm's over HTTP, Apache Kafka's over JMX.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use klamm_harness::java::{Value, json};
use klamm_harness::{Cluster, Program};

use crate::{CONTROLLER, Context};

/// The reference page that defines and names the gauges.
const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

/// While a broker with single-replica partitions is down, both controllers report the same values
/// under the same names, and every Kafka controller metric that the reference lists.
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
    let mut exported_metrics = BTreeMap::new();
    let mut differences = Vec::new();
    cluster.wait("the gauges to match", || {
        let expected = expected(cluster, GONE);
        exported_metrics = scrape(context);
        let differs = |(name, value): &(String, f64)| {
            let is = exported_metrics.get(name).copied();
            (is != Some(*value)).then(|| format!("{name} is {is:?}, expected {value}"))
        };
        let now: Vec<String> = expected.iter().filter_map(differs).collect();
        if now != differences {
            println!("gauges: {now:?}");
            differences = now;
        }
        differences.is_empty()
    });
    // A controller-only node has no broker metrics.
    let rows = REFERENCE
        .split("\n### ")
        .filter(|section| !section.starts_with("Brokers\n"))
        .flat_map(str::lines)
        .filter_map(|line| line.strip_prefix("| `"));
    let names = rows.filter_map(|row| Some(row.split_once('`')?.0));
    let names: Vec<&str> = names.filter(|name| name.starts_with("kafka_")).collect();
    assert!(names.len() > 20, "the reference has {names:?}");
    let is_exported = |name: &str| {
        let of_name = |series: &String| series.split('{').next() == Some(name);
        exported_metrics.keys().any(of_name)
    };
    let missing: Vec<&&str> = names.iter().filter(|name| !is_exported(name)).collect();
    assert!(
        missing.is_empty(),
        "{missing:?} are not among {exported_metrics:#?}"
    );
    cluster.restart(GONE);
    context.in_sync(&[alone, shared]);
}

/// The gauge values that correspond to a client's view.
fn expected(cluster: &Cluster, gone: u32) -> Vec<(String, f64)> {
    let mut partitions = cluster.all_partitions();
    // The gauges also count the internal group and transaction topics, which a client does not
    // list.
    for internal in ["__consumer_offsets", "__transaction_state"] {
        partitions.extend(cluster.partitions_now(internal));
    }
    let count = |counts: &dyn Fn(&klamm_harness::Partition) -> bool| {
        partitions.iter().filter(|one| counts(one)).count() as f64
    };
    let mut topics: Vec<&String> = partitions.iter().map(|one| &one.topic).collect();
    topics.sort_unstable();
    topics.dedup();
    let of_controller = [
        ("activecontrollercount", 1.0),
        ("activebrokercount", 2.0),
        ("fencedbrokercount", 1.0),
        ("controlledshutdownbrokercount", 0.0),
        ("metadataerrorcount", 0.0),
        ("globaltopiccount", topics.len() as f64),
        ("globalpartitioncount", partitions.len() as f64),
        ("offlinepartitionscount", count(&|one| one.leader == -1)),
        (
            "preferredreplicaimbalancecount",
            count(&|one| !one.is_preferred()),
        ),
    ];
    let of_controller = of_controller.map(|(name, value)| {
        let name = format!("kafka_controller_kafkacontroller_{name}");
        (name, value)
    });
    let state = |id: u32| {
        let name = "kafka_controller_kafkacontroller_brokerregistrationstate";
        let state = if id == gone { 10.0 } else { 30.0 };
        (format!("{name}{{broker=\"{id}\"}}"), state)
    };
    let leader = f64::from(CONTROLLER);
    let others = [
        ("kafka_server_metadataloader_currentcontrollerid", leader),
        ("kafka_server_raftmetrics_current_leader", leader),
        ("kafka_server_raftmetrics_number_of_voters", 1.0),
    ];
    let others = others.map(|(name, value)| (name.to_owned(), value));
    let all = of_controller.into_iter().chain([1, 2, 3].map(state));
    all.chain(others).collect()
}

/// Lowercase metric names with labels, and their values.
fn scrape(context: &Context) -> BTreeMap<String, f64> {
    let port = context.cluster.metrics_port(CONTROLLER);
    match context.program {
        Program::Klamm(_) => by_http(port),
        Program::Apache => {
            let beans = context.cluster.admin("jmx", json!({ "port": port }));
            let beans = beans.as_array().unwrap().iter();
            beans.flat_map(exported).collect()
        }
    }
}

fn by_http(port: u16) -> BTreeMap<String, f64> {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    connection.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let lines = response.lines().filter(|line| line.starts_with("kafka_"));
    let numbers = lines.map(|line| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.to_lowercase(), value.parse().unwrap())
    });
    numbers.collect()
}

/// Converts an MBean as the Prometheus JMX exporter does with the usual rules for Kafka.
fn exported(bean: &Value) -> Vec<(String, f64)> {
    let text = |value: &Value| value.as_str().unwrap().to_lowercase();
    let mut keys = bean["keys"].as_object().unwrap().clone();
    let kind = keys
        .remove("type")
        .map_or_else(String::new, |kind| text(&kind));
    let name = keys.remove("name").map(|name| text(&name));
    let domain = text(&bean["domain"]).replace('.', "_");
    let kind = kind.replace('-', "");
    let label = |(key, value): (&String, &Value)| format!("{}={value}", key.to_lowercase());
    let labels: Vec<String> = keys.iter().map(label).collect();
    let values = bean["values"].as_object().unwrap().iter();
    let numbers = values.map(|(attribute, value)| {
        let attribute = attribute.to_lowercase().replace('-', "_");
        let mut labels = labels.clone();
        let parts = match name.as_deref() {
            None => vec![attribute.as_str()],
            Some(name) => match (attribute.as_str(), name.strip_suffix("persec")) {
                ("value", _) => vec![name],
                ("count", Some(name)) => vec![name, "total"],
                (attribute, _) => match attribute.strip_suffix("thpercentile") {
                    Some(percentile) => {
                        labels.push(format!("quantile=\"0.{percentile}\""));
                        vec![name]
                    }
                    None => vec![name, attribute],
                },
            },
        };
        // A string becomes a label of a metric with value 1.
        if value.is_string() {
            labels.push(format!("{attribute}={value}"));
        }
        let mut series = format!("{domain}_{kind}_{}", parts.join("_"));
        if !labels.is_empty() {
            series = format!("{series}{{{}}}", labels.join(","));
        }
        (series, value.as_f64().unwrap_or(1.0))
    });
    numbers.collect()
}
