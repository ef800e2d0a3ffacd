//! Retires one of three Apache Kafka brokers, whose replicas all go to a fourth.
//!
//! Both tools get the same file and throttle, and take turns on one cluster. With a backoff of
//! 50 ms, `--check` allows klamm the longest send of `kafka-reassign-partitions.sh`, and twice its
//! time. For small partitions, it allows three times the time of `--no-pace`.
//!
//! The other scenarios copy over a shaped `link`.

mod application;
mod link;

use std::num::{NonZeroU16, NonZeroUsize};
use std::process::Command;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, ClientConfig, ElectionType, Producer, ProducerRecord, ServerAddress,
    TopicPartition,
};
use klamm_harness::{binary, create_topics, elect_all, new_topic, reassign};
use klamm_protocol::messages::metadata::{
    MetadataResponse, MetadataResponsePartition as Partition,
};
use klamm_testkit::{Poll, TIMEOUT};
use tokio::runtime::Runtime;

use super::clients::Clients;
use super::cluster::{BROKERS, Cluster, Direction, PREFERRED};
use super::ledger::{JAVA, SLOW_MS};
use super::namespace;
use super::setup::{Backoff, Setup, Size};
use crate::client::{metadata, wait_for_metadata};
use crate::events::now_ms;
use crate::process::{self, apache_command, klamm_tool};
use crate::{Report, Result, Samples, Target, Unit, connect, selected};

const RETIRED: u32 = PREFERRED;
const SUCCESSOR: u32 = 4;
/// The throttle, in bytes per second.
const THROTTLE: usize = 2_000_000;
const MAX_RECORD_BYTES: usize = 20_000;
const SMALL_PARTITION_BYTES: usize = 1_000;
/// `--no-pace` must fit a whole topic into one throttle list.
const SMALL_TOPIC_PARTITIONS: usize = 100;
pub(super) const APACHE_TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const POLL: Poll = Poll::within(Duration::from_secs(1_800)).every(Duration::from_millis(500));

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to run [default: all]
    scenarios: Vec<Scenario>,
    /// In `busy` and `small`, the brokers' replica.fetch.backoff.ms [default: both]
    #[arg(long, value_delimiter = ',')]
    backoff: Vec<Backoff>,
    /// Samples of each tool
    #[arg(long, default_value = "1")]
    samples: NonZeroUsize,
    /// In `busy`, the time that the stored records need at the throttle's rate
    #[arg(long, value_name = "SECONDS", default_value = "120")]
    copy: NonZeroU16,
    /// The number of partitions in `small`
    #[arg(long, default_value = "3000", value_parser = clap::value_parser!(i32).range(2..))]
    partitions: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// The broker leads 200 of its 600 busy partitions; the peer is kafka-reassign-partitions.sh
    Busy,
    /// Many idle partitions of 1 kB; the peer is `klamm reassignments --execute --no-pace`
    Small,
    /// A peak on the sender's narrow link; the peer of this and the next three is Kafka's tool
    Sender,
    /// A peak on the receiver's narrow link
    Receiver,
    /// A steady load on the sender's narrow link
    Steady,
    /// Like `receiver`, with written partitions that two brokers send
    Written,
    /// A peak on an ample link; the peer of this and the next three is `--no-pace`
    Ample,
    /// No writes
    Idle,
    /// Like `ample`, with a follower that pauses for 2 s in every 15 s
    Paused,
    /// Like `ample`, with a producer whose clock is ahead, and runs at half the speed
    Clock,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    namespace::enter(false)?;
    let (retirements, shaped): (Vec<_>, Vec<_>) = selected(&options.scenarios)
        .partition(|scenario| matches!(scenario, Scenario::Busy | Scenario::Small));

    for scenario in retirements {
        for backoff in selected(&options.backoff) {
            let setup = Setup {
                size: Size::Even,
                backoff,
                fetch_wait_ms: None,
                real_disk: false,
            };
            if scenario == Scenario::Busy {
                busy(options, setup, report)?;
            } else {
                small(options, setup, report)?;
            }
        }
    }
    if !shaped.is_empty() {
        link::run(&shaped, options.samples.get(), report)?;
    }
    Ok(())
}

