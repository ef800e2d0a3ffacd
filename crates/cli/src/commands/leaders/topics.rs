//! The report of `--size --topics`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use super::report::{json, totals};
use super::size::{PARTITION_COLUMN, Stored};
use super::snapshot::Snapshot;
use crate::ui::output::Format;
use crate::ui::table::{Align, Look, Table, printable};

/// A topic's matching partitions, and their replicas on the selected brokers.
#[derive(Serialize)]
pub(super) struct TopicRow<'a> {
    topic: &'a str,
    partitions: usize,
    replicas: usize,
    #[serde(flatten)]
    size: Stored,
}

pub(super) fn render(snapshot: &Snapshot, format: Format, look: Look) -> String {
    let rows = rows(snapshot);
    match format {
        Format::Table => table(&rows, look) + &totals(snapshot, look),
        Format::Json => json(snapshot, false, Some(&rows)),
        Format::Plain => rows.iter().map(plain).collect(),
    }
}

/// Returns the topics, the largest first.
fn rows(snapshot: &Snapshot) -> Vec<TopicRow<'_>> {
    let Some(sizes) = &snapshot.sizes else {
        return Vec::new();
    };
    let mut by_topic: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for entry in &snapshot.partitions {
        let (id, _) = entry;
        by_topic.entry(&id.topic).or_default().push(entry);
    }

    let is_counted = |broker| snapshot.selects(broker);
    let mut rows = Vec::new();
    for (topic, partitions) in by_topic {
        let replicas = partitions
            .iter()
            .flat_map(|(_, partition)| &partition.replicas);
        rows.push(TopicRow {
            topic,
            partitions: partitions.len(),
            replicas: replicas.filter(|&&broker| is_counted(broker)).count(),
            size: sizes.total(partitions, &is_counted),
        });
    }
    rows.sort_by_key(|row| Reverse(row.size.read_bytes));
    rows
}

fn table(rows: &[TopicRow<'_>], look: Look) -> String {
    if rows.is_empty() {
        return String::new();
    }

    let mut table = Table::new(&[
        ("TOPIC", Align::Text),
        ("PARTITIONS", Align::Right),
        ("REPLICAS", Align::Right),
        PARTITION_COLUMN,
    ]);
    for row in rows {
        table.row(vec![
            row.topic.into(),
            row.partitions.into(),
            row.replicas.into(),
            row.size.cell(),
        ]);
    }
    table.render(look) + "\n"
}

fn plain(row: &TopicRow<'_>) -> String {
    format!(
        "topic={} partitions={} replicas={} {}\n",
        printable(row.topic),
        row.partitions,
        row.replicas,
        row.size.plain_fields()
    )
}
