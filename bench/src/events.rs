//! The output of the processes that host Kafka clients.
//!
//! Clients print `EVENT ID PARTITION SENT NOW OFFSET`, where the event is `sent`, `acknowledged`,
//! `failed` or `read`. A process exits when its standard input closes.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::time::UNIX_EPOCH;

use klamm_harness::Process;

pub(crate) const CLIENTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../interop/clients");

/// One line of a client's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) client: usize,
    pub(crate) partition: usize,
    /// The time at which the record was sent.
    pub(crate) sent: i64,
    pub(crate) time: i64,
    pub(crate) offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Sent,
    Acknowledged,
    Failed,
    Read,
}

/// Starts a process with its standard error in `log`, and passes each event to `record`.
pub(crate) fn spawn(
    command: &mut Command,
    log: &Path,
    record: impl Fn(Event) + Send + 'static,
) -> crate::Result<Process> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = Process::spawn(command.stderr(File::create(log)?));
    let output = BufReader::new(process.0.stdout.take().ok_or("stdout is not piped")?);
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            match line.parse() {
                Ok(event) => record(event),
                Err(error) => eprintln!("invalid client output {line:?}: {error}"),
            }
        }
    });
    Ok(process)
}

/// Returns the time on the clock that the clients use.
pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as i64)
}

impl Event {
    /// Returns the milliseconds since the record was sent.
    pub(crate) fn latency(&self) -> i64 {
        self.time - self.sent
    }
}

impl FromStr for Event {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(line: &str) -> Result<Self, Self::Err> {
        let words: Vec<&str> = line.split(' ').collect();
        let [kind, client, partition, sent, time, offset] = words[..] else {
            return Err("expected six words".into());
        };
        Ok(Self {
            kind: match kind {
                "sent" => Kind::Sent,
                "acknowledged" => Kind::Acknowledged,
                "failed" => Kind::Failed,
                "read" => Kind::Read,
                _ => return Err("unknown event".into()),
            },
            client: client.parse()?,
            partition: partition.parse()?,
            sent: sent.parse()?,
            time: time.parse()?,
            offset: offset.parse()?,
        })
    }
}
