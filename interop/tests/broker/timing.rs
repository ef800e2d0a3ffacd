//! Default producers fare on `klamm up --failover kafka` as they do on Apache Kafka.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{ChildStdout, Command, Stdio};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use klamm_harness::java::{Java, Value, parse};
use klamm_harness::{Cluster, Process, Spec, binary, python};

use crate::Context;
use crate::clients::installed;

const CLIENTS: [&str; 3] = ["kafkajs", "Java", "librdkafka"];
/// Each producer sends this many records, from the moment of the fault.
const RECORDS: usize = 10;
const INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn default_producers(_: &mut Context) {
    let apache = Spec::separate(1, 3).start();
    for fault in ["kill", "stop", "pause"] {
        let (on_klamm, on_apache) = scope(|threads| {
            let on_klamm = threads.spawn(|| run_on_klamm(fault));
            let on_apache = run_on_apache(&apache, fault);
            (on_klamm.join().unwrap(), on_apache)
        });
        assert_eq!(
            on_klamm, on_apache,
            "{CLIENTS:?} should have the same outcome on klamm and Apache Kafka after a {fault}"
        );
    }
}

/// The fault is also the topic's name.
fn run_on_apache(cluster: &Cluster, fault: &str) -> [bool; 3] {
    cluster.create_topic(fault, &[&[1, 2, 3]], &[]);
    let outcomes = produce(
        "Apache Kafka",
        &cluster.bootstrap(),
        fault,
        || match fault {
            "kill" => cluster.kill(1),
            "stop" => cluster.stop(1),
            _ => cluster.pause(1),
        },
    );
    match fault {
        "pause" => cluster.resume(1),
        _ => cluster.restart(1),
    }
    cluster.wait_for_topic(fault, "a full ISR", |all| all[0].isr.len() == 3);
    outcomes
}

fn run_on_klamm(fault: &str) -> [bool; 3] {
    let mut command = Process::command(binary());
    command.args([
        "up",
        "--failover=kafka",
        "--port=0",
        "--control=127.0.0.1:0",
    ]);
    command.args([
        "--output=json",
        "--stop-on-eof",
        "--topic",
        &format!("{fault}:1"),
    ]);
    let mut up = Piped::spawn(command);
    let ready = parse(&up.read_line());
    let leader =
        call(&ready, &format!("GET /api/topics/{fault}"))["partitions"][0]["leader"].take();
    let bootstrap = ready["bootstrap_servers"].as_str().unwrap();
    let outcomes = produce("klamm", bootstrap, fault, || {
        call(&ready, &format!("POST /api/nodes/{leader}/{fault}"));
    });
    // This closes its input, so that it deletes its data.
    assert!(up.process.0.wait().unwrap().success());
    outcomes
}

/// Sends records during a fault, and returns whether each client has delivered all of its own.
fn produce(cluster: &str, bootstrap: &str, topic: &str, inject: impl FnOnce()) -> [bool; 3] {
    let mut producers = CLIENTS.map(|client| {
        let mut command = producer_command(client);
        command.arg(bootstrap);
        let mut producer = Piped::spawn(command);
        producer.send(topic);
        producer
    });
    for producer in &mut producers {
        assert_eq!(
            producer.read_error(),
            None,
            "the send before the fault should succeed"
        );
    }
    scope(|threads| {
        let began = Instant::now();
        let running = CLIENTS
            .iter()
            .zip(&mut producers)
            .map(|(client, producer)| {
                threads.spawn(move || {
                    for _ in 0..RECORDS {
                        sleep(INTERVAL);
                        producer.send(topic);
                    }
                    let errors = Vec::from_iter((0..RECORDS).filter_map(|_| producer.read_error()));
                    let (failed, took) = (errors.len(), began.elapsed());
                    let first = errors.first().map_or("", String::as_str);
                    println!("{topic}, {client}, {cluster}: {took:.1?}, {failed} failed {first}");
                    errors.is_empty()
                })
            });
        let running = Vec::from_iter(running);
        inject();
        let outcomes = Vec::from_iter(running.into_iter().map(|it| it.join().unwrap()));
        outcomes.try_into().unwrap()
    })
}

fn producer_command(client: &str) -> Command {
    let (mut command, script) = match client {
        "Java" => return Java::prepared().command("klamm.interop.LineProducer", 128, &[]),
        "librdkafka" => (Command::new(python()), "safety/line_producer.py"),
        _ => (Command::new("node"), "clients/node/line_producer.js"),
    };
    command.arg(format!("{}/{script}", env!("CARGO_MANIFEST_DIR")));
    command.env("NODE_PATH", installed().join("node/node_modules"));
    command
}

/// Sends a request to the control API.
fn call(ready: &Value, line: &str) -> Value {
    let address = ready["control_url"]
        .as_str()
        .unwrap()
        .trim_start_matches("http://");
    let token = ready["control_token"].as_str().unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    let headers = format!("host: {address}\r\nauthorization: Bearer {token}\r\nconnection: close");
    write!(stream, "{line} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{line}: {response}");
    parse(response.split_once("\r\n\r\n").unwrap().1)
}

/// A process with pipes for standard input and output.
struct Piped {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Piped {
    fn spawn(mut command: Command) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let output = BufReader::new(process.0.stdout.take().unwrap());
        Self { process, output }
    }

    fn read_line(&mut self) -> String {
        (&mut self.output).lines().next().unwrap().unwrap()
    }

    fn send(&mut self, topic: &str) {
        writeln!(self.process.0.stdin.as_mut().unwrap(), "{topic} 0 record").unwrap();
    }

    /// Waits for the outcome of a record. Every client gives up on a record after some time.
    fn read_error(&mut self) -> Option<String> {
        loop {
            if let Some(outcome) = self.read_line().strip_prefix("record ") {
                return outcome.parse::<i64>().is_err().then(|| outcome.to_owned());
            }
        }
    }
}
