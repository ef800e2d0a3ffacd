//! The table that replaces a long list of partitions on a terminal. Without it, the partitions of
//! `__consumer_offsets` would fill the screen.

use std::collections::BTreeMap;

use klamm_plan::advice::is_internal_topic;

use crate::ui::table::{Align, Cell, Look, Style, Table, plural};

/// A longer table does not fit 24 rows together with the leader counts and the next commands.
const MAX_ROWS: usize = 10;

/// What a command has done to one partition, or would do.
pub(crate) struct PartitionResult<'a> {
    pub(crate) topic: &'a str,
    pub(crate) result: &'static str,
    pub(crate) style: Style,
    pub(crate) has_new_leader: bool,
}

/// Counts the results of each topic, with the application topics first. Returns `None` if the
/// partitions fit the screen, or if there is no terminal.
pub(crate) fn summarize_by_topic(partitions: &[PartitionResult<'_>], look: Look) -> Option<String> {
    if look.width.is_none() || partitions.len() <= MAX_ROWS {
        return None;
    }

    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions {
        let key = (is_internal_topic(partition.topic), partition.topic);
        by_topic.entry(key).or_default().push(partition);
    }

    let mut table = Table::new(&[
        ("TOPIC", Align::Text),
        ("RESULT", Align::Left),
        ("PARTITIONS", Align::Right),
        ("NEW LEADERS", Align::Right),
    ]);
    let named = match by_topic.len() {
        ..=MAX_ROWS => MAX_ROWS,
        _ => MAX_ROWS - 1,
    };
    let mut topics = by_topic.into_iter();
    for ((_, name), results) in topics.by_ref().take(named) {
        add_rows(&mut table, name, results);
    }

    let label = plural(topics.len(), "other topic");
    let others = topics.flat_map(|(_, results)| results).collect();
    add_rows(&mut table, &label, others);

    Some(table.render(look) + "a pipe or --output plain shows the partitions\n")
}

/// Adds a row for each distinct result.
fn add_rows(table: &mut Table, label: &str, mut partitions: Vec<&PartitionResult<'_>>) {
    partitions.sort_by_key(|partition| partition.result);

    for group in partitions.chunk_by(|a, b| a.result == b.result) {
        let new_leaders = group.iter().filter(|partition| partition.has_new_leader);
        table.row(vec![
            label.into(),
            Cell::new(group[0].result, group[0].style),
            group.len().into(),
            new_leaders.count().into(),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn summary(groups: &[(&str, &'static str, usize)], width: Option<usize>) -> Option<String> {
        let mut partitions = Vec::new();
        for &(topic, result, count) in groups {
            partitions.extend((0..count).map(|index| PartitionResult {
                topic,
                result,
                style: Style::Plain,
                has_new_leader: result == "changed" && index % 2 == 0,
            }));
        }

        let look = Look {
            width,
            ..Look::default()
        };
        summarize_by_topic(&partitions, look)
    }

    #[test]
    fn only_a_long_result_on_a_terminal_is_summarized() {
        assert_eq!(summary(&[("t", "changed", MAX_ROWS)], Some(80)), None);
        assert_eq!(summary(&[("t", "changed", MAX_ROWS + 1)], None), None);
        assert!(summary(&[("t", "changed", MAX_ROWS + 1)], Some(80)).is_some());
    }

    #[test]
    fn application_topics_come_first() {
        let groups = [
            ("__consumer_offsets", "changed", 33),
            ("orders", "skipped", 1),
            ("orders", "changed", 4),
        ];
        expect![[r#"
            TOPIC               RESULT   PARTITIONS  NEW LEADERS
            orders              changed           4            2
            orders              skipped           1            0
            __consumer_offsets  changed          33           17
            a pipe or --output plain shows the partitions
        "#]]
        .assert_eq(&summary(&groups, Some(80)).unwrap());
    }

    #[test]
    fn further_topics_are_counted_by_result() {
        let names: Vec<_> = (10..40).map(|number| format!("topic-{number}")).collect();
        let mut groups: Vec<_> = names.iter().map(|name| (&**name, "changed", 2)).collect();
        groups.push(("__consumer_offsets", "failed", 3));

        expect![[r#"
            TOPIC            RESULT   PARTITIONS  NEW LEADERS
            topic-10         changed           2            1
            topic-11         changed           2            1
            topic-12         changed           2            1
            topic-13         changed           2            1
            topic-14         changed           2            1
            topic-15         changed           2            1
            topic-16         changed           2            1
            topic-17         changed           2            1
            topic-18         changed           2            1
            22 other topics  changed          42           21
            22 other topics  failed            3            0
            a pipe or --output plain shows the partitions
        "#]]
        .assert_eq(&summary(&groups, Some(80)).unwrap());
    }
}
