//! Copies four partitions to broker 3 over a link that it shares with an application.
//!
//! `tc` shapes the responses of some brokers, on the loopback interface of the benchmark's own
//! network namespace. On a narrow link, the peer is Kafka's tool, and `--check` allows a fifth of its
//! 99th percentile during a peak. On an ample link, the peer is `--no-pace`, which has a fixed rate.

use std::process::Command;
use std::thread;
use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, ServerAddress, TopicPartition};
use klamm_harness::{Nodes, create_topics, new_topic, reassign};
use klamm_testkit::TIMEOUT;
use serde_json::json;
use tokio::runtime::Runtime;

use super::application::{Application, Sends};
use super::{APACHE_TOOL, POLL, Scenario, partitions, store};
use crate::client::wait_for_metadata;
use crate::elect::setup::{Backoff, Setup, Size};
use crate::events::now_ms;
use crate::process::{self, apache_command, klamm_tool};
use crate::{Report, Result, Samples, Target, Unit};

const MB: usize = 1_000_000;
const STORED_BYTES: usize = 160 * MB;
const RECEIVER: u32 = 3;

// Rates in bytes per second.
const NARROW_LINK: usize = 5 * MB;
const AMPLE_LINK: usize = 40 * MB;
const DEFAULT_THROTTLE: usize = 50 * MB;
/// The throttle on the ample link, at which a copy lasts long enough to be slowed down.
const AMPLE_THROTTLE: usize = 4 * MB;
const QUIET_LOAD: usize = NARROW_LINK / 5;
const PEAK_LOAD: usize = NARROW_LINK * 7 / 10;
const COPIED_LOAD: usize = MB / 10;

/// The peak, in milliseconds since the start of the tool.
const PEAK_MS: std::ops::Range<i64> = 10_000..50_000;
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_INTERVAL_MS: i64 = 15_000;
/// The application runs for this long before each copy, and Kafka's quota forgets the last one.
const LEAD_TIME: Duration = Duration::from_secs(12);

/// A topic's name, its number of partitions, and the replica lists that they have in turn.
type Topic = (&'static str, usize, &'static [[u32; 2]]);

const IDLE: Topic = ("idle", 4, &[[1, 2]]);
const WRITTEN: Topic = ("written", 4, &[[1, 2], [2, 1]]);
// A request has one batch for each partition. With fewer, the producer barely sustains the peak.
const ON_SENDER: Topic = ("on-sender", 64, &[[1, 2]]);
const ON_RECEIVER: Topic = ("on-receiver", 64, &[[2, RECEIVER]]);

#[derive(Clone, Copy)]
enum Tool {
    Klamm,
    Unpaced,
    Apache,
}

/// What a [`Scenario`] consists of.
struct Case {
    name: &'static str,
    /// The brokers whose responses share the link.
    shaped: &'static [u32],
    link: usize,
    throttle: usize,
    copied: Topic,
    application: Option<Topic>,
    peer: Tool,
    p99: Target,
    time: Target,
}

struct Measurement {
    milliseconds: i64,
    application: Option<Sends>,
    copied: Option<Sends>,
}

struct Testbed {
    nodes: Nodes,
    admin: Admin,
    runtime: Runtime,
}

pub(super) fn run(scenarios: &[Scenario], samples: usize, report: &mut Report) -> Result<()> {
    let testbed = Testbed::start()?;
    for &scenario in scenarios {
        let case = Case::of(scenario);
        let [mut times, mut p99, mut copied_p99] = <[Samples; 3]>::default();
        let mut loads = vec![load_average()?];
        let mut failed = [0, 0];

        for is_klamm in [false, true].repeat(samples) {
            let tool = if is_klamm { Tool::Klamm } else { case.peer };
            let measured = testbed.measure(scenario, &case, tool)?;
            loads.push(load_average()?);

            times.add(is_klamm, measured.milliseconds as f64);
            for (sends, samples) in [
                (measured.application, &mut p99),
                (measured.copied, &mut copied_p99),
            ] {
                let Some(sends) = sends else { continue };
                samples.add(is_klamm, sends.p99_ms as f64);
                failed[usize::from(is_klamm)] += sends.failed;
            }
        }

        let name = |figure| format!("{}: {figure}", case.name);
        let mut time = times.row(name("time"), Unit::Milliseconds, case.time);
        time.notes = format!("load average {}", loads.join(", "));
        report.add(time);
        if case.application.is_some() {
            let mut row = p99.row(name("p99 of sends"), Unit::Milliseconds, case.p99);
            row.notes = format!("{} failed, and {} with the peer", failed[1], failed[0]);
            report.add(row);
        }
        if scenario == Scenario::Written {
            let name = name("p99 of sends to the copied partitions");
            report.add(copied_p99.row(name, Unit::Milliseconds, Target::NONE));
        }
    }
    Ok(())
}

