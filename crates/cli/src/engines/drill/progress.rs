//! Progress output on standard error.

use std::cell::RefCell;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::live::Live;
use super::load::Load;
use super::watch::Watch;
use crate::ui::area::Area;
use crate::ui::output::Output;
use crate::ui::table::printable;

/// Redraw interval of the status display.
const DRAW: Duration = Duration::from_millis(100);
/// Maximum number of events in the report.
const MAX_EVENTS: usize = 1_000;

/// Prints a timestamped line per event and, on a terminal, a live status display below.
#[derive(Debug)]
pub(crate) struct Progress<'a> {
    out: &'a Output,
    began: Instant,
    area: Option<Area>,
    step: RefCell<String>,
    live: RefCell<Live>,
    events: RefCell<Vec<Event>>,
}

/// A printed progress message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    /// Time since the start of the drill.
    pub(crate) at: Duration,
    pub(crate) what: String,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(out: &'a Output, began: Instant) -> Self {
        Self {
            out,
            began,
            area: out.can_redraw().then(Area::default),
            step: RefCell::default(),
            live: RefCell::default(),
            events: RefCell::default(),
        }
    }

    /// Prints and records an event at the current time.
    pub(crate) fn event(&self, what: &str) {
        self.event_at(self.began.elapsed(), what);
    }

    /// Prints and records an event that occurred at `at`.
    pub(crate) fn event_at(&self, at: Duration, what: &str) {
        let what = printable(what);
        let line = format!("{:6.2} s  {what}", at.as_secs_f64());
        match &self.area {
            Some(area) => self.out.draw(&area.above(&line, &self.lines())),
            None => self.out.talk(&line),
        }
        let mut events = self.events.borrow_mut();
        if events.len() < MAX_EVENTS {
            let what = what.into_owned();
            events.push(Event { at, what });
        }
    }

    /// Sets the current step in the status display.
    pub(crate) fn step(&self, step: impl Into<String>) {
        self.step.replace(step.into());
        self.draw();
    }

    /// Adds throughput and latency to the status display.
    pub(crate) fn follow_load(&self, load: &Load) {
        self.live.borrow_mut().follow_load(load.counts());
    }

    /// Adds partition leadership to the status display.
    pub(crate) fn follow_cluster(&self, watch: &Watch) {
        let state = Arc::clone(watch.state());
        self.live.borrow_mut().follow_cluster(state);
    }

    fn draw(&self) {
        if let Some(area) = &self.area {
            self.out.draw(&area.anew(&self.lines()));
        }
    }

    fn lines(&self) -> Vec<String> {
        let look = self.out.talk_look();
        let step = self.step.borrow();
        let mut live = self.live.borrow_mut();
        live.lines(self.began.elapsed(), &step, look)
    }

    /// Redraws the status display until `work` completes.
    pub(crate) async fn draw_during<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.keep_drawing() => never,
        }
    }

    async fn keep_drawing(&self) -> ! {
        if self.area.is_none() {
            pending::<!>().await;
        }
        loop {
            self.draw();
            sleep(DRAW).await;
        }
    }

    /// Returns the recorded events.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.borrow().clone()
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        if let Some(area) = &self.area {
            self.out.draw(&area.anew(&[]));
        }
    }
}
