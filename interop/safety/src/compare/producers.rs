//! Two Java producers in one JVM, with default settings apart from `acks`.

use std::collections::HashSet;
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use klamm_harness::java::Java;
use klamm_harness::{Nodes, Process};
use tokio::time::Instant;

use crate::load::TOPIC;

pub(super) const PARTITIONS: usize = 6;
/// Each producer sends a record to every partition this often.
pub(super) const PERIOD: Duration = Duration::from_millis(250);
/// The setting of each producer.
pub(super) const ACKS: [&str; 2] = ["1", "all"];

/// The running producers, which are killed on drop.
pub(super) struct Producers {
    records: Arc<Mutex<Vec<Record>>>,
    _process: Process,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    /// The record's index among all that were sent.
    pub(super) value: usize,
    pub(super) acks: &'static str,
    pub(super) sent: Instant,
    /// The time of the acknowledgement or the failure.
    pub(super) completed: Option<Instant>,
    pub(super) is_acknowledged: bool,
}

impl Record {
    /// Whether the record was acknowledged, and is not among the values in the log.
    pub(super) fn is_lost(&self, log: &HashSet<usize>) -> bool {
        self.is_acknowledged && !log.contains(&self.value)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (acks, partition) = (self.acks, self.value % PARTITIONS);
        write!(f, "an acks={acks} record of partition {partition}")
    }
}

impl Producers {
    pub(super) fn start(nodes: &Nodes) -> Self {
        let log = File::create(nodes.dir().join("producers.log"));
        let log_retries = "-Dklamm.producer.log.level=WARN";
        let mut command =
            Java::prepared().command("klamm.interop.LineProducer", 128, &[log_retries]);
        command.arg(nodes.bootstrap());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(log.expect("the temporary directory is writable"));
        let mut process = Process::spawn(&mut command);
        let input = process.0.stdin.take().expect("stdin is piped");
        let output = process.0.stdout.take().expect("stdout is piped");
        let records = Arc::default();
        let (sent, completed) = (Arc::clone(&records), Arc::clone(&records));
        thread::spawn(move || send(input, &sent));
        thread::spawn(move || receive(output, &completed));
        Self {
            records,
            _process: process,
        }
    }

    /// Returns the records that were sent in a period, once all of them have completed.
    pub(super) fn completed(&self, period: &Range<Instant>) -> Option<Vec<Record>> {
        let records = lock(&self.records);
        let sent = records.iter().filter(|it| period.contains(&it.sent));
        sent.map(|it| it.completed.map(|_| *it)).collect()
    }

    /// Returns every `acks=all` record that has been acknowledged.
    pub(super) fn committed(&self) -> Vec<Record> {
        let mut records = lock(&self.records).clone();
        records.retain(|it| it.acks == "all" && it.is_acknowledged);
        records
    }

    /// Whether no record has been pending for longer than `limit`.
    pub(super) fn keep_up(&self, limit: Duration) -> bool {
        let records = lock(&self.records);
        let oldest = records.iter().find(|it| it.completed.is_none());
        oldest.is_none_or(|it| it.sent.elapsed() <= limit)
    }
}

/// Sends records until the process exits.
fn send(mut input: ChildStdin, records: &Mutex<Vec<Record>>) {
    loop {
        let mut lines = Vec::new();
        for acks in ACKS {
            let mut records = lock(records);
            for partition in 0..PARTITIONS {
                let value = records.len();
                records.push(Record {
                    value,
                    acks,
                    sent: Instant::now(),
                    completed: None,
                    is_acknowledged: false,
                });
                lines.push(format!("{TOPIC} {partition} {value} {acks}\n"));
            }
        }
        if input.write_all(lines.concat().as_bytes()).is_err() {
            return;
        }
        thread::sleep(until_next_send());
    }
}

/// All producers send at the same instants, so that a fault covers as many sends on each side.
fn until_next_send() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let phase = START.elapsed().as_micros() % PERIOD.as_micros();
    PERIOD - Duration::from_micros(phase as u64)
}

fn receive(output: ChildStdout, records: &Mutex<Vec<Record>>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        // Killing the process may truncate its last line.
        let fields = line.split_once(' ');
        if let Some((Ok(value), offset)) = fields.map(|(a, b)| (a.parse::<usize>(), b)) {
            let record = &mut lock(records)[value];
            record.completed = Some(Instant::now());
            record.is_acknowledged = offset.parse::<i64>().is_ok();
        }
    }
}

fn lock(records: &Mutex<Vec<Record>>) -> MutexGuard<'_, Vec<Record>> {
    records.lock().unwrap_or_else(PoisonError::into_inner)
}
