//! Checks the metric names and their documentation.

use std::collections::BTreeSet;

use super::text::Descriptor;
use super::{broker, node, table};

fn descriptors() -> impl Iterator<Item = Descriptor> {
    let controller = table::METRICS.iter().map(|metric| metric.descriptor);
    controller
        .chain(broker::METRICS.iter().map(|metric| metric.descriptor))
        .chain(node::METRICS.iter().map(|metric| metric.descriptor))
}

/// Renders the table rows that the documentation must contain.
fn documented() -> String {
    let mut text = String::new();
    for descriptor in descriptors() {
        let label = match descriptor.label {
            "" => String::new(),
            label => format!("`{label}`"),
        };
        text.push_str(&format!(
            "| `{}` | {label} | {} |\n",
            descriptor.name, descriptor.help
        ));
    }
    text
}

#[test]
fn docs_list_exactly_the_defined_metrics() {
    let page = include_str!("../../../../docs/nodes/metrics.md");
    let table: String = page
        .lines()
        .skip_while(|line| !line.starts_with("| metric |"))
        .take_while(|line| !line.starts_with("## "))
        .filter(|line| line.starts_with("| `"))
        .map(|line| format!("{line}\n"))
        .collect();
    assert_eq!(
        table,
        documented(),
        "docs/nodes/metrics.md should have:\n{}",
        documented()
    );
}

#[test]
fn prometheus_alert_rules_use_only_defined_metrics_and_filter_by_the_klamm_job_label() {
    let rules = include_str!("../../../../monitoring/alerts.yml");
    let words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("kafka_") || word.starts_with("klamm_")) {
        assert!(
            descriptors().any(|it| it.name == name),
            "an alert rule uses the undefined metric {name}"
        );
        let count = |text: &str| rules.matches(text).count();
        let selected = format!("{name}{{job=\"klamm\"}}");
        assert_eq!(
            count(name),
            count(&selected),
            "every alert rule must filter {name} by the klamm job label"
        );
    }
}

#[test]
fn metric_names_are_valid_and_unique() {
    let mut names = BTreeSet::new();
    for descriptor in descriptors() {
        let of_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        assert!(
            descriptor.name.chars().all(of_name),
            "invalid character in metric name {}",
            descriptor.name
        );
        assert!(
            names.insert(descriptor.name),
            "metric {} is defined twice",
            descriptor.name
        );
        let is_counter = descriptor.kind == super::text::Kind::Counter;
        assert_eq!(
            descriptor.name.ends_with("_total"),
            is_counter,
            "metric {} must end in _total if and only if it is a counter",
            descriptor.name
        );
    }
}