impl Case {
    fn of(scenario: Scenario) -> Self {
        let narrow = |name, shaped, application| Self {
            name,
            shaped,
            link: NARROW_LINK,
            throttle: DEFAULT_THROTTLE,
            copied: IDLE,
            application: Some(application),
            peer: Tool::Apache,
            p99: Target::ratio(5.0),
            time: Target::NONE,
        };
        let ample = |name, max_slowdown: f64| Self {
            link: AMPLE_LINK,
            throttle: AMPLE_THROTTLE,
            peer: Tool::Unpaced,
            p99: Target::NONE,
            time: Target::ratio(1.0 / max_slowdown),
            ..narrow(name, &[1], ON_SENDER)
        };

        match scenario {
            Scenario::Sender => narrow("limited sender", &[1], ON_SENDER),
            Scenario::Receiver => narrow("limited receiver", &[1, 2], ON_RECEIVER),
            Scenario::Steady => Self {
                p99: Target::NONE,
                ..narrow("steady load", &[1], ON_SENDER)
            },
            Scenario::Written => Self {
                copied: WRITTEN,
                ..narrow("written partitions from two senders", &[1, 2], ON_RECEIVER)
            },
            Scenario::Ample => ample("ample link", 1.15),
            Scenario::Idle => Self {
                application: None,
                ..ample("no writes", 1.15)
            },
            Scenario::Paused => ample("pausing follower", 2.0),
            Scenario::Clock => ample("wrong clock", 2.0),
            Scenario::Busy | Scenario::Small => unreachable!("a retirement has no shaped link"),
        }
    }
}

impl Testbed {
    fn start() -> Result<Self> {
        let setup = Setup {
            size: Size::Even,
            backoff: Backoff::Default,
            fetch_wait_ms: None,
            real_disk: false,
        };
        // The link is far slower than a real one, so a fetch is smaller too.
        let spec = setup
            .spec()
            .property("replica.fetch.max.bytes", "100000")
            .property("log.retention.check.interval.ms", "20000")
            .property("log.segment.delete.delay.ms", "1000");
        let nodes = spec.start_nodes(|_| true);

        let runtime = crate::runtime()?;
        let all_brokers = wait_for_metadata(&nodes, POLL, "all brokers", |metadata| {
            metadata.brokers.len() == RECEIVER as usize
        });
        runtime.block_on(all_brokers)?;
        let brokers = ServerAddress::parse_list(&nodes.bootstrap())?;
        let mut config = ClientConfig::new(Bootstrap::Brokers(brokers));
        (config.default_api_timeout, config.request_timeout) = (TIMEOUT, TIMEOUT);
        let admin = runtime.block_on(Admin::connect(config.clone()))?;

        // The logs are in memory, so the applications' records must not accumulate.
        let short = [("segment.bytes", "2000000"), ("retention.bytes", "2000000")];
        for (topic, configs) in [
            (ON_SENDER, &short[..]),
            (ON_RECEIVER, &short),
            (IDLE, &[]),
            (WRITTEN, &[]),
        ] {
            let (ids, lists): (Vec<_>, Vec<_>) = assignments(topic).into_iter().unzip();
            runtime.block_on(create_topics(
                &admin,
                &[new_topic(topic.0, &lists, configs)],
            ))?;
            if configs.is_empty() {
                runtime.block_on(store(config.clone(), &ids, STORED_BYTES / ids.len()))?;
            }
        }
        Ok(Self {
            nodes,
            admin,
            runtime,
        })
    }

    fn measure(&self, scenario: Scenario, case: &Case, tool: Tool) -> Result<Measurement> {
        self.shape(case)?;
        let has_wrong_clock = scenario == Scenario::Clock;
        let base_load = match scenario {
            Scenario::Steady => PEAK_LOAD,
            _ => QUIET_LOAD,
        };
        let start_producer = |(name, count, _): Topic, rate| -> Result<Application> {
            let mut producer = Application::start(&self.nodes, name, count)?;
            producer.schedule(now_ms(), rate, has_wrong_clock)?;
            Ok(producer)
        };

        let application = case.application.map(|it| start_producer(it, base_load));
        let mut application = application.transpose()?;
        let writer = (case.copied == WRITTEN).then(|| start_producer(WRITTEN, COPIED_LOAD));
        let writer = writer.transpose()?;
        thread::sleep(LEAD_TIME);

        let start = now_ms();
        if let Some(application) = &mut application {
            application.schedule(start + PEAK_MS.start, PEAK_LOAD, has_wrong_clock)?;
            application.schedule(start + PEAK_MS.end, base_load, has_wrong_clock)?;
        }
        self.copy(case, tool, scenario == Scenario::Paused)?;
        let end = now_ms();

        let finish = |mut producer: Application| producer.finish(start..end);
        let measurement = Measurement {
            milliseconds: end - start,
            application: application.map(finish).transpose()?,
            copied: writer.map(finish).transpose()?,
        };
        let originals = assignments(case.copied);
        self.runtime.block_on(reassign(&self.admin, &originals))?;
        self.wait_for_replicas(case.copied, 2)?;
        Ok(measurement)
    }

