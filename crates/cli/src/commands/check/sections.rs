//! The problems in the table format. Causes of one kind share a section of bounded length, so that
//! the report fits a screen on a cluster of any size.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::BrokerId;

use super::causes::{Diagnosis, Heading};
use super::report::ProblemRow;
use crate::ui::table::{Align, Look, Style, Table, abridged, closing, plural, printable, wrapped};

/// The number of observations about nodes that a section shows.
const MAX_DETAILS: usize = 2;
/// The number of rows in the table of partitions.
const MAX_ROWS: usize = 3;
/// The number of rows in the table of stalled links.
const MAX_LEADERS: usize = 6;
/// The number of followers in one row.
const MAX_FOLLOWERS: usize = 12;

/// The causes with one heading, and their problems.
struct Section<'a> {
    causes: Vec<&'a Diagnosis>,
    /// What was observed about nodes, apart from what the heading says.
    details: Vec<&'a str>,
    partitions: Vec<&'a ProblemRow>,
}

/// Renders each section. `column` is the title of the partitions' problems.
pub(super) fn render(
    causes: &[Diagnosis],
    problems: &[ProblemRow],
    column: &'static str,
    look: Look,
) -> Vec<String> {
    let mut headings = Vec::new();
    for cause in causes {
        if !headings.contains(&cause.heading) {
            headings.push(cause.heading);
        }
    }

    headings
        .into_iter()
        .map(|heading| Section::new(heading, causes, problems).render(column, look))
        .collect()
}

impl<'a> Section<'a> {
    fn new(heading: Heading, causes: &'a [Diagnosis], problems: &'a [ProblemRow]) -> Self {
        let (partitions, nodes): (Vec<_>, Vec<_>) = problems
            .iter()
            .filter(|row| causes[row.cause].heading == heading)
            .partition(|row| row.topic.is_some());

        let details = nodes
            .into_iter()
            .filter(|row| row.detail != causes[row.cause].summary)
            .map(|row| row.detail.as_str());
        let causes = causes.iter().filter(|cause| cause.heading == heading);

        Self {
            causes: causes.collect(),
            details: details.collect(),
            partitions,
        }
    }

    fn render(&self, column: &'static str, look: Look) -> String {
        let prose = |text: &str| wrapped(&printable(text), "  ", look.width);
        let title = self.title();
        let mut text = closing(&title, Style::Bad, look);

        let repeated = format!("{title}: ");
        for detail in self.details.iter().take(MAX_DETAILS) {
            text += &prose(detail.strip_prefix(&repeated).unwrap_or(detail));
        }
        if self.causes.len() > 1 && self.causes[0].heading == Heading::Links {
            text += &self.link_table(look);
        }
        if !self.partitions.is_empty() {
            text += &self.partition_table(column, look);
        }

        let omitted = self.details.len().saturating_sub(MAX_DETAILS)
            + self.partitions.len().saturating_sub(MAX_ROWS);
        if omitted > 0 {
            text += &prose(&format!("and {omitted} more; --output plain lists all"));
        }
        text
    }

    fn title(&self) -> String {
        if let [only] = self.causes[..] {
            return only.summary.clone();
        }

        let nodes: BTreeSet<_> = self
            .causes
            .iter()
            .flat_map(|cause| [cause.node, cause.leader])
            .flatten()
            .map(BrokerId)
            .collect();
        self.causes[0].heading.text(&nodes)
    }

    fn link_table(&self, look: Look) -> String {
        let mut followers = BTreeMap::<_, Vec<_>>::new();
        for cause in &self.causes {
            let (leader, follower) = match (cause.leader, cause.node) {
                (Some(leader), Some(follower)) => (leader, follower.to_string()),
                (None, Some(leader)) => (leader, "unknown".to_owned()),
                (_, None) => continue,
            };
            followers.entry(leader).or_default().push(follower);
        }

        let mut table = Table::new(&[("LEADER", Align::Right), ("STALLED FOLLOWERS", Align::Left)]);
        for (&leader, ids) in followers.iter().take(MAX_LEADERS) {
            table.row(vec![leader.into(), abridged(ids, MAX_FOLLOWERS).into()]);
        }

        let mut text = indented(&table, look);
        if let more @ 1.. = followers.len().saturating_sub(MAX_LEADERS) {
            text += &format!("  and {}\n", plural(more, "more leader"));
        }
        text
    }

    fn partition_table(&self, column: &'static str, look: Look) -> String {
        let mut table = Table::new(&[("PARTITION", Align::Text), (column, Align::Left)]);
        for row in self.partitions.iter().take(MAX_ROWS) {
            let (topic, index) = row.columns();
            table.row(vec![
                format!("{topic}-{index}").into(),
                (&row.detail).into(),
            ]);
        }
        indented(&table, look)
    }
}

fn indented(table: &Table, look: Look) -> String {
    let width = look.width.map(|width| width.saturating_sub(2));
    let text = table.render(Look { width, ..look });
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}
