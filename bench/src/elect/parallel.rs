//! Rolls twelve of klamm's brokers in three racks, whose restarts are slow.
//!
//! Twelve JVMs would saturate a small machine, so a delay stands for the start of a real broker.
//! `--check` allows `--parallel 4` half the time of the bare roll, and the time of the script.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use klamm_harness::{Nodes, Spec, create_topics, new_topic};
use klamm_testkit::{Poll, TIMEOUT};

use super::clients::Clients;
use super::cluster::{Cluster, TOPIC};
use super::ledger::JAVA;
use super::roll::{run_script, supervise};
use super::setup::Size;
use crate::client::wait_for_metadata;
use crate::{Report, Result, Samples, Target, Unit, klamm, runtime};

const BROKER_COUNT: u32 = 12;
const RACKS: [&str; 3] = ["a", "b", "c"];
const LOAD: Size = Size::Even;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Samples of each method
    #[arg(long, default_value = "1")]
    samples: NonZeroUsize,
    /// How long each broker stays down
    #[arg(long, value_name = "SECONDS", default_value = "30")]
    delay: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Method {
    Script,
    Bare,
    Parallel,
}

/// The duration and the longest send of one roll, in milliseconds.
#[derive(Clone, Copy)]
struct Sample {
    duration: f64,
    longest_send: f64,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let delay = Duration::from_secs(options.delay.into());
    let cluster = start_cluster()?;
    let mut clients = Clients::start(&cluster.nodes, LOAD, true)?;

    let mut samples: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for method in [Method::Script, Method::Bare, Method::Parallel].repeat(options.samples.get()) {
        eprintln!("rolling with {}", method.name());
        let sample = measure(method, &cluster, &mut clients, delay)?;
        samples.entry(method).or_default().push(sample);
    }

    for (method, peer, min_speedup) in [
        (Method::Bare, Method::Script, None),
        (Method::Parallel, Method::Script, Some(1.0)),
        (Method::Parallel, Method::Bare, Some(2.0)),
    ] {
        let [mut durations, mut longest_sends] = <[Samples; 2]>::default();
        for (is_klamm, of) in [(true, method), (false, peer)] {
            for sample in &samples[&of] {
                durations.add(is_klamm, sample.duration);
                longest_sends.add(is_klamm, sample.longest_send);
            }
        }

        let duration_target = min_speedup.map_or(Target::NONE, Target::ratio);
        for (figure, values, target) in [
            ("duration", durations, duration_target),
            ("longest send", longest_sends, Target::NONE),
        ] {
            let name = format!("{}: {figure}", method.name());
            let mut row = values.row(name, Unit::Milliseconds, target);
            row.notes = format!("peer: {}", peer.name());
            report.add(row);
        }
    }
    Ok(())
}

impl Method {
    fn name(self) -> &'static str {
        match self {
            Self::Script => "the script",
            Self::Bare => "`klamm roll`",
            Self::Parallel => "`klamm roll --parallel 4`",
        }
    }
}

fn start_cluster() -> Result<Cluster> {
    let mut spec = Spec::separate(1, BROKER_COUNT)
        .controllers(klamm())
        .property("min.insync.replicas", "2")
        .property("replica.fetch.backoff.ms", "50")
        .property("replica.fetch.wait.max.ms", "100");
    for id in 1..=BROKER_COUNT {
        let rack = RACKS[id as usize % RACKS.len()];
        spec = spec.broker(id, klamm()).rack(id, rack);
    }

    let cluster = Cluster {
        nodes: spec.start_nodes(|_| true),
        partitions: LOAD.leaders(),
        runtime: runtime()?,
    };
    cluster.runtime.block_on(wait_for_metadata(
        &cluster.nodes,
        Poll::within(TIMEOUT),
        "all brokers",
        |metadata| metadata.brokers.len() == BROKER_COUNT as usize,
    ))?;

    let lists: Vec<_> = (0..cluster.partitions.into()).map(replicas).collect();
    let (admin, topic) = (cluster.admin()?, new_topic(TOPIC, &lists, &[]));
    cluster.runtime.block_on(create_topics(&admin, &[topic]))?;
    cluster.wait_for_preferred_leaders()?;
    Ok(cluster)
}

/// Returns one broker of each rack. A leader's partitions use all brokers of the other racks.
fn replicas(partition: u32) -> [u32; 3] {
    let round = partition / BROKER_COUNT;
    [0, 1 + 3 * round, 2 + 6 * round].map(|offset| (partition + offset) % BROKER_COUNT + 1)
}

/// Rolls all brokers, and fails if a record has failed or is lost.
fn measure(
    method: Method,
    cluster: &Cluster,
    clients: &mut Clients,
    delay: Duration,
) -> Result<Sample> {
    let first_send = clients.recover()?;
    let started = Instant::now();
    match method {
        Method::Script => run_script(cluster, delay)?,
        Method::Bare => roll(&cluster.nodes, &[], delay)?,
        Method::Parallel => roll(&cluster.nodes, &["--parallel=4"], delay)?,
    }
    let duration = started.elapsed().as_secs_f64() * 1e3;

    let window = first_send..clients.recover()?;
    let latencies = clients
        .ledger()
        .sends(JAVA, window)
        .map(|send| send.latency())
        .max();
    let longest_send = latencies.ok_or("no record was sent")? as f64;

    clients.audit()?;
    cluster.wait_for_preferred_leaders()?;
    Ok(Sample {
        duration,
        longest_send,
    })
}

/// Runs `klamm roll`, and starts each broker `delay` after its stop.
fn roll(nodes: &Nodes, flags: &[&str], delay: Duration) -> Result<()> {
    let mut stopped = BTreeMap::new();
    supervise(nodes, flags, |requested| {
        if let Some(id) = requested {
            nodes.stop(id);
            stopped.insert(id, Instant::now());
        }

        stopped.retain(|&id, since| {
            let is_due = since.elapsed() >= delay;
            if is_due {
                nodes.restart(id);
            }
            !is_due
        });
        Ok(())
    })?;
    Ok(())
}
