//! The applications: one process for the Java clients, and one for librdkafka.
//!
//! The arguments of both are `BOOTSTRAP TOPIC PARTITIONS PERIOD_MS BURST`. In each period, the
//! default producer sends the value `ID SENT` to the next `BURST` partitions; a continuous stream
//! would saturate a small machine with replica fetches. `SENT` is the scheduled time, so the wait
//! of a blocked producer counts. A consumer reports each record as read, with its producer's id.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use klamm_harness::java::Java;
use klamm_harness::{Nodes, Process, poll};
use klamm_testkit::TIMEOUT;

use super::cluster::BROKERS;
use super::ledger::Ledger;
use crate::Result;
use crate::events::{self, CLIENTS_DIR, Event};

pub(super) const TOPIC: &str = "load";
pub(super) const PERIOD_MS: usize = 500;

/// The running clients, which are killed on drop.
pub(super) struct Clients {
    pub(super) ledger: Ledger,
    events: Receiver<Event>,
    /// Each process with its log file.
    processes: Vec<(Process, PathBuf)>,
}

impl Clients {
    /// The Java producer writes to each partition once in `interval_seconds`.
    pub(super) fn start(nodes: &Nodes, partitions: usize, interval_seconds: usize) -> Result<Self> {
        let options = ["-Xms256m", "-Xmn32m", "-XX:MetaspaceSize=128m"];
        let java = Java::prepared().command("klamm.interop.ElectionClients", 512, &options);
        let mut librdkafka = Command::new(klamm_harness::python());
        librdkafka.args([
            "-B",
            &format!("{CLIENTS_DIR}/python/librdkafka_election.py"),
        ]);
        let burst = (partitions * PERIOD_MS).div_ceil(interval_seconds * 1_000);
        // librdkafka sends a request for each partition, so its bursts are small.
        let commands = [
            ("java.log", java, burst),
            ("librdkafka.log", librdkafka, BROKERS.len()),
        ];
        let (sender, events) = channel();
        let mut processes = Vec::new();
        for (log, mut command, burst) in commands {
            command.args([&nodes.bootstrap(), TOPIC]);
            command.args([partitions, PERIOD_MS, burst].map(|it| it.to_string()));
            let (log, sender) = (nodes.dir().join(log), sender.clone());
            let process = events::spawn(&mut command, &log, move |it| _ = sender.send(it))?;
            processes.push((process, log));
        }
        Ok(Self {
            ledger: Ledger::new(partitions),
            events,
            processes,
        })
    }

    /// Updates the ledger until it satisfies a condition. Fails if a process exits.
    pub(super) fn wait_for(&mut self, what: &str, holds: impl Fn(&Ledger) -> bool) -> Result<()> {
        let result = poll(TIMEOUT).until_blocking(what, || {
            self.events.try_iter().for_each(|it| self.ledger.record(it));
            let mut processes = self.processes.iter_mut();
            match processes.find_map(|(it, _)| it.0.try_wait().ok()?) {
                Some(status) => Some(Err(format!("a client process exited with {status}"))),
                None => holds(&self.ledger).then_some(Ok(())),
            }
        });
        let result = result.unwrap_or_else(|timeout| Err(timeout.to_string()));
        Ok(result.map_err(|error| self.with_logs(&error))?)
    }

    /// Appends the clients' logs to an error message.
    pub(super) fn with_logs(&self, error: &str) -> String {
        let logs = self
            .processes
            .iter()
            .flat_map(|it| fs::read_to_string(&it.1));
        format!("{error}\n{}", logs.collect::<String>())
    }
}
