//! Rebalances two Apache Kafka clusters with three racks: an untidy one, and one with skewed keys.
//!
//! Both tools generate a file for the same state, and the files are rated by the sizes that the
//! brokers report. klamm then executes its own under load. The run fails if an `acks=all` record is
//! lost or fails, a log shrinks, a rack is still shared, or a second file is not empty.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::num::NonZeroUsize;
use std::process::{Command, Stdio};
use std::time::Duration;

use fastrand::Rng;
use klamm_client::{Admin, Bootstrap, ClientConfig, ServerAddress, TopicPartition};
use klamm_harness::{Nodes, Spec, create_topics, new_topic};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::messages::metadata::MetadataResponse;
use klamm_testkit::{Poll, TIMEOUT};
use serde::Deserialize;
use tokio::runtime::Runtime;

use super::clients::{BACKGROUND_TOPIC, Clients};
use super::cluster::TOPIC;
use super::ledger::JAVA;
use super::namespace;
use super::reassign::{APACHE_TOOL, store};
use super::setup::Size;
use crate::client::wait_for_metadata;
use crate::process::{self, apache_command, klamm_tool};
use crate::{Report, Result, Samples, Target, Unit, connect, selected};

const RACKS: u32 = 3;
const LOAD: Size = Size::Small;
const IDLE_TOPICS: usize = 27;
const PARTITION_COUNTS: [u16; 8] = [1, 3, 6, 6, 9, 12, 18, 24];
/// A topic's partitions have this size, doubled up to six times.
const MIN_PARTITION_BYTES: usize = 20_000;
/// With skewed keys, 60% of the partitions on broker 1 are this many times as large as the others.
const HOT_FACTOR: usize = 4;
const THROTTLE: &str = "2MB";
const POLL: Poll = Poll::within(Duration::from_secs(600)).every(Duration::from_millis(500));

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The clusters to rebalance [default: all]
    scenarios: Vec<Scenario>,
    /// The number of brokers in each rack, of which one came late if the cluster is untidy
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(2..=8))]
    rack_size: u32,
    /// Files of kafka-reassign-partitions.sh, which places at random
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// A third of the brokers came late, and a third of the topics are older than the racks
    Untidy,
    /// The counts are even, but many partitions of one broker are large
    SkewedKeys,
}

impl Scenario {
    fn label(self) -> &'static str {
        match self {
            Self::Untidy => "untidy",
            Self::SkewedKeys => "skewed keys",
        }
    }

    /// How many times as many bytes Kafka's tool must copy. With skewed keys, only the large
    /// replicas can relieve the full broker.
    fn min_copy_ratio(self) -> f64 {
        match self {
            Self::Untidy => 2.5,
            Self::SkewedKeys => 2.0,
        }
    }
}

type PartitionId = (String, i32);

/// The replicas of each partition, with the size of the smallest one.
#[derive(Clone)]
struct Layout(BTreeMap<PartitionId, (BTreeSet<u32>, u64)>);

#[derive(Deserialize)]
struct File {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: BTreeSet<u32>,
}

struct Testbed {
    nodes: Nodes,
    runtime: Runtime,
    topics: Vec<String>,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    namespace::enter(false)?;
    for scenario in selected(&options.scenarios) {
        rebalance(scenario, options, report)?;
    }
    Ok(())
}

fn rebalance(scenario: Scenario, options: &Options, report: &mut Report) -> Result<()> {
    let label = scenario.label();
    let testbed = Testbed::start(scenario, options.rack_size)?;
    let before = testbed.layout()?;
    let file = testbed.generate_with_klamm()?;

    let mut planned = vec![(true, before.after(&file)?)];
    for _ in 0..options.samples.get() {
        planned.push((false, before.after(&testbed.generate_with_apache_tool()?)?));
    }
    report_files(
        scenario,
        &before,
        &planned,
        options.rack_size * RACKS,
        report,
    );
    let estimate = testbed.estimate(&file)?;

    let mut clients = Clients::start(&testbed.nodes, LOAD, true)?;
    let start = clients.recover()?;
    let milliseconds = testbed.execute(&file)?;
    let window = start..clients.recover()?;
    clients.audit()?;
    let sends: Vec<_> = clients.ledger().sends(JAVA, window).collect();
    drop(clients);

    let after = testbed.wait_for_layout(&planned[0].1)?;
    after.require_repair_of(&before)?;
    let second: File = serde_json::from_str(&testbed.generate_with_klamm()?)?;
    if !second.partitions.is_empty() {
        return Err(format!("a second file moves {} partitions", second.partitions.len()).into());
    }

    let longest = sends.iter().map(|send| send.latency()).max();
    let longest = longest.ok_or("no record was sent")? as f64;
    for (name, value, unit) in [
        (
            "acks=all records, none lost",
            sends.len() as f64,
            Unit::Count,
        ),
        ("longest send", longest, Unit::Milliseconds),
        ("estimated time", estimate, Unit::Milliseconds),
        ("time", milliseconds, Unit::Milliseconds),
    ] {
        let name = format!("{label}, execute klamm's file: {name}");
        report.add(Samples::of_klamm(value).row(name, unit, Target::NONE));
    }
    Ok(())
}

