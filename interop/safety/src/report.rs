//! The result of one seed, and the totals of a campaign.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::Duration;

use klamm_harness::Nodes;

type Count = (&'static str, usize);

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    /// Named counts that show what the run exercised.
    pub(crate) counts: Vec<Count>,
    /// The same counts by kind of case, if the scenario has several.
    pub(crate) rows: BTreeMap<String, Vec<Count>>,
    /// The longest time from sending a record to its acknowledgement.
    pub(crate) longest_send: Duration,
    pub(crate) took: Duration,
    pub(crate) violations: Vec<String>,
    /// The files of a failed run.
    pub(crate) dir: Option<PathBuf>,
}

impl Report {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Adds the counts of one case. All cases must have the same names in the same order.
    pub(crate) fn add_case(&mut self, kind: String, counts: &[Count]) {
        self.counts.extend(counts);
        self.rows.entry(kind).or_default().extend(counts);
    }

    /// Stops the nodes. A failed run keeps their files, with its plan and violations.
    pub(crate) fn conclude(&mut self, nodes: &mut Nodes, plan: &impl Display) {
        nodes.kill_all();
        if !self.violations.is_empty() {
            let text = format!("{plan}\n{self}\n{}\n", self.violations.join("\n"));
            // The files are worth keeping even if this fails.
            let _ = std::fs::write(nodes.dir().join("report.txt"), text);
            nodes.keep();
            self.dir = Some(nodes.dir().to_owned());
        }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_ok = self.violations.is_empty();
        let outcome = if is_ok { "ok" } else { "FAILED" };
        let totals = totals(std::slice::from_ref(self));
        write!(f, "seed {}: {outcome}, {totals}", self.seed)?;
        write!(f, ", took {:.1?}", self.took)
    }
}

/// Describes the sum of each count, and the longest send if sends were timed.
pub(crate) fn totals(reports: &[Report]) -> String {
    let sums = sums(reports.iter().flat_map(|report| &report.counts));
    let longest = reports.iter().map(|report| report.longest_send).max();
    let longest = longest.filter(|longest| !longest.is_zero());
    let mut parts = Vec::from_iter(sums.iter().map(|(name, sum)| format!("{sum} {name}")));
    parts.extend(longest.map(|longest| format!("longest send {longest:.1?}")));
    parts.join(", ")
}

/// Formats the sums by kind of case as a Markdown table, which is empty without cases.
pub(crate) fn table(reports: &[Report]) -> String {
    let mut rows: BTreeMap<&str, Vec<Count>> = BTreeMap::new();
    for (kind, counts) in reports.iter().flat_map(|report| &report.rows) {
        rows.entry(kind).or_default().extend(counts);
    }
    let total = sums(rows.values().flatten());
    if total.is_empty() {
        return String::new();
    }
    let line = |title: &str, counts: &[Count], cell: fn(&Count) -> String| {
        let cells = Vec::from_iter(counts.iter().map(cell));
        format!("| {title} | {} |\n", cells.join(" | "))
    };
    let mut text = line("kind", &total, |(name, _)| (*name).to_owned());
    text += &line("---", &total, |_| "---:".to_owned());
    for (kind, counts) in rows.iter().chain([(&"all", &total)]) {
        text += &line(kind, &sums(counts), |(_, sum)| sum.to_string());
    }
    text
}

/// Adds up the counts of each name, in order of first appearance.
fn sums<'a>(counts: impl IntoIterator<Item = &'a Count>) -> Vec<Count> {
    let mut sums: Vec<Count> = Vec::new();
    for &(name, count) in counts {
        match sums.iter_mut().find(|(other, _)| *other == name) {
            Some((_, sum)) => *sum += count,
            None => sums.push((name, count)),
        }
    }
    sums
}

/// Runs `run`, and turns a panic into a violation, so that the nodes' files can be kept.
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run))
        .map_err(|_| "the run panicked; see the message above".to_owned())
}
