//! Prints the progress of leadership changes to standard error. The changes run in batches, called
//! waves, or are paced.

use std::mem::{Discriminant, discriminant};
use std::pin::pin;
use std::time::{Duration, Instant};

use klamm_client::Admin;
use klamm_client::leadership::{Event, report_download};
use tokio::time::timeout;

use crate::ui::area::Area;
use crate::ui::duration::Shown;
use crate::ui::output::Output;
use crate::ui::table::plural;

/// The narrowest terminal that fits both the bar and its message.
const WIDTH_WITH_BAR: usize = 70;
const BAR_WIDTH: usize = 20;
/// The time between two updates of a paced run, on a terminal and in a log.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest remaining time that the progress of a paced run shows.
const SHORTEST_SHOWN: Duration = Duration::from_secs(2);

/// Runs `read`, and shows its progress if the cluster is large, or its logs are slow to compare.
pub(crate) async fn reading<T>(admin: &Admin, out: &Output, read: impl Future<Output = T>) -> T {
    let mut progress = Progress::new(out);
    report_download(admin, read, |event| progress.update(event)).await
}

/// Runs `work`, which takes about `duration`. A terminal shows the elapsed time as a bar after
/// `label`, and a log gets one line.
pub(crate) async fn timed<T>(
    label: &str,
    duration: Duration,
    out: &Output,
    work: impl Future<Output = T>,
) -> T {
    let line = format!("{label} for {}", Shown(duration));
    if !out.can_redraw() {
        out.talk(&line);
        return work.await;
    }

    let mut progress = Progress::new(out);
    let mut work = pin!(work);
    let started = Instant::now();
    loop {
        let done = started.elapsed().div_duration_f64(duration).min(1.0);
        let full = (done * BAR_WIDTH as f64) as usize;
        progress.draw(&format!("{line} {}", blocks(full)));

        if let Ok(result) = timeout(REDRAW_INTERVAL, &mut work).await {
            return result;
        }
    }
}

