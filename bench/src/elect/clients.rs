//! The applications, whose arguments are `BOOTSTRAP TOPIC PARTITIONS RATE ID...`.
//!
//! Every 100 ms, a measured producer sends the value `ID SENT`, padded to 100 bytes, to each of its
//! next partitions. `SENT` is the scheduled time, so the wait of a blocked producer counts. `RATE`
//! is the default producer's number of records per second. The other measured producers send
//! little, so that they leave the machine to it.
//!
//! The default producer also writes every 30 s to each of the further partitions whose number is in
//! the system property `klamm.rare.partitions`.
//!
//! Without an id, librdkafka is the background application: it reports nothing, and sends each
//! record in its own request. Followers then fetch continuously from that leader, as in production.
//!
//! After a byte on its standard input, the Java process also reads the topic from the beginning.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use klamm_harness::java::Java;
use klamm_harness::{Nodes, Process, poll};
use klamm_testkit::TIMEOUT;

use super::cluster::TOPIC;
use super::ledger::{ACKS_ONE, JAVA, LIBRDKAFKA, Ledger, TRANSACTIONS};
use super::setup::Size;
use crate::Result;
use crate::events::{self, CLIENTS_DIR, now_ms};

pub(super) const BACKGROUND_TOPIC: &str = "background";
const LIBRDKAFKA_RATE: u16 = 10;
/// The clients have recovered after this long without a slow send. It covers every partition twice.
const CALM_MS: i64 = 1_000;
/// The time for a prompt send to complete and be reported.
const REPORT_DELAY_MS: i64 = 300;
const MAX_RECOVERY_MS: i64 = 30_000;
const NOT_POISONED: &str = "recording an event does not panic";

/// The running clients, which are killed on drop.
pub(super) struct Clients {
    ledger: Arc<Mutex<Ledger>>,
    /// Each process with its log file. The first is the JVM.
    processes: Vec<(Process, PathBuf)>,
}

impl Clients {
    /// Returns when every measured producer has completed a send.
    pub(super) fn start(nodes: &Nodes, size: Size, java_only: bool) -> Result<Self> {
        let rare = format!("-Dklamm.rare.partitions={}", size.rarely_written());
        let options = ["-Xms256m", "-Xmn32m", "-XX:MetaspaceSize=128m", &rare];
        let java = Java::prepared().command("klamm.interop.ElectionClients", 512, &options);
        let (partitions, rate) = (size.written(), size.records_per_second());
        let java_ids: &[usize] = match java_only {
            true => &[JAVA],
            false => &[JAVA, TRANSACTIONS, ACKS_ONE],
        };
        let mut commands = vec![(java, TOPIC, [partitions, rate], java_ids)];
        if let Some(load) = size.background_load() {
            commands.push((librdkafka(), BACKGROUND_TOPIC, load, &[]));
        }
        if !java_only {
            let load = [partitions, LIBRDKAFKA_RATE];
            commands.push((librdkafka(), TOPIC, load, &[LIBRDKAFKA]));
        }
        let mut clients = Self {
            ledger: Arc::new(Mutex::new(Ledger::new(size.leaders().into()))),
            processes: Vec::new(),
        };
        for (index, (command, topic, load, ids)) in commands.iter_mut().enumerate() {
            command.arg(nodes.bootstrap()).arg(topic);
            command.args(load.map(|it| it.to_string()));
            command.args(ids.iter().map(usize::to_string));
            let log = nodes.dir().join(format!("clients-{index}.log"));
            let ledger = Arc::clone(&clients.ledger);
            let record = move |event| ledger.lock().expect(NOT_POISONED).record(event);
            let process = events::spawn(command, &log, record)?;
            clients.processes.push((process, log));
        }
        for &id in commands.iter().flat_map(|(.., ids)| *ids) {
            clients.wait_for("the clients to start", |it| it.has_client(id))?;
        }
        Ok(clients)
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect(NOT_POISONED)
    }

    /// Waits until sends are prompt. Returns a time before which all sends have completed.
    pub(super) fn recover(&mut self) -> Result<i64> {
        let (start, mut end) = (now_ms(), 0);
        self.wait_for("the clients to recover", |it| {
            end = now_ms() - REPORT_DELAY_MS;
            let is_calm = end - start >= CALM_MS && it.is_calm(end - CALM_MS..end);
            is_calm || end - start >= MAX_RECOVERY_MS
        })?;
        if end - start >= MAX_RECOVERY_MS {
            eprintln!("warning: sends are still slow; the machine may be overloaded");
        }
        self.wait_for("the pending sends", |it| it.is_complete(end))?;
        Ok(end)
    }

    /// Reads back every record so far, and returns the send times of the lost `acks=1` records.
    pub(super) fn audit(&mut self) -> Result<Vec<i64>> {
        let (Process(java), _) = &mut self.processes[0];
        writeln!(java.stdin.as_mut().ok_or("stdin is not piped")?)?;
        let mark = now_ms();
        self.wait_for("the records to be read", |it| it.is_auditable(mark))?;
        let lost = self.ledger().audit(mark);
        Ok(lost.map_err(|error| self.with_logs(&error))?)
    }

    /// Waits until the ledger satisfies a condition. Fails if a process exits.
    fn wait_for(&mut self, what: &str, mut holds: impl FnMut(&Ledger) -> bool) -> Result<()> {
        let result = poll(TIMEOUT).until_blocking(what, || {
            let mut processes = self.processes.iter_mut();
            match processes.find_map(|(it, _)| it.0.try_wait().ok()?) {
                Some(status) => Some(Err(format!("a client process exited with {status}"))),
                None => holds(&self.ledger()).then_some(Ok(())),
            }
        });
        let result = result.unwrap_or_else(|timeout| Err(timeout.to_string()));
        Ok(result.map_err(|error| self.with_logs(&error))?)
    }

    /// Appends the clients' logs to an error message.
    fn with_logs(&self, error: &str) -> String {
        let logs = self
            .processes
            .iter()
            .flat_map(|it| fs::read_to_string(&it.1));
        format!("{error}\n{}", logs.collect::<String>())
    }
}

fn librdkafka() -> Command {
    let mut command = Command::new(klamm_harness::python());
    let script = format!("{CLIENTS_DIR}/python/librdkafka_election.py");
    command.args(["-B", &script]);
    command
}
