//! The table of what applications notice. It names the topics that fail worst, and counts the
//! others by their effect.

use std::collections::BTreeSet;

use klamm_plan::advice::{Effect, TopicEffect};

use crate::ui::table::{Align, Table, plural};

/// The number of failing topics that the table names.
const MAX_TOPICS: usize = 5;

/// `effects` must have the worst first. `column` is the title of their descriptions.
pub(super) fn table(effects: &[TopicEffect], column: &'static str) -> Table {
    let (failures, mut working): (Vec<_>, Vec<_>) =
        effects.iter().partition(|row| row.effect.is_failure());

    let mut failing = BTreeSet::new();
    let mut named = BTreeSet::new();
    for row in &failures {
        failing.insert(&row.topic);
        if named.len() < MAX_TOPICS {
            named.insert(&row.topic);
        }
    }
    working.retain(|row| !failing.contains(&row.topic));

    let (listed, counted): (Vec<_>, Vec<_>) = failures
        .into_iter()
        .partition(|row| named.contains(&row.topic));
    let mut table = Table::new(&[
        ("TOPIC", Align::Text),
        ("PARTITIONS", Align::Right),
        (column, Align::Left),
    ]);
    for row in listed {
        add_row(&mut table, row.topic.to_string(), &[row]);
    }

    let noun = if named.is_empty() {
        "topic"
    } else {
        "other topic"
    };
    for rows in [counted, working]
        .concat()
        .chunk_by(|a, b| describe(a) == describe(b))
    {
        let label = match rows {
            [only] if !only.effect.is_failure() => only.topic.to_string(),
            _ => plural(rows.len(), noun),
        };
        add_row(&mut table, label, rows);
    }
    table
}

fn add_row(table: &mut Table, label: String, topics: &[&TopicEffect]) {
    let affected: usize = topics.iter().map(|topic| topic.affected).sum();
    let total: usize = topics.iter().map(|topic| topic.total).sum();

    table.row(vec![
        label.into(),
        format!("{affected} of {total}").into(),
        describe(topics[0]).into(),
    ]);
}

fn describe(row: &TopicEffect) -> &'static str {
    use Effect::{
        Available, CommitsStop, FewerReplicas, MayBeUnavailable, Unavailable, WritesFail,
        WritesMayFail,
    };

    match (row.topic.as_str(), row.effect) {
        (_, Available) => "available, with fewer replicas",
        (_, FewerReplicas) => "fewer replicas are in sync",
        ("__consumer_offsets", Unavailable | CommitsStop | WritesFail) => {
            "groups cannot join or commit"
        }
        ("__consumer_offsets", _) => "groups may fail to join or commit",
        ("__transaction_state", Unavailable | CommitsStop | WritesFail) => "transactions fail",
        ("__transaction_state", _) => "transactions may fail",
        (_, Unavailable) => "offline: reads and writes fail",
        (_, CommitsStop) => "acks=all writes fail, consumers stall",
        (_, WritesFail) => "acks=all writes fail",
        (_, MayBeUnavailable) => "reads and writes may fail",
        (_, WritesMayFail) => "acks=all writes may fail, consumers may stall",
    }
}
