//! The result of one seed, and the totals of a campaign.

use std::fmt::{self, Display};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::Duration;

use klamm_harness::Nodes;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    /// Named counts that show what the run exercised.
    pub(crate) counts: Vec<(&'static str, usize)>,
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

/// Describes the sum of each count, and the longest send.
pub(crate) fn totals(reports: &[Report]) -> String {
    let mut sums: Vec<(&str, usize)> = Vec::new();
    for &(name, count) in reports.iter().flat_map(|report| &report.counts) {
        match sums.iter_mut().find(|(other, _)| *other == name) {
            Some((_, sum)) => *sum += count,
            None => sums.push((name, count)),
        }
    }
    let longest = reports.iter().map(|report| report.longest_send).max();
    let mut parts = Vec::from_iter(sums.iter().map(|(name, sum)| format!("{sum} {name}")));
    parts.push(format!("longest send {:.1?}", longest.unwrap_or_default()));
    parts.join(", ")
}

/// Runs `run`, and turns a panic into a violation, so that the nodes' files can be kept.
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run))
        .map_err(|_| "the run panicked; see the message above".to_owned())
}