fn busy(options: &Options, setup: Setup, report: &mut Report) -> Result<()> {
    let partitions = setup.size.leaders();
    let mut testbed = Testbed::start(setup, partitions)?;
    testbed.prepare(THROTTLE * usize::from(options.copy.get()) / usize::from(partitions))?;
    let mut clients = Clients::start(&testbed.cluster.nodes, setup.size, true)?;
    testbed.warm_up()?;
    let [mut times, mut longest, mut slow] = <[Samples; 3]>::default();
    for is_klamm in [false, true].repeat(options.samples.get()) {
        testbed.reset()?;
        testbed.delay_fsyncs(setup.size.fsync_delay());
        let start = clients.recover()?;
        let time = if is_klamm {
            testbed.run_klamm(&[])?
        } else {
            testbed.run_apache_tool()?
        };
        let window = start..clients.recover()?;
        testbed.delay_fsyncs(Duration::ZERO);
        let sends = Vec::from_iter(clients.ledger().sends(JAVA, window).map(|it| it.latency()));
        let max = sends.iter().max().ok_or("no record was sent")?;
        times.add(is_klamm, time);
        longest.add(is_klamm, *max as f64);
        slow.add(
            is_klamm,
            sends.iter().filter(|&&it| it > SLOW_MS).count() as f64,
        );
    }
    clients.audit()?;
    let target = |ratio| match setup.backoff {
        Backoff::Short => Target::ratio(ratio),
        Backoff::Default => Target::NONE,
    };
    let (leaders, backoff) = (usize::from(partitions) / BROKERS.len(), setup.backoff.ms());
    let name = |figure| format!("retire {leaders} busy leaders, {backoff} ms backoff: {figure}");
    report.extend([
        longest.row(name("longest send"), Unit::Milliseconds, target(1.0)),
        slow.row(name("slow sends"), Unit::Count, Target::NONE),
        times.row(name("time"), Unit::Milliseconds, target(0.5)),
    ]);
    Ok(())
}

fn small(options: &Options, setup: Setup, report: &mut Report) -> Result<()> {
    let mut testbed = Testbed::start(setup, 1)?;
    let count = options.partitions;
    // The cluster starts with two partitions.
    let lists = Vec::from_iter((2..count).map(|it| Direction::Spread.order(it)));
    for (index, lists) in lists.chunks(SMALL_TOPIC_PARTITIONS).enumerate() {
        let topic = [new_topic(&format!("small-{index}"), lists, &[])];
        testbed
            .runtime
            .block_on(create_topics(&testbed.admin, &topic))?;
    }
    testbed.wait_for("the topics", |it| partitions(it).count() == count as usize)?;
    testbed.prepare(SMALL_PARTITION_BYTES)?;
    testbed.warm_up()?;
    let mut times = Samples::default();
    for is_paced in [false, true].repeat(options.samples.get()) {
        testbed.reset()?;
        let flags: &[&str] = if is_paced { &[] } else { &["--no-pace"] };
        times.add(is_paced, testbed.run_klamm(flags)?);
    }
    let name = format!(
        "retire {count} small partitions, {} ms backoff: time",
        setup.backoff.ms()
    );
    report.add(times.row(name, Unit::Milliseconds, Target::ratio(1.0 / 3.0)));
    Ok(())
}

struct Testbed {
    cluster: Cluster,
    config: ClientConfig,
    admin: Admin,
    runtime: Runtime,
    /// The replicas of each partition before the retirement.
    originals: Vec<(TopicPartition, Vec<u32>)>,
}

impl Testbed {
    fn start(setup: Setup, partitions: u16) -> Result<Self> {
        let spec = setup
            .spec()
            .spare_broker()
            .property("log.segment.delete.delay.ms", "1000");
        let cluster = Cluster::start(spec, partitions, Direction::Spread, &[])?;
        let brokers = ServerAddress::parse_list(&cluster.nodes.bootstrap())?;
        let mut config = ClientConfig::new(Bootstrap::Brokers(brokers));
        (config.default_api_timeout, config.request_timeout) = (TIMEOUT, TIMEOUT);
        cluster.nodes.join(SUCCESSOR);
        let runtime = crate::runtime()?;
        let testbed = Self {
            admin: runtime.block_on(Admin::connect(config.clone()))?,
            cluster,
            config,
            runtime,
            originals: Vec::new(),
        };
        testbed.wait_for("the new broker", |it| it.brokers.len() > BROKERS.len())?;
        Ok(testbed)
    }

    /// Stores `bytes` in each partition, and generates the reassignment file.
    fn prepare(&mut self, bytes: usize) -> Result<()> {
        let address = self.cluster.nodes.broker(BROKERS[0]);
        let state = self
            .runtime
            .block_on(async { metadata(&connect(&address).await?).await })?;
        for topic in &state.topics {
            for partition in &topic.partitions {
                let name = topic.name.clone().unwrap_or_default();
                let replicas = partition.replica_nodes.iter().map(|id| id.cast_unsigned());
                let id = TopicPartition::new(name, partition.partition_index);
                self.originals.push((id, replicas.collect()));
            }
        }
        let ids: Vec<_> = self.originals.iter().map(|(id, _)| id.clone()).collect();
        self.runtime
            .block_on(store(self.config.clone(), &ids, bytes))?;
        let output = Command::new(binary())
            .args([
                "reassignments",
                "--generate",
                "--remove-broker",
                &RETIRED.to_string(),
            ])
            .args(["--bootstrap-server", &address])
            .output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(std::fs::write(self.path("retire.json"), output.stdout)?)
    }

