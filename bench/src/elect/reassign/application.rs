//! A Java producer with default settings, whose arguments are `BOOTSTRAP TOPIC PARTITIONS`.
//!
//! It writes records of 10 kB to the partitions in turn, and reports them as [`events`]. Each input
//! line `START BYTES_PER_SECOND HAS_WRONG_CLOCK` replaces its load from that time on. A send counts
//! from its scheduled time, so the wait of a blocked producer is included.

use std::io::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_harness::java::Java;
use klamm_harness::{Nodes, Process, poll};

use crate::Result;
use crate::elect::ledger::{JAVA, Ledger};
use crate::events::{self, Kind, now_ms};

/// A backlog of a minute must have time to drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
const NOT_POISONED: &str = "recording an event does not panic";

pub(super) struct Application {
    process: Process,
    ledger: Arc<Mutex<Ledger>>,
}

/// The result of the sends in some period.
pub(super) struct Sends {
    pub(super) p99_ms: i64,
    pub(super) failed: usize,
}

impl Application {
    /// Starts a producer that writes nothing yet.
    pub(super) fn start(nodes: &Nodes, topic: &str, partitions: usize) -> Result<Self> {
        let mut command = Java::prepared().command("klamm.interop.ScheduledProducer", 256, &[]);
        command.args([&nodes.bootstrap(), topic, &partitions.to_string()]);

        let ledger = Arc::new(Mutex::new(Ledger::new(partitions)));
        let shared = Arc::clone(&ledger);
        let record = move |event| shared.lock().expect(NOT_POISONED).record(event);
        let log = nodes.dir().join(format!("producer-{topic}.log"));
        let process = events::spawn(&mut command, &log, record)?;
        Ok(Self { process, ledger })
    }

    /// Writes `rate` bytes per second from `start` on. A wrong clock is ten minutes ahead, and runs
    /// at half the speed.
    pub(super) fn schedule(
        &mut self,
        start: i64,
        rate: usize,
        has_wrong_clock: bool,
    ) -> Result<()> {
        let input = self.process.0.stdin.as_mut().ok_or("stdin is not piped")?;
        Ok(writeln!(input, "{start} {rate} {has_wrong_clock}")?)
    }

    /// Waits for the sends of `period`, and then stops writing.
    pub(super) fn finish(&mut self, period: Range<i64>) -> Result<Sends> {
        let is_complete = || {
            self.ledger
                .lock()
                .expect(NOT_POISONED)
                .is_complete(period.end)
        };
        poll(DRAIN_TIMEOUT).until_blocking("the pending sends", is_complete)?;
        self.schedule(now_ms(), 0, false)?;

        let ledger = self.ledger.lock().expect(NOT_POISONED);
        let mut sends: Vec<_> = ledger.sends(JAVA, period).collect();
        sends.sort_by_key(|send| send.latency());
        let slow = sends.get(sends.len() * 99 / 100);
        Ok(Sends {
            p99_ms: slow.ok_or("no record was sent")?.latency(),
            failed: sends
                .iter()
                .filter(|send| send.kind == Kind::Failed)
                .count(),
        })
    }
}
