//! Prints the progress of leadership changes to standard error. The changes run in batches, called
//! waves.

use klamm_client::leadership::Event;

use crate::ui::area::Area;
use crate::ui::duration::Shown;
use crate::ui::output::Output;
use crate::ui::table::plural;

/// The narrowest terminal that fits both the bar and its message.
const WIDTH_WITH_BAR: usize = 70;
const BAR_WIDTH: usize = 20;

/// Shows a progress bar on a terminal, and otherwise prints one line per wave (batch of leadership
/// changes). Neither appears if there is only one wave. The bar is erased on drop.
pub(crate) struct Progress<'a> {
    out: &'a Output,
    /// The terminal region that holds the progress line, or `None` until the first draw.
    area: Option<Area>,
    is_waiting: bool,
    /// What the replicas must do to end a wait.
    goal: &'static str,
    wave: usize,
    waves: usize,
    done: usize,
    total: usize,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(out: &'a Output) -> Self {
        Self {
            out,
            area: None,
            is_waiting: false,
            goal: "catch up",
            wave: 0,
            waves: 0,
            done: 0,
            total: 0,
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
                let line = format!("waiting for replicas of {partitions} to {}", self.goal);
                if self.out.can_redraw() {
                    self.draw(&line);
                } else if !std::mem::replace(&mut self.is_waiting, true) {
                    self.out.talk(&line);
                }
            }
            Event::Scheduled { waves, partitions } => {
                (self.waves, self.total) = (waves, partitions)
            }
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
    let full = done * BAR_WIDTH / total;
    format!(
        "{}{} {done}/{total} partitions",
        "█".repeat(full),
        "░".repeat(BAR_WIDTH - full)
    )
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
}
