//! Apache Kafka's command line tools, treated as one of the clients.

use std::fmt::Write as _;
use std::io::Write as _;
use std::process::{Command, Stdio};

use klamm_harness::java::{Java, Peer};

use crate::records::{self, PARTITIONS};

pub(crate) const CONSOLE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const CONSOLE_PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
const HEAP_MIB: u32 = 256;
/// How long a consumer waits for the next record before it times out.
const TIMEOUT_MS: &str = "120000";

/// Runs a tool that takes the bootstrap servers by the usual flag. It must succeed.
pub(crate) fn tool(peer: &mut Peer, bootstrap: &str, name: &str, args: &[&str]) -> String {
    bare_tool(
        peer,
        name,
        &[&["--bootstrap-server", bootstrap], args].concat(),
    )
}

/// Runs a tool with only these arguments. It must succeed.
pub(crate) fn bare_tool(peer: &mut Peer, name: &str, args: &[&str]) -> String {
    let (status, printed) = peer.tool(name, args).unwrap();
    assert_eq!(status, 0, "{name} {args:?}: {printed}");
    printed
}

/// Runs an operation with the same interface as the other clients' drivers.
pub(crate) fn run(peer: &mut Peer, operation: &str, bootstrap: &str, args: &[&str]) -> String {
    let mut run = |name: &str, args: &[&str]| tool(peer, bootstrap, name, args);
    match (operation, args) {
        ("create", [topic, partitions, replicas]) => {
            let of_topic = ["--create", "--topic", topic, "--partitions", partitions];
            run(
                "TopicCommand",
                &[&of_topic[..], &["--replication-factor", replicas]].concat(),
            )
        }
        ("delete", [topic]) => run("TopicCommand", &["--delete", "--topic", topic]),
        ("offsets", [topic]) => {
            let first = offsets(&run("GetOffsetShell", &["--topic", topic, "--time", "-2"]));
            let end = offsets(&run("GetOffsetShell", &["--topic", topic, "--time", "-1"]));
            let rows = first.into_iter().zip(end).enumerate();
            rows.map(|(index, (first, end))| format!("{index} {first} {end}\n"))
                .collect()
        }
        ("elect", [topic, partition]) => {
            let what = ["--election-type", "preferred", "--topic", topic];
            run(
                "LeaderElectionCommand",
                &[&what[..], &["--partition", partition]].concat(),
            )
        }
        ("consume", [topic, _]) => {
            let ends = offsets(&run("GetOffsetShell", &["--topic", topic, "--time", "-1"]));
            let mut all = String::new();
            for (partition, end) in ends.into_iter().enumerate() {
                let (partition, end) = (partition.to_string(), end.to_string());
                let printed = run(
                    CONSOLE_CONSUMER,
                    &[
                        &["--topic", topic, "--partition", &partition],
                        &["--offset", "earliest", "--max-messages", &end][..],
                        &["--timeout-ms", TIMEOUT_MS],
                        &["--formatter-property", "print.offset=true"],
                        &["--formatter-property", "print.key=true"],
                    ]
                    .concat(),
                );
                all.push_str(&shown(&partition, &printed));
            }
            all
        }
        ("produce", [topic, codec, first, count, idempotence]) => {
            let first: usize = first.parse().unwrap();
            let numbers = first..first + count.parse::<usize>().unwrap();
            produce(
                bootstrap,
                topic,
                codec,
                numbers,
                *idempotence == "idempotent",
            );
            String::new()
        }
        other => panic!("no operation {other:?}"),
    }
}

/// The console consumer as a group member, in a JVM of its own.
pub(crate) fn subscriber(bootstrap: &str, topic: &str, group: &str) -> Command {
    let mut command = Java::prepared().command(CONSOLE_CONSUMER, HEAP_MIB, &[]);
    command.args(["--bootstrap-server", bootstrap, "--topic", topic]);
    command.args(["--group", group, "--from-beginning"]);
    command
}

/// Parses `TOPIC:PARTITION:OFFSET` lines, in partition order.
fn offsets(printed: &str) -> Vec<u64> {
    let mut rows: Vec<(u64, u64)> = printed
        .lines()
        .filter_map(|line| {
            let mut parts = line.rsplitn(3, ':');
            let mut number = || parts.next()?.parse().ok();
            let offset = number()?;
            Some((number()?, offset))
        })
        .collect();
    rows.sort_unstable();
    assert_eq!(rows.len(), PARTITIONS, "{printed}");
    rows.into_iter().map(|(_, offset)| offset).collect()
}

/// Converts tab-separated `Offset:N KEY VALUE` lines to the other clients' record format.
fn shown(partition: &str, printed: &str) -> String {
    let mut shown = String::new();
    for line in printed.lines() {
        let Some(line) = line.strip_prefix("Offset:") else {
            continue;
        };
        let row = line.replace('\t', " ");
        writeln!(shown, "{partition} {row}").expect("writing to a String cannot fail");
    }
    shown
}

/// Runs the console producer, which sends its input and exits at EOF. It needs its own JVM, because
/// it flushes the last records at JVM shutdown.
pub(crate) fn produce(
    bootstrap: &str,
    topic: &str,
    codec: &str,
    numbers: std::ops::Range<usize>,
    idempotence: bool,
) {
    let mut command = Java::prepared().command(CONSOLE_PRODUCER, HEAP_MIB, &[]);
    command
        .args(["--bootstrap-server", bootstrap, "--topic", topic])
        .args([
            "--compression-codec",
            codec,
            "--request-required-acks",
            "all",
        ])
        .args(["--reader-property", "parse.key=true"])
        .args([
            "--command-property",
            &format!("enable.idempotence={idempotence}"),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let input: String = numbers
        .map(|number| format!("{}\t{}\n", records::key(number), records::value(number)))
        .collect();
    // Dropped at the end of the statement, which closes the producer's input.
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{}: {printed}", output.status);
    // It exits with status 0 even if records were rejected.
    assert!(!printed.contains("ERROR"), "{printed}");
}