/// Each of the `planned` layouts comes with whether klamm has planned it.
fn report_files(
    scenario: Scenario,
    before: &Layout,
    planned: &[(bool, Layout)],
    brokers: u32,
    report: &mut Report,
) {
    let label = scenario.label();
    let name = format!("{label}, {brokers} brokers, {} partitions", before.0.len());
    let mut add = |figure, unit, target, notes, value: &dyn Fn(&Layout) -> f64| {
        let mut samples = Samples::default();
        for (is_klamm, layout) in planned {
            samples.add(*is_klamm, value(layout));
        }
        let row = samples.row(format!("{name}: {figure}"), unit, target);
        let mut row = row.with_ratio_of_medians();
        row.notes = notes;
        report.add(row);
    };

    let stored = before.stored().values().sum::<u64>() as f64 / 1e6;
    add(
        "bytes copied",
        Unit::Megabytes,
        Target::ratio(scenario.min_copy_ratio()),
        format!("of {}", Unit::Megabytes.format(stored)),
        &|layout| layout.copied_since(before) as f64 / 1e6,
    );

    let fullest = |layout: &Layout| {
        let bytes = layout.stored().into_values().max().unwrap_or_default();
        100.0 * (bytes as f64 / 1e6) / (stored / f64::from(brokers))
    };
    add(
        "fullest broker / mean",
        Unit::Percent,
        Target::most(110.0),
        format!(
            "{} before, when {} partitions shared a rack",
            Unit::Percent.format(fullest(before)),
            before.shared_racks()
        ),
        &fullest,
    );
}

impl Layout {
    /// Returns the layout after a reassignment file.
    fn after(&self, file: &str) -> Result<Self> {
        let mut after = self.clone();
        for entry in serde_json::from_str::<File>(file)?.partitions {
            let partition = after.0.get_mut(&(entry.topic, entry.partition));
            partition.ok_or("the file has an unknown partition")?.0 = entry.replicas;
        }
        Ok(after)
    }

    fn stored(&self) -> BTreeMap<u32, u64> {
        let mut stored = BTreeMap::new();
        for (replicas, bytes) in self.0.values() {
            for &id in replicas {
                *stored.entry(id).or_default() += bytes;
            }
        }
        stored
    }

    fn copied_since(&self, before: &Self) -> u64 {
        let pairs = self.0.values().zip(before.0.values());
        pairs
            .map(|((new, _), (old, bytes))| new.difference(old).count() as u64 * bytes)
            .sum()
    }

    fn shared_racks(&self) -> usize {
        let shares_rack = |replicas: &BTreeSet<u32>| {
            let racks: BTreeSet<_> = replicas.iter().map(|id| id % RACKS).collect();
            racks.len() < replicas.len()
        };
        let lists = self.0.values();
        lists.filter(|(replicas, _)| shares_rack(replicas)).count()
    }

    fn require_repair_of(&self, before: &Self) -> Result<()> {
        let mut pairs = self.0.iter().zip(before.0.values());
        if let Some((((topic, index), _), _)) = pairs.find(|((_, (_, new)), (_, old))| new < old) {
            return Err(format!("a replica of {topic}-{index} has lost bytes").into());
        }
        match self.shared_racks() {
            0 => Ok(()),
            count => Err(format!("{count} partitions still share a rack").into()),
        }
    }
}

