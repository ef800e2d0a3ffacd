//! The nodes' metrics: klamm's over HTTP, and Apache Kafka's over JMX under their Prometheus names.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;

use crate::Cluster;
use crate::java::{Value, json};

/// The samples of one scrape.
#[derive(Debug)]
pub struct Metrics(Vec<(Series, f64)>);

/// A metric name with labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// The metric's name.
    pub name: String,
    /// The label values by name.
    pub labels: BTreeMap<String, String>,
}

impl Cluster {
    /// Scrapes a node of a cluster that was started with [`Spec::metrics`](crate::Spec::metrics).
    /// Of an Apache Kafka node, it reads only the MBeans that match one of `patterns`, because a
    /// broker has several for each partition.
    ///
    /// # Panics
    /// If the node does not respond.
    pub fn metrics(&self, id: u32, patterns: &[&str]) -> Metrics {
        let port = self.metrics_port(id);
        if self.runs_klamm(id) {
            let samples = scrape(port).unwrap_or_else(|error| panic!("node {id}: {error}"));
            return Metrics(samples);
        }
        let read = |pattern| self.admin("jmx", json!({ "port": port, "pattern": pattern }));
        let lists: Vec<_> = patterns.iter().map(read).collect();
        let beans = lists.iter().filter_map(Value::as_array).flatten();
        Metrics(beans.flat_map(export).collect())
    }
}

impl Metrics {
    /// The series with their values.
    pub fn samples(&self) -> &[(Series, f64)] {
        &self.0
    }

    /// Sums the series that match a selector such as `name{label="value"}`. Returns `None` if there
    /// are none.
    pub fn sum(&self, selector: &str) -> Option<f64> {
        let selector = Series::parse(selector);
        let matching = self.0.iter().filter(|(it, _)| it.matches(&selector));
        matching.map(|(_, value)| *value).reduce(|a, b| a + b)
    }
}

impl Series {
    /// Whether this series has the name and all labels of `selector`.
    pub fn matches(&self, selector: &Self) -> bool {
        let mut labels = selector.labels.iter();
        self.name == selector.name && labels.all(|(key, value)| self.labels.get(key) == Some(value))
    }

    fn parse(text: &str) -> Self {
        let (name, labels) = text.split_once('{').unwrap_or((text, ""));
        let labels = labels.trim_end_matches('}').split(',');
        let labels = labels.filter_map(|label| label.split_once('='));
        let labels = labels.map(|(key, value)| (key.into(), value.trim_matches('"').into()));
        Self {
            name: name.to_owned(),
            labels: labels.collect(),
        }
    }
}

fn scrape(port: u16) -> io::Result<Vec<(Series, f64)>> {
    let mut connection = TcpStream::connect(("127.0.0.1", port))?;
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    connection.write_all(request.as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let body = response.lines().skip_while(|line| !line.is_empty());
    let lines = body.filter(|line| !line.starts_with('#'));
    let samples = lines.filter_map(|line| line.rsplit_once(' '));
    let samples = samples.map(|(series, value)| {
        let value = value.parse().expect("a sample's value is a number");
        (Series::parse(series), value)
    });
    Ok(samples.collect())
}

/// Converts an MBean as the Prometheus JMX exporter does with Strimzi's example rules.
fn export(bean: &Value) -> Vec<(Series, f64)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let keys = bean["keys"].as_object().into_iter().flatten();
    let mut labels: BTreeMap<_, _> = keys.map(|(key, it)| (key.clone(), text(it))).collect();
    let (kind, name) = (labels.remove("type"), labels.remove("name"));
    let mut kind = kind.unwrap_or_default();
    // These types have rules of their own.
    if kind == "raft-metrics" || kind == "broker-metadata-metrics" {
        kind = kind.replace('-', "");
    }
    let attributes = bean["values"].as_object().into_iter().flatten();
    let samples = attributes.filter_map(|(attribute, value)| {
        let mut labels = labels.clone();
        let metric = match (&name, attribute.as_str()) {
            (None, _) => attribute.clone(),
            (Some(name), "Value") => name.clone(),
            (Some(name), "Count") => match name.strip_suffix("PerSec") {
                Some(name) => format!("{name}_total"),
                None => format!("{name}_count"),
            },
            (Some(name), _) => {
                let percentile = attribute.strip_suffix("thPercentile")?;
                labels.insert("quantile".to_owned(), format!("0.{percentile}"));
                name.clone()
            }
        };
        // A string becomes a label of a metric with value 1.
        if value.is_string() {
            labels.insert(attribute.replace('-', "_"), text(value));
        }
        let name = format!("{}_{kind}_{metric}", text(&bean["domain"]));
        let name = name.to_lowercase().replace(['.', '-'], "_");
        Some((Series { name, labels }, value.as_f64().unwrap_or(1.0)))
    });
    samples.collect()
}