/// Shows a progress bar on a terminal, and otherwise prints one line per wave (batch of leadership
/// changes). Neither appears if there is only one wave. The bar is erased on drop.
pub(crate) struct Progress<'a> {
    out: &'a Output,
    /// The terminal region that holds the progress line, or `None` until the first draw.
    area: Option<Area>,
    /// The kind of wait that was last printed as a line.
    logged_wait: Option<Discriminant<Event>>,
    /// What the replicas must do to end a wait.
    goal: &'static str,
    wave: usize,
    waves: usize,
    done: usize,
    total: usize,
    /// When the progress of paced elections was last shown.
    paced: Option<Instant>,
    /// When the progress of a read or a request was last printed as a line.
    logged_counter: Instant,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(out: &'a Output) -> Self {
        Self {
            out,
            area: None,
            logged_wait: None,
            goal: "catch up",
            wave: 0,
            waves: 0,
            done: 0,
            total: 0,
            paced: None,
            logged_counter: Instant::now(),
        }
    }

    pub(crate) fn with_goal(mut self, goal: &'static str) -> Self {
        self.goal = goal;
        self
    }

    pub(crate) fn update(&mut self, event: Event) {
        match event {
            Event::Waiting(count) => {
                let partitions = plural(count, "partition");
                self.show_wait(
                    &format!("waiting for replicas of {partitions} to {}", self.goal),
                    event,
                );
            }
            Event::Held {
                partitions,
                obstacle,
                ..
            } => {
                let leaders = plural(partitions, "leader");
                self.show_wait(&format!("waiting to elect {leaders}: {obstacle}"), event);
            }
            Event::Degraded { kind, .. } => {
                let line = format!("waiting for the cluster to recover: {}", kind.name());
                self.show_wait(&line, event);
            }
            Event::AwaitingLogs { broker, .. } => {
                let line = format!("waiting for the logs of broker {broker} to match the leaders'");
                self.show_wait(&line, event);
            }
            Event::Admitting { broker, .. } => {
                self.logged_wait = None;
                let line = format!("checking broker {broker} before it receives leadership");
                self.show_wait(&line, event);
            }
            Event::Trial { broker, .. } => {
                // Each broker gets a line.
                self.logged_wait = None;
                let line = format!("testing broker {broker} as the leader of one partition");
                self.show_wait(&line, event);
            }
            Event::Reading { bytes, .. } => self.show_read(bytes),
            Event::Comparing { replicas, .. } => {
                let replicas = plural(replicas, "replica");
                self.show_counter(&format!("comparing logs: {replicas} left"));
            }
            Event::Scheduled { waves, partitions } => {
                (self.waves, self.total) = (waves, partitions)
            }
            Event::Paced {
                done,
                total,
                time_left,
                ..
            } => self.show_paced(done, total, time_left),
            _ if self.waves <= 1 => {}
            Event::Pausing(pause) => self.draw_bar(&format!(", pausing {}", Shown(pause))),
            Event::WaveStarted => {
                self.wave += 1;
                self.draw_bar("");
            }
            Event::WaveFinished { partitions, failed } => {
                self.done += partitions;
                self.draw_bar("");
                if !self.out.can_redraw() {
                    let partitions = plural(partitions, "partition");
                    self.out.talk(&format!(
                        "wave {} of {}: {partitions}, {failed} failed",
                        self.wave, self.waves
                    ));
                }
            }
            _ => {}
        }
    }

    /// Shows that a change has had no response for `waited`.
    pub(super) fn show_late_response(&mut self, waited: Duration) {
        let line = format!(
            "waiting for the controller's response: {} s",
            waited.as_secs()
        );
        self.show_counter(&line);
    }

    fn show_wait(&mut self, line: &str, event: Event) {
        let kind = discriminant(&event);
        if self.out.can_redraw() {
            self.draw(line);
        } else if self.logged_wait.replace(kind) != Some(kind) {
            self.out.talk(line);
        }
    }

    fn show_read(&mut self, bytes: u64) {
        let line = format!("reading the cluster: {} MB", bytes / 1_000_000);
        self.show_counter(&line);
    }

    fn show_counter(&mut self, line: &str) {
        if self.out.can_redraw() {
            self.draw(line);
        } else if self.logged_counter.elapsed() >= LOG_INTERVAL {
            self.logged_counter = Instant::now();
            self.out.talk(line);
        }
    }

    fn show_paced(&mut self, done: usize, total: usize, time_left: Duration) {
        let (now, can_redraw) = (Instant::now(), self.out.can_redraw());
        let interval = if can_redraw {
            REDRAW_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if done > 0 && self.paced.is_some_and(|shown| now < shown + interval) {
            return;
        }
        self.paced = Some(now);
        let left = left_suffix(time_left);
        if can_redraw {
            self.draw(&(bar(done, total, self.width()) + &left));
        } else {
            self.out
                .talk(&format!("paced elections: {done} of {total}{left}"));
        }
    }

    fn draw_bar(&mut self, suffix: &str) {
        if self.out.can_redraw() {
            let bar = bar(self.done, self.total, self.width());
            self.draw(&format!(
                "{bar}, wave {} of {}{suffix}",
                self.wave, self.waves
            ));
        }
    }

    fn draw(&mut self, line: &str) {
        // Some terminals wrap as soon as the last column is filled.
        let line = console::truncate_str(line, self.width().saturating_sub(1), "…").into_owned();
        self.out
            .draw(&self.area.get_or_insert_default().anew(&[line]));
    }

    fn width(&self) -> usize {
        self.out.talk_look().width.unwrap_or(usize::MAX)
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        if let Some(area) = &self.area {
            self.out.draw(&area.anew(&[]));
        }
    }
}

fn bar(done: usize, total: usize, terminal_width: usize) -> String {
    if terminal_width < WIDTH_WITH_BAR {
        return format!("{done}/{total}");
    }
    let bar = blocks(done * BAR_WIDTH / total);
    format!("{bar} {done}/{total} partitions")
}

fn blocks(full: usize) -> String {
    "█".repeat(full) + &"░".repeat(BAR_WIDTH - full)
}

/// Formats the remaining time as a suffix of the progress line, unless it is too short to matter.
pub(crate) fn left_suffix(time: Duration) -> String {
    if time < SHORTEST_SHOWN {
        return String::new();
    }
    format!(", {} left", approximate(time))
}

/// Formats an estimate, such as `about 20 s`.
pub(crate) fn approximate(time: Duration) -> String {
    match time.as_secs_f64().round().max(1.0) as u64 {
        seconds @ ..120 => format!("about {seconds} s"),
        seconds => format!("about {} min", seconds.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_is_omitted_on_a_narrow_terminal() {
        assert_eq!(bar(1, 3, 70), "██████░░░░░░░░░░░░░░ 1/3 partitions");
        assert_eq!(bar(3, 3, 70), "████████████████████ 3/3 partitions");
        assert_eq!(bar(1, 3, 69), "1/3");
    }

    #[test]
    fn time_left_is_rounded() {
        let left = |millis| left_suffix(Duration::from_millis(millis));
        assert_eq!(left(19_600), ", about 20 s left");
        assert_eq!(left(490_000), ", about 9 min left");
        assert_eq!([left(0), left(1_700)], ["", ""]);
    }
}
