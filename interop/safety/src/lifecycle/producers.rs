//! A Java and a librdkafka producer, each a process that sends one record per input line.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use klamm_harness::Nodes;
use klamm_harness::java::Java;
use tokio::time::Instant;

use super::check::{Client, History, Sent};
use super::plan::Partition;

const SEND_INTERVAL: Duration = Duration::from_millis(5);
const LIBRDKAFKA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/line_producer.py");

/// Both producers, which send to random partitions until they are dropped.
pub(super) struct Producers {
    history: Arc<Mutex<History>>,
    processes: BTreeMap<Client, Process>,
    seed: u64,
}

/// A process that is killed when dropped.
struct Process(Child);

impl Producers {
    pub(super) fn new(nodes: &Nodes, seed: u64) -> Self {
        let mut producers = Self {
            history: Arc::default(),
            processes: BTreeMap::new(),
            seed,
        };
        for client in Client::ALL {
            producers.start(client, nodes);
        }
        producers
    }

    /// Starts a producer, in place of a running one. That one's pending sends never complete.
    pub(super) fn start(&mut self, client: Client, nodes: &Nodes) {
        let log = nodes.dir().join(format!("{client:?}.log"));
        let log = File::options().create(true).append(true).open(log);
        let mut process = command(client)
            .arg(nodes.bootstrap())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.expect("the temporary directory is writable"))
            .spawn()
            .map(Process)
            .unwrap_or_else(|error| panic!("failed to start the {client:?} producer: {error}"));
        let input = process.0.stdin.take().expect("stdin is piped");
        let output = process.0.stdout.take().expect("stdout is piped");
        let (history, seed) = (Arc::clone(&self.history), self.seed);
        thread::spawn(move || send(client, input, &history, seed));
        let history = Arc::clone(&self.history);
        thread::spawn(move || receive(output, &history));
        self.processes.insert(client, process);
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    pub(super) fn stop(self) -> History {
        self.history().clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(client: Client) -> Command {
    match client {
        Client::Java => {
            let log_retries = "-Dklamm.producer.log.level=WARN";
            Java::prepared().command("klamm.interop.LineProducer", 128, &[log_retries])
        }
        Client::Librdkafka => {
            let mut command = Command::new(klamm_harness::python());
            command.arg(LIBRDKAFKA);
            command
        }
    }
}

/// Sends records until the producer exits. A record's value is its index in the history.
fn send(client: Client, mut input: ChildStdin, history: &Mutex<History>, seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let partitions = Vec::from_iter(Partition::all());
    loop {
        let partition = partitions[rng.usize(..partitions.len())];
        let number = lock(history).push(Sent {
            client,
            partition,
            at: Instant::now(),
            outcome: None,
        });
        let line = format!("{} {} {number}\n", partition.topic.name(), partition.index);
        if input.write_all(line.as_bytes()).is_err() {
            return;
        }
        thread::sleep(SEND_INTERVAL);
    }
}

fn receive(output: ChildStdout, history: &Mutex<History>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        // Killing the producer may truncate its last line.
        let Some((Ok(number), outcome)) = line.split_once(' ').map(|(a, b)| (a.parse(), b)) else {
            continue;
        };
        let outcome = outcome.parse().map_err(|_| outcome.to_owned());
        lock(history).complete(number, outcome);
    }
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}
