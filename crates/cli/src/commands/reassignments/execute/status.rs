//! Shows the progress of the copy on standard error.

use std::time::{Duration, Instant};

use klamm_client::leadership::{ReassignError, ReassignReport};
use klamm_plan::ReassignmentState;

use crate::commands::reassignments::by_cause;
use crate::commands::reassignments::report::size;
use crate::ui::output::Output;
use crate::ui::table::plural;

/// A copy can take hours, so the time between two lines grows to this.
const MAX_INTERVAL: Duration = Duration::from_secs(300);
/// A throttled copy advances in bursts, so a shorter pause means nothing.
const STALL: Duration = Duration::from_secs(60);
const STALLED: &str = "the copy has not gained on the writes for a minute; unless it is stuck, \
                       interrupt this command, and repeat it with a higher --throttle";

/// Prints one line at a time, because the earlier lines show whether the copy gains on the writes.
pub(super) struct Status<'a> {
    out: &'a Output,
    started: Instant,
    next_line: Duration,
    least_remaining_bytes: u64,
    last_gain: Instant,
    /// The warnings of the last update, which are not repeated.
    warnings: Vec<String>,
}

impl<'a> Status<'a> {
    pub(super) fn new(out: &'a Output) -> Self {
        Self {
            out,
            started: Instant::now(),
            next_line: Duration::ZERO,
            least_remaining_bytes: u64::MAX,
            last_gain: Instant::now(),
            warnings: Vec::new(),
        }
    }

    pub(super) fn update(&mut self, progress: Result<ReassignReport, ReassignError>) {
        let warnings = match progress {
            Ok(report) => {
                self.show(&report);
                let mut warnings = stuck(&report);
                warnings.extend(hazards(&report));
                warnings.extend(self.is_stalled(&report).then(|| STALLED.to_owned()));
                warnings
            }
            Err(error) => vec![format!("{error}; retrying")],
        };
        for warning in warnings.iter().filter(|it| !self.warnings.contains(it)) {
            self.out.warn(warning);
        }
        self.warnings = warnings;
    }

    fn is_stalled(&mut self, report: &ReassignReport) -> bool {
        if report.remaining_bytes < self.least_remaining_bytes {
            self.least_remaining_bytes = report.remaining_bytes;
            self.last_gain = Instant::now();
        }
        self.last_gain.elapsed() >= STALL
    }

    fn show(&mut self, report: &ReassignReport) {
        let elapsed = self.started.elapsed();
        if elapsed < self.next_line {
            return;
        }
        self.next_line = elapsed + (elapsed / 4).min(MAX_INTERVAL);
        let seconds = elapsed.as_secs();
        self.out.talk(&format!(
            "{}:{:02}:{:02}  {} of {} reassigned, {} left to copy",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60,
            report.completed(),
            plural(report.partitions.len(), "partition"),
            size(report.remaining_bytes)
        ));
    }
}

fn stuck(report: &ReassignReport) -> Vec<String> {
    let partitions = report.partitions.iter();
    let stuck = partitions.filter_map(|((name, index), state)| match state {
        ReassignmentState::Stuck(cause) => Some((format!("{name}-{index}"), cause)),
        _ => None,
    });
    let lines = by_cause(stuck).into_iter();
    lines.map(|line| format!("stuck, because {line}")).collect()
}

fn hazards(report: &ReassignReport) -> Vec<String> {
    let hazards = report.hazards.iter();
    by_cause(hazards.map(|((name, index), cause)| (format!("{name}-{index}"), cause)))
}
