use std::cell::{Cell, RefCell};
use std::time::Duration;

use crate::area::Area;
use crate::duration::Shown;
use crate::output::Output;
use crate::table::plural;

/// Minimum terminal width for the bar and its message.
const WIDTH_WITH_BAR: usize = 70;
/// How wide the bar is.
const BAR: usize = 20;

/// Wave progress: a bar on a terminal, otherwise one line per wave. Silent for a single wave.
pub(crate) struct Progress<'a> {
    out: &'a Output,
    waves: usize,
    bar: Option<Bar>,
}

struct Bar {
    area: Area,
    done: Cell<usize>,
    all: usize,
    message: RefCell<String>,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(out: &'a Output, waves: usize, partitions: usize) -> Self {
        let bar = (waves > 1 && out.can_redraw()).then(|| Bar {
            area: Area::default(),
            done: Cell::new(0),
            all: partitions,
            message: RefCell::default(),
        });
        Self { out, waves, bar }
    }

    /// Reports the start of a wave, numbered from 1.
    pub(crate) fn start_wave(&self, wave: usize) {
        self.set_message(format!("wave {wave} of {}", self.waves));
    }

    /// Reports a completed wave.
    pub(crate) fn finish_wave(&self, wave: usize, partitions: usize, failed: usize) {
        if let Some(bar) = &self.bar {
            bar.done.set(bar.done.get() + partitions);
            self.draw();
        } else if self.waves > 1 {
            let partitions = plural(partitions, "partition");
            self.out.talk(&format!(
                "wave {wave} of {}: {partitions}, {failed} failed",
                self.waves
            ));
        }
    }

    /// Reports the pause after a wave.
    pub(crate) fn pause(&self, wave: usize, pause: Duration) {
        if !pause.is_zero() {
            let pause = Shown(pause);
            self.set_message(format!("wave {wave} of {}, pausing {pause}", self.waves));
        }
    }

    /// Erases the bar.
    pub(crate) fn clear(&self) {
        if let Some(bar) = &self.bar {
            self.out.draw(&bar.area.anew(&[]));
        }
    }

    fn set_message(&self, message: String) {
        if let Some(bar) = &self.bar {
            bar.message.replace(message);
            self.draw();
        }
    }

    fn draw(&self) {
        if let Some(bar) = &self.bar {
            let line = bar.line(self.out.talk_look().width);
            self.out.draw(&bar.area.anew(&[line]));
        }
    }
}

impl Bar {
    /// Renders the bar. The last column stays empty, because some terminals wrap when it is filled.
    fn line(&self, width: Option<usize>) -> String {
        let Self { done, all, .. } = self;
        let (done, message) = (done.get(), self.message.borrow());
        let line = match width {
            Some(width) if width < WIDTH_WITH_BAR => format!("{done}/{all}, {message}"),
            _ => {
                let full = (done * BAR).checked_div(*all).unwrap_or(BAR).min(BAR);
                let bar = "█".repeat(full) + &"░".repeat(BAR - full);
                format!("{bar} {done}/{all} partitions, {message}")
            }
        };
        match width {
            Some(width) => console::truncate_str(&line, width.saturating_sub(1), "…").into_owned(),
            None => line,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_fits_the_terminal() {
        let bar = Bar {
            area: Area::default(),
            done: Cell::new(1),
            all: 3,
            message: RefCell::new("wave 1 of 3, pausing 200ms".into()),
        };
        let wide = "██████░░░░░░░░░░░░░░ 1/3 partitions, wave 1 of 3, pausing 200ms";
        assert_eq!(bar.line(None), wide);
        assert_eq!(bar.line(Some(70)), wide);
        assert_eq!(bar.line(Some(69)), "1/3, wave 1 of 3, pausing 200ms");
        assert_eq!(bar.line(Some(12)), "1/3, wave …");
        bar.done.set(3);
        assert!(bar.line(None).starts_with(&"█".repeat(20)));
    }
}