    /// Adds the receiver to each partition. Meanwhile, broker 2 may be paused again and again.
    fn copy(&self, case: &Case, tool: Tool, has_pauses: bool) -> Result<()> {
        let entries = assignments(case.copied)
            .into_iter()
            .map(|(id, [leader, follower])| {
                let replicas = [leader, follower, RECEIVER];
                json!({"topic": &*id.topic, "partition": id.partition.0, "replicas": replicas})
            });
        let document = json!({"version": 1, "partitions": entries.collect::<Vec<_>>()});
        let [file, journal] = ["copy.json", "journal.json"]
            .map(|name| self.nodes.dir().join(name).display().to_string());
        std::fs::write(&file, document.to_string())?;

        let (throttle, server) = (case.throttle.to_string(), self.nodes.broker(RECEIVER));
        let run = |command: &[String], args: &[&str]| {
            process::sample(command, &[args, &["--bootstrap-server", &server]].concat())
        };
        if let Tool::Apache = tool {
            let command = apache_command(APACHE_TOOL);
            let file = ["--reassignment-json-file", &file];
            run(
                &command,
                &[&file[..], &["--execute", "--throttle", &throttle]].concat(),
            )?;
            self.wait_for_replicas(case.copied, 3)?;
            return run(&command, &[&file[..], &["--verify"]].concat()).map(drop);
        }

        let mut args = vec!["--execute", &file, "--journal", &journal, "--yes"];
        args.extend(["--throttle", &throttle]);
        args.extend(matches!(tool, Tool::Unpaced).then_some("--no-pace"));
        thread::scope(|scope| {
            let klamm = scope.spawn(|| run(&klamm_tool("reassignments"), &args).map(drop));
            let mut next_pause = now_ms() + PAUSE_INTERVAL_MS / 2;
            while has_pauses && !klamm.is_finished() {
                if now_ms() >= next_pause {
                    next_pause += PAUSE_INTERVAL_MS;
                    self.nodes.pause(2);
                    thread::sleep(PAUSE);
                    self.nodes.resume(2);
                }
                thread::sleep(Duration::from_millis(50));
            }
            klamm.join().expect("the thread only waits for a process")
        })
    }

    /// Sends the responses of the case's brokers through one queue, which holds 0.1 s of traffic.
    fn shape(&self, case: &Case) -> Result<()> {
        let (bits, burst, queue) = (8 * case.link, case.link / 250, case.link / 10);
        let mut lines = vec![
            "qdisc replace dev lo root handle 9: pfifo".to_owned(),
            "qdisc replace dev lo root handle 1: htb".to_owned(),
            format!(
                "class add dev lo parent 1: classid 1:1 htb rate {bits}bit burst {burst} \
                 cburst {burst} quantum 1500"
            ),
            format!("qdisc add dev lo parent 1:1 bfifo limit {queue}"),
        ];
        for &id in case.shaped {
            let port = self.nodes.broker(id).parse::<ServerAddress>()?.port();
            lines.push(format!(
                "filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1"
            ));
        }

        for line in lines {
            if !Command::new("tc").args(line.split(' ')).status()?.success() {
                return Err(format!("failed to run 'tc {line}'").into());
            }
        }
        Ok(())
    }

    /// Waits until each partition of a topic has `count` replicas, all in sync.
    fn wait_for_replicas(&self, (name, ..): Topic, count: usize) -> Result<()> {
        let in_sync = wait_for_metadata(&self.nodes, POLL, "the reassignments", |metadata| {
            let mut metadata = metadata.clone();
            metadata
                .topics
                .retain(|topic| topic.name.as_deref() == Some(name));
            partitions(&metadata)
                .all(|found| found.replica_nodes.len() == count && found.isr_nodes.len() == count)
        });
        self.runtime.block_on(in_sync)
    }
}

fn assignments((name, count, lists): Topic) -> Vec<(TopicPartition, [u32; 2])> {
    let ids = (0..).map(|index| TopicPartition::new(name, index));
    ids.zip(lists.iter().copied().cycle()).take(count).collect()
}

/// Returns the machine's load average over the last minute.
fn load_average() -> Result<String> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}