    /// Retires the broker without a throttle, so that the first tool does not meet cold JVMs.
    fn warm_up(&self) -> Result<()> {
        let mut targets = self.originals.clone();
        let replicas = targets.iter_mut().flat_map(|(_, replicas)| replicas);
        replicas
            .filter(|id| **id == RETIRED)
            .for_each(|id| *id = SUCCESSOR);
        self.runtime.block_on(reassign(&self.admin, &targets))?;
        self.wait_until_empty(RETIRED)
    }

    /// Restores the original replicas and leaders.
    fn reset(&self) -> Result<()> {
        self.runtime
            .block_on(reassign(&self.admin, &self.originals))?;
        self.wait_until_empty(SUCCESSOR)?;
        self.runtime
            .block_on(elect_all(&self.admin, ElectionType::Preferred))?;
        self.wait_for("the preferred leaders", |metadata| {
            partitions(metadata).all(|it| it.leader_id == it.replica_nodes[0])
        })
    }

    /// Returns the milliseconds that klamm takes.
    fn run_klamm(&self, flags: &[&str]) -> Result<f64> {
        let (file, journal) = (self.path("retire.json"), self.path("journal.json"));
        let (throttle, servers) = (THROTTLE.to_string(), self.cluster.nodes.bootstrap());
        let args = [
            ["--execute", &file],
            ["--journal", &journal],
            ["--throttle", &throttle],
            ["--bootstrap-server", &servers],
        ];
        let args = [args.as_flattened(), &["--yes"], flags].concat();
        let start = now_ms();
        process::sample(&klamm_tool("reassignments"), &args)?;
        self.wait_until_empty(RETIRED)?;
        Ok((now_ms() - start) as f64)
    }

    /// Returns the milliseconds until Kafka's tool has removed its throttles.
    fn run_apache_tool(&self) -> Result<f64> {
        let (file, servers) = (self.path("retire.json"), self.cluster.nodes.bootstrap());
        let common = [
            "--reassignment-json-file",
            &file,
            "--bootstrap-server",
            &servers,
        ];
        let run = |args: &[&str]| {
            process::sample(&apache_command(APACHE_TOOL), &[args, &common].concat())
        };
        let start = now_ms();
        run(&["--execute", "--throttle", &THROTTLE.to_string()])?;
        self.wait_until_empty(RETIRED)?;
        run(&["--verify"])?;
        Ok((now_ms() - start) as f64)
    }

    fn delay_fsyncs(&self, delay: Duration) {
        for id in self.cluster.nodes.broker_ids() {
            self.cluster.nodes.slow_disk(id, delay);
        }
    }

    fn path(&self, name: &str) -> String {
        self.cluster.nodes.dir().join(name).display().to_string()
    }

    /// Waits until the other three brokers have all replicas, in sync.
    fn wait_until_empty(&self, id: u32) -> Result<()> {
        self.wait_for("the reassignments", |metadata| {
            partitions(metadata).all(|it| {
                !it.replica_nodes.contains(&id.cast_signed()) && it.isr_nodes.len() == BROKERS.len()
            })
        })
    }

    fn wait_for(&self, what: &str, holds: impl Fn(&MetadataResponse) -> bool) -> Result<()> {
        (self.runtime).block_on(wait_for_metadata(&self.cluster.nodes, POLL, what, holds))
    }
}

/// Appends `bytes` to each of the `partitions`.
pub(super) async fn store(
    config: ClientConfig,
    partitions: &[TopicPartition],
    bytes: usize,
) -> Result<()> {
    let producer = Producer::connect(config, Default::default()).await?;
    let records = bytes.div_ceil(MAX_RECORD_BYTES);
    // The clients' consumer expects each value to begin with an id and a time.
    let value = format!("0 0 {}", "x".repeat(bytes / records));
    for _ in 0..records {
        let mut deliveries = Vec::new();
        for id in partitions {
            let record = ProducerRecord::new(id.topic.clone()).partition(id.partition);
            deliveries.push(producer.send(record.value(value.clone())).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
    }
    Ok(())
}

fn partitions(metadata: &MetadataResponse) -> impl Iterator<Item = &Partition> {
    metadata.topics.iter().flat_map(|it| &it.partitions)
}
