//! Measures how soon clients see the effect of a cluster start, an election or a topic creation, on
//! three brokers of klamm and of Apache Kafka.

mod elections;

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::{Comparison, Report, Result, Row, Samples, Target, Unit, topics};
use elections::Elections;

const STARTS: usize = 3;
/// Rounds of elections that are not measured, so that the JVM can compile its code.
const WARM_UP_ROUNDS: usize = 3;
const ROUNDS: usize = 7;

pub(crate) fn run(comparison: Comparison, report: &mut Report) -> Result<()> {
    crate::runtime()?.block_on(measure(comparison, report))
}

async fn measure(comparison: Comparison, report: &mut Report) -> Result<()> {
    let [mut consumed, mut tuned]: [Samples; 2] = Default::default();
    let [mut visible, mut first_write, mut all_writes]: [Samples; 3] = Default::default();
    for program in &comparison.programs() {
        let is_klamm = program.is_klamm();
        let mut running = None;
        for _ in 0..STARTS {
            drop(running.take());
            if !is_klamm {
                let (cluster, ready) = Cluster::start_tuned_apache();
                tuned.add_time(false, ready + consume_in_group(&cluster).await?);
            }
            let (cluster, ready) = Cluster::start(program)?;
            let time = ready + consume_in_group(&cluster).await?;
            consumed.add_time(is_klamm, time);
            if is_klamm {
                tuned.add_time(true, time);
            }
            running = Some(cluster);
        }
        let cluster = running.ok_or("no cluster was started")?;
        let elections = Elections::prepare(&cluster).await?;
        for round in 0..WARM_UP_ROUNDS + ROUNDS {
            let times = elections.run().await?;
            if round >= WARM_UP_ROUNDS {
                visible.add_time(is_klamm, times.visible);
                first_write.add_time(is_klamm, times.first_write);
                all_writes.add_time(is_klamm, times.all_writes);
            }
        }
    }
    let time = Unit::Milliseconds;
    report.extend([
        consumed.row(
            "start to the first record consumed in a group",
            time,
            Target::ratio(20.0),
        ),
        tuned.row("the same (peer: tuned)", time, Target::NONE),
        visible.row(
            "1,000 elections visible on every broker",
            time,
            Target::ratio(4.0),
        ),
        first_write.row(
            "1,000 elections to the first acknowledged write",
            time,
            Target::NONE,
        ),
        all_writes.row(
            "1,000 elections to a write on every partition",
            time,
            Target::NONE,
        ),
    ]);
    report.extend(topic_creation().await?);
    Ok(())
}

/// Times creating a topic, producing a record and consuming it in a group with kcat (librdkafka).
async fn consume_in_group(cluster: &Cluster) -> Result<Duration> {
    let kcat = |arguments: &str| {
        let mut command = Command::new("timeout");
        command.args(["60", "kcat", "-q", "-b", &cluster.bootstrap()]);
        command.args(arguments.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
    };
    let start = Instant::now();
    topics::create(&cluster.connect().await?, "first", 1).await?;
    let mut producer = kcat("-P -t first")?;
    producer
        .stdin
        .take()
        .ok_or("kcat has no stdin")?
        .write_all(b"record\n")?;
    producer.wait()?;
    let mut consumer = kcat("-u -c 1 -X auto.offset.reset=earliest -G group first")?;
    let mut line = String::new();
    BufReader::new(consumer.stdout.take().ok_or("kcat has no stdout")?).read_line(&mut line)?;
    let elapsed = start.elapsed();
    consumer.wait()?;
    match line.as_str() {
        "record\n" => Ok(elapsed),
        _ => Err(format!("kcat consumed {line:?}\n{}", cluster.tail()).into()),
    }
}

/// Creates 10,000 topics one at a time on klamm, and compares the last thousand with the first.
async fn topic_creation() -> Result<[Row; 2]> {
    let (cluster, _) = Cluster::start(&crate::klamm())?;
    let client = cluster.connect().await?;
    let mut millis = [0.0; 10];
    for (thousand, millis) in millis.iter_mut().enumerate() {
        let start = Instant::now();
        for number in 0..1_000 {
            topics::create(&client, &format!("topic-{thousand}-{number}"), 1).await?;
        }
        *millis = start.elapsed().as_secs_f64() * 1e3;
    }
    eprintln!("milliseconds per 1,000 topics: {millis:.0?}");
    let row =
        |name, millis, target| Samples::of_klamm(millis).row(name, Unit::Milliseconds, target);
    let [first, .., tenth] = millis;
    Ok([
        row("creating the first 1,000 topics", first, Target::NONE),
        row(
            "creating the tenth 1,000 topics",
            tenth,
            Target::most(first * 1.5),
        ),
    ])
}
