//! The problems in the table format. Causes of one kind share a section of bounded length, so that
//! the report fits a screen on a cluster of any size.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::BrokerId;

use super::causes::{Diagnosis, Heading};
use super::report::ProblemRow;
use crate::ui::table::{Align, Look, Style, Table, abridged, closing, plural, printable, wrapped};

/// The number of observations about nodes that a section shows.
const MAX_DETAILS: usize = 2;
/// The number of rows in the table of stalled links.
const MAX_LEADERS: usize = 6;
/// The number of followers in one row.
const MAX_FOLLOWERS: usize = 12;

/// The causes with one heading, and their problems.
struct Section<'a> {
    causes: Vec<&'a Diagnosis>,
    /// What was observed, apart from what the heading and the table of effects say.
    details: Vec<String>,
}

/// Renders all sections. `rack` is the one that consists of the brokers that are down.
pub(super) fn render(
    causes: &[Diagnosis],
    problems: &[ProblemRow],
    rack: Option<&str>,
    look: Look,
) -> String {
    let mut headings = Vec::new();
    for cause in causes {
        if !headings.contains(&cause.heading) {
            headings.push(cause.heading);
        }
    }

    headings
        .into_iter()
        .map(|heading| Section::new(heading, causes, problems).render(rack, look))
        .collect()
}

impl<'a> Section<'a> {
    fn new(heading: Heading, causes: &'a [Diagnosis], problems: &'a [ProblemRow]) -> Self {
        let details = problems
            .iter()
            .filter(|row| causes[row.cause].heading == heading)
            .filter_map(|row| detail(row, &causes[row.cause]));
        let causes = causes.iter().filter(|cause| cause.heading == heading);

        Self {
            causes: causes.collect(),
            details: details.collect(),
        }
    }

    fn render(&self, rack: Option<&str>, look: Look) -> String {
        let prose = |text: &str| wrapped(&printable(text), "  ", look.width);
        let mut title = self.title();
        if let Some(rack) = rack.filter(|_| self.causes[0].heading == Heading::DOWN) {
            title += &format!(": all of rack {}", printable(rack));
        }
        let mut text = closing(&title, Style::Bad, look);

        let repeated = format!("{title}: ");
        for detail in self.details.iter().take(MAX_DETAILS) {
            text += &prose(detail.strip_prefix(&repeated).unwrap_or(detail));
        }
        if let omitted @ 1.. = self.details.len().saturating_sub(MAX_DETAILS) {
            text += &prose(&format!("and {omitted} more; --output plain lists all"));
        }

        if self.causes.len() > 1 && self.causes[0].heading == Heading::Links {
            text += &self.link_table(look);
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
}

fn detail(row: &ProblemRow, cause: &Diagnosis) -> Option<String> {
    if row.topic.is_none() {
        return (row.detail != cause.summary).then(|| row.detail.clone());
    }

    let (topic, index) = row.columns();
    cause
        .names_partitions
        .then(|| format!("{topic}-{index} is {}", row.detail))
}

pub(super) fn indented(table: &Table, look: Look) -> String {
    let width = look.width.map(|width| width.saturating_sub(2));
    let text = table.render(Look { width, ..look });
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}