impl Testbed {
    fn start(scenario: Scenario, rack_size: u32) -> Result<Self> {
        let brokers = rack_size * RACKS;
        let mut spec = Spec::separate(1, brokers)
            .heap_mib(384)
            .property("min.insync.replicas", "2")
            .property("replica.fetch.backoff.ms", "50");
        for id in 1..=brokers {
            spec = spec.rack(id, &format!("r{}", id % RACKS));
        }
        let mut testbed = Self {
            nodes: spec.start_nodes(|_| true),
            runtime: crate::runtime()?,
            topics: Vec::new(),
        };
        testbed.wait_for("all brokers", |metadata| {
            metadata.brokers.len() == brokers as usize
        })?;

        let mut rng = Rng::with_seed(1);
        let mut shapes = vec![
            (TOPIC.to_owned(), LOAD.leaders(), MIN_PARTITION_BYTES),
            (BACKGROUND_TOPIC.to_owned(), 1, MIN_PARTITION_BYTES),
        ];
        for number in 0..IDLE_TOPICS {
            let count = PARTITION_COUNTS[rng.usize(..PARTITION_COUNTS.len())];
            let bytes = MIN_PARTITION_BYTES << rng.u32(..=6);
            shapes.push((format!("idle-{number}"), count, bytes));
        }

        for (number, (name, count, bytes)) in shapes.into_iter().enumerate() {
            let is_skewed = scenario == Scenario::SkewedKeys && name.starts_with("idle-");
            let lists = match (scenario, number % 3) {
                (Scenario::Untidy, 0) => without_racks(&mut rng, brokers - RACKS, count),
                (Scenario::Untidy, 1) => across_racks(&mut rng, rack_size - 1, count),
                _ if is_skewed => {
                    let count = count.next_multiple_of(rack_size as u16);
                    across_racks(&mut rng, rack_size, count)
                }
                _ => across_racks(&mut rng, rack_size, count),
            };
            let size = |list: &Vec<u32>| {
                let is_hot = is_skewed && list.contains(&1) && rng.u8(..10) < 6;
                if is_hot { bytes * HOT_FACTOR } else { bytes }
            };
            let sizes: Vec<_> = lists.iter().map(size).collect();
            testbed
                .runtime
                .block_on(testbed.create(&name, &lists, &sizes))?;
            testbed.topics.push(name);
        }
        testbed.wait_for("the topics", |metadata| {
            metadata.topics.len() == testbed.topics.len() && is_settled(metadata)
        })?;
        Ok(testbed)
    }

    async fn create(&self, name: &str, lists: &[Vec<u32>], sizes: &[usize]) -> Result<()> {
        let brokers = ServerAddress::parse_list(&self.nodes.bootstrap())?;
        let mut config = ClientConfig::new(Bootstrap::Brokers(brokers));
        (config.default_api_timeout, config.request_timeout) = (TIMEOUT, TIMEOUT);

        let admin = Admin::connect(config.clone()).await?;
        create_topics(&admin, &[new_topic(name, lists, &[])]).await?;
        let mut by_size: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        for (index, &bytes) in (0..).zip(sizes) {
            let partition = TopicPartition::new(name, index);
            by_size.entry(bytes).or_default().push(partition);
        }
        for (bytes, partitions) in by_size {
            store(config.clone(), &partitions, bytes).await?;
        }
        Ok(())
    }

    /// Reads the logs that the brokers have.
    fn layout(&self) -> Result<Layout> {
        let request = DescribeLogDirsRequest {
            topics: None,
            ..Default::default()
        };
        let mut layout = BTreeMap::new();
        for id in self.nodes.broker_ids() {
            let client = self.runtime.block_on(connect(&self.nodes.broker(id)))?;
            let response = self.runtime.block_on(client.try_call(&request))?;

            for topic in response.results.iter().flat_map(|dir| &dir.topics) {
                for log in &topic.partitions {
                    let (replicas, bytes) = layout
                        .entry((topic.name.to_string(), log.partition_index))
                        .or_insert((BTreeSet::new(), u64::MAX));
                    replicas.insert(id);
                    *bytes = log.partition_size.cast_unsigned().min(*bytes);
                }
            }
        }
        Ok(Layout(layout))
    }

    /// Waits until the brokers have exactly the `planned` logs, and returns their sizes.
    fn wait_for_layout(&self, planned: &Layout) -> Result<Layout> {
        let is_planned = |layout: &Layout| {
            let lists = layout.0.values().map(|(replicas, _)| replicas);
            lists.eq(planned.0.values().map(|(replicas, _)| replicas))
        };
        self.wait_for("full ISRs", is_settled)?;
        Ok(POLL.until_blocking("the planned replicas", || {
            self.layout().ok().filter(is_planned)
        })?)
    }

    fn generate_with_klamm(&self) -> Result<String> {
        self.output(&klamm_tool("reassignments"), &["--generate", "--rebalance"])
    }

