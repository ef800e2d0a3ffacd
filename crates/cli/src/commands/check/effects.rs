//! The table of what applications notice. It names the topics that fail worst, and counts the
//! others by their effect. A row with one topic always has its name.
//!
//! Requests "may fail" if the min ISR is assumed, or a failed broker or link is still in the ISR.

use std::collections::{BTreeMap, BTreeSet};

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
        let topics: BTreeSet<_> = rows.iter().map(|row| &row.topic).collect();
        let label = match topics.len() {
            1 => rows[0].topic.to_string(),
            count => plural(count, noun),
        };
        add_row(&mut table, label, rows);
    }
    table
}

fn add_row(table: &mut Table, label: String, rows: &[&TopicEffect]) {
    let affected: usize = rows.iter().map(|row| row.affected).sum();

    // Two effects on one internal topic can have the same description.
    let totals: BTreeMap<_, _> = rows.iter().map(|row| (&row.topic, row.total)).collect();
    let total: usize = totals.values().sum();

    table.row(vec![
        label.into(),
        format!("{affected} of {total}").into(),
        describe(rows[0]).into(),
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

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn row_with_one_topic_has_its_name() {
        let offline = ["a", "b", "c", "d", "e", "f", "g"].map(|topic| (topic, Effect::Unavailable));
        let others = [
            ("__consumer_offsets", Effect::Unavailable),
            ("__consumer_offsets", Effect::WritesFail),
            ("f", Effect::WritesMayFail),
        ];
        let effects: Vec<_> = offline
            .into_iter()
            .chain(others)
            .map(|(topic, effect)| TopicEffect {
                topic: topic.into(),
                effect,
                affected: 1,
                total: 3,
            })
            .collect();

        expect![[r#"
            TOPIC               PARTITIONS  EFFECT
            a                       1 of 3  offline: reads and writes fail
            b                       1 of 3  offline: reads and writes fail
            c                       1 of 3  offline: reads and writes fail
            d                       1 of 3  offline: reads and writes fail
            e                       1 of 3  offline: reads and writes fail
            2 other topics          2 of 6  offline: reads and writes fail
            __consumer_offsets      2 of 3  groups cannot join or commit
            f                       1 of 3  acks=all writes may fail, consumers may stall
        "#]]
        .assert_eq(&table(&effects, "EFFECT").render(Default::default()));
    }
}
