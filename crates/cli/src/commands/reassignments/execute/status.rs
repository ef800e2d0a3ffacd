//! Shows the progress of a run on standard error.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use klamm_client::leadership::{ReassignEvent, ReassignReport};
use klamm_plan::Slowdown;

use crate::commands::reassignments::{by_cause, explain_stuck};
use crate::engines::leadership::Trials;
use crate::ui::area::Area;
use crate::ui::number::size;
use crate::ui::output::Output;
use crate::ui::progress::Progress;
use crate::ui::table::plural;

/// A copy can take hours, so the time between two lines of a log grows to this.
const MAX_INTERVAL: Duration = Duration::from_secs(300);
/// A throttled copy advances in bursts, so its rate is an average over this time.
const RATE_INTERVAL: Duration = Duration::from_secs(60);
const BAR_WIDTH: u128 = 20;
const STALLED: &str = "the copy has not gained on the writes for a minute; unless it is stuck, \
                       interrupt this command, and repeat it with a higher --throttle";

/// Draws a progress bar on a terminal, and otherwise prints lines. The bar is erased on drop.
pub(super) struct Status<'a> {
    out: &'a Output,
    trials: &'a Trials<'a>,
    /// The lines about stuck partitions from the previous report.
    stuck: Vec<String>,
    /// The terminal region of the bar, while it is shown.
    area: Option<Area>,
    /// The progress of a hand-over, which replaces the bar while it lasts.
    hand_over: Option<Progress<'a>>,
    started: Instant,
    next_line: Duration,
    samples: VecDeque<Sample>,
    /// Whether the last line of a log had a lowered rate.
    was_slowed: bool,
    /// The warnings of the last update, which are not repeated.
    warnings: Vec<String>,
}

#[derive(Clone, Copy)]
struct Sample {
    elapsed: Duration,
    copied: u64,
    remaining: u64,
}

impl<'a> Status<'a> {
    pub(super) fn new(out: &'a Output, trials: &'a Trials<'a>) -> Self {
        Self {
            out,
            trials,
            stuck: Vec::new(),
            area: None,
            hand_over: None,
            started: Instant::now(),
            next_line: Duration::ZERO,
            samples: VecDeque::new(),
            was_slowed: false,
            warnings: Vec::new(),
        }
    }

    /// Prints `warnings` above the bar.
    pub(super) fn warn_once(&mut self, warnings: &[String]) {
        for warning in warnings {
            self.erase_bar();
            self.out.warn(warning);
        }
    }

    fn erase_bar(&mut self) {
        if let Some(area) = self.area.take() {
            self.out.draw(&area.anew(&[]));
        }
    }

    pub(super) fn update(&mut self, event: ReassignEvent) {
        self.erase_bar();
        if let ReassignEvent::HandOver(event) = event {
            let progress = self
                .hand_over
                .get_or_insert_with(|| Progress::new(self.out));
            return self.trials.show(event, progress);
        }
        self.hand_over = None;
        match event {
            ReassignEvent::Progress(report) => {
                // One view can have an ISR from before a copy's end, and no reassignment.
                let mut warnings = std::mem::replace(&mut self.stuck, stuck(&report));
                warnings.retain(|it| self.stuck.contains(it));
                warnings.extend(hazards(&report));
                warnings.extend(report.is_stalled.then(|| STALLED.to_owned()));
                self.warn(warnings);
                self.show(&report);
            }
            ReassignEvent::Retrying(error) => self.warn(vec![format!("{error}; retrying")]),
            ReassignEvent::ConfigReset(config) => self.out.warn(&format!(
                "another tool has reset {config}; klamm sets it again, but stops the next time"
            )),
            ReassignEvent::BackingOut => {
                self.out
                    .talk("returning the unfinished partitions to their original replicas");
            }
            _ => {}
        }
    }

    fn warn(&mut self, warnings: Vec<String>) {
        for warning in warnings.iter().filter(|it| !self.warnings.contains(it)) {
            self.out.warn(warning);
        }
        self.warnings = warnings;
    }