    fn generate_with_apache_tool(&self) -> Result<String> {
        let names = self.topics.iter();
        let topics: Vec<_> = names
            .map(|name| serde_json::json!({"topic": name}))
            .collect();
        let request = serde_json::json!({"version": 1, "topics": topics});
        let path = self.path("topics.json");
        fs::write(&path, request.to_string())?;

        let ids: Vec<_> = self.nodes.broker_ids().iter().map(u32::to_string).collect();
        let brokers = ids.join(",");
        let args = [
            "--generate",
            "--topics-to-move-json-file",
            &path,
            "--broker-list",
            &brokers,
        ];
        let text = self.output(&apache_command(APACHE_TOOL), &args)?;
        // The present assignment comes first.
        let proposed = text.lines().rfind(|line| line.starts_with('{'));
        Ok(proposed.ok_or("the tool has proposed nothing")?.to_owned())
    }

    /// Returns the milliseconds that klamm's dry run predicts.
    fn estimate(&self, file: &str) -> Result<f64> {
        let path = self.path("rebalance.json");
        fs::write(&path, file)?;
        let args = ["--execute", &path, "--throttle", THROTTLE, "--dry-run"];
        let preview = self.output(&klamm_tool("reassignments"), &args)?;

        let words = preview.split_whitespace();
        let after_about = words.skip_while(|&word| word != "about").skip(1);
        let mut milliseconds = None;
        for word in after_about.take_while(|&word| word != "at") {
            for (unit, factor) in [('s', 1e3), ('m', 60e3), ('h', 3_600e3)] {
                if let Some(number) = word.strip_suffix(unit) {
                    *milliseconds.get_or_insert(0.0) += number.parse::<f64>()? * factor;
                }
            }
        }
        Ok(milliseconds.ok_or("the dry run has no estimate")?)
    }

    /// Returns the milliseconds that klamm takes.
    fn execute(&self, file: &str) -> Result<f64> {
        let path = self.path("rebalance.json");
        fs::write(&path, file)?;

        let journal = self.path("journal.json");
        let servers = self.nodes.bootstrap();
        let args = [
            ["--execute", &path],
            ["--journal", &journal],
            ["--throttle", THROTTLE],
            ["--bootstrap-server", &servers],
            ["--strict", "--yes"],
        ];
        let sample = process::sample(&klamm_tool("reassignments"), args.as_flattened())?;
        Ok(sample.milliseconds)
    }

    fn output(&self, command: &[String], args: &[&str]) -> Result<String> {
        let output = Command::new(&command[0])
            .args(&command[1..])
            .args(args)
            .args(["--bootstrap-server", &self.nodes.bootstrap()])
            .stderr(Stdio::inherit())
            .output()?;
        let text = String::from_utf8(output.stdout)?;
        if !output.status.success() {
            // Kafka's tool prints its errors to standard output.
            return Err(format!("{} {} failed: {text}", command[0], args.join(" ")).into());
        }
        Ok(text)
    }

    fn path(&self, name: &str) -> String {
        self.nodes.dir().join(name).display().to_string()
    }

    fn wait_for(&self, what: &str, holds: impl Fn(&MetadataResponse) -> bool) -> Result<()> {
        let wait = wait_for_metadata(&self.nodes, POLL, what, holds);
        self.runtime.block_on(wait)
    }
}

fn is_settled(metadata: &MetadataResponse) -> bool {
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len())
}

/// Returns lists in which the first `brokers` take turns, in a random order.
fn without_racks(rng: &mut Rng, brokers: u32, count: u16) -> Vec<Vec<u32>> {
    let mut ids: Vec<_> = (1..=brokers).collect();
    rng.shuffle(&mut ids);

    let mut lists = Vec::new();
    for _ in 0..count {
        lists.push(ids[..RACKS as usize].to_vec());
        ids.rotate_left(1);
    }
    lists
}

/// Returns lists with one replica in each rack, whose first `rack_size` brokers take turns.
fn across_racks(rng: &mut Rng, rack_size: u32, count: u16) -> Vec<Vec<u32>> {
    let starts: Vec<_> = (0..RACKS).map(|_| rng.u32(..rack_size)).collect();
    let first_rack = rng.u32(..RACKS);

    let list = |index: u32| {
        let mut replicas: Vec<_> = (1..)
            .zip(&starts)
            .map(|(first, start)| first + RACKS * ((start + index) % rack_size))
            .collect();
        replicas.rotate_left(((first_rack + index / rack_size) % RACKS) as usize);
        replicas
    };
    (0..count.into()).map(list).collect()
}