    fn show(&mut self, report: &ReassignReport) {
        let now = Sample {
            elapsed: self.started.elapsed(),
            copied: report.copied_bytes,
            remaining: report.remaining_bytes,
        };
        while (self.samples.get(1)).is_some_and(|it| it.elapsed + RATE_INTERVAL < now.elapsed) {
            self.samples.pop_front();
        }
        self.samples.push_back(now);
        let total = plural(
            report.partitions.len() - report.deleted().count(),
            "partition",
        );
        let partitions = format!("{} of {total} reassigned", report.completed());
        let slowdown = describe_slowest(&report.slowdowns);
        let bytes = if report.awaits_deletion {
            "waiting until the brokers have deleted the old logs".to_owned()
        } else if slowdown.is_some() {
            // The slowdown has its own estimate, and the past minute no longer predicts anything.
            describe(self.samples[0], now)
        } else {
            describe(self.samples[0], now) + &estimate(self.samples[0], now)
        };
        if self.out.can_redraw() {
            // Some terminals wrap as soon as the last column is filled.
            let width = self
                .out
                .talk_look()
                .width
                .unwrap_or(usize::MAX)
                .saturating_sub(1);
            let lines = [format!("{} {partitions}", bar(now)), bytes];
            let lines: Vec<_> = lines
                .iter()
                .chain(&slowdown)
                .map(|line| console::truncate_str(line, width, "…").into_owned())
                .collect();
            self.out
                .draw(&self.area.insert(Area::default()).anew(&lines));
        } else if now.elapsed >= self.next_line || slowdown.is_some() != self.was_slowed {
            self.was_slowed = slowdown.is_some();
            let slowdown = slowdown.map(|text| format!("; {text}")).unwrap_or_default();
            self.next_line = now.elapsed + (now.elapsed / 4).min(MAX_INTERVAL);
            self.out.talk(&format!(
                "{}  {partitions}; {bytes}{slowdown}",
                clock(now.elapsed.as_secs())
            ));
        }
    }
}

impl Drop for Status<'_> {
    fn drop(&mut self) {
        if let Some(area) = &self.area {
            self.out.draw(&area.anew(&[]));
        }
    }
}

/// Describes the bytes, with the rate since `before`.
fn describe(before: Sample, now: Sample) -> String {
    let seconds = (now.elapsed - before.elapsed).as_secs_f64();
    let mut text = format!("{} copied", size(now.copied));
    if seconds > 0.0 {
        let rate = now.copied.saturating_sub(before.copied) as f64 / seconds;
        text += &format!(" at {}/s", size(rate as u64));
    }
    text + &format!(", {} left to copy", size(now.remaining))
}

/// Describes the time left that the change since `before` shows, if any.
fn estimate(before: Sample, now: Sample) -> String {
    // The producers add to what is left, so only the net gain counts.
    let gain = before.remaining.saturating_sub(now.remaining);
    if gain == 0 || now.remaining == 0 {
        return String::new();
    }

    let seconds = (now.elapsed - before.elapsed).as_secs_f64();
    let left = seconds * now.remaining as f64 / gain as f64;
    format!(" in about {}", clock(left.ceil() as u64))
}

/// Describes the lowered rate that leaves the longest time, and counts the others.
fn describe_slowest(slowdowns: &[Slowdown]) -> Option<String> {
    let slowest = slowdowns
        .iter()
        .max_by_key(|slowdown| slowdown.time_left.unwrap_or(Duration::MAX))?;

    let (topic, index) = &slowest.delayed;
    let mut text = format!(
        "broker {} slowed to {}/s for the producers of {topic}-{index}",
        slowest.broker,
        size(slowest.rate)
    );
    if let Some(left) = slowest.time_left {
        text += &format!(", {} left at that rate", clock(left.as_secs()));
    }
    if slowdowns.len() > 1 {
        text += &format!("; {} slowed", plural(slowdowns.len() - 1, "other broker"));
    }
    Some(text)
}

fn bar(
    Sample {
        copied, remaining, ..
    }: Sample,
) -> String {
    let (copied, remaining) = (u128::from(copied), u128::from(remaining));
    let full = (copied * BAR_WIDTH)
        .checked_div(copied + remaining)
        .unwrap_or(BAR_WIDTH);
    (0..BAR_WIDTH)
        .map(|it| if it < full { '█' } else { '░' })
        .collect()
}

fn clock(seconds: u64) -> String {
    format!(
        "{}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

fn stuck(report: &ReassignReport) -> Vec<String> {
    let partitions = report.partitions.iter();
    let stuck = partitions.filter_map(|((name, index), state)| {
        Some((format!("{name}-{index}"), explain_stuck(state)?))
    });
    let lines = by_cause(stuck).into_iter();
    lines.map(|line| format!("stuck, because {line}")).collect()
}

fn hazards(report: &ReassignReport) -> Vec<String> {
    let hazards = report.hazards.iter();
    by_cause(hazards.map(|((name, index), cause)| (format!("{name}-{index}"), cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_the_gain_on_the_writes() {
        let sample = |seconds, copied, remaining| Sample {
            elapsed: Duration::from_secs(seconds),
            copied,
            remaining,
        };
        let first = sample(0, 0, 1000);
        let line = |now| describe(first, now) + &estimate(first, now);
        assert_eq!(line(first), "0 B copied, 1000 B left to copy");
        assert_eq!(
            line(sample(10, 300, 900)),
            "300 B copied at 30 B/s, 900 B left to copy in about 0:01:30"
        );
        assert_eq!(bar(sample(10, 300, 900)), "█████░░░░░░░░░░░░░░░");
    }
}
