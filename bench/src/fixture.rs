//! Measures a test's fixed costs with the Python package's `Cluster`, Apache Kafka and kfake.
//! `bench/fixture.py` runs the same client steps on each.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use clap::Args;
use klamm_harness::{Nodes, Spec, prepared, python};
use klamm_protocol::messages::metadata::MetadataRequest;
use serde::Deserialize;

use crate::{Report, Result, Samples, Target, Unit, connect};

/// The samples of klamm and kfake in each round. They take little time, and vary more.
const REPEATS: usize = 7;

#[derive(Args)]
pub(crate) struct Options {
    /// Rounds, each of which starts Apache Kafka twice
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    samples: u16,
    /// Compare only with kfake
    #[arg(long)]
    quick: bool,
}

/// The milliseconds of each phase of one test.
#[derive(Deserialize)]
struct Phases {
    start: f64,
    create: f64,
    produce: f64,
    consume: f64,
    /// Consuming the record again, as the member of a group.
    group: f64,
    teardown: f64,
}

impl Phases {
    const TOTAL: &str = "total";

    fn rows(&self) -> [(&'static str, f64); 8] {
        let total = self.start + self.create + self.produce + self.consume + self.teardown;
        [
            ("start", self.start),
            ("create a topic", self.create),
            ("produce a record", self.produce),
            ("consume it", self.consume),
            ("teardown", self.teardown),
            (Self::TOTAL, total),
            ("consume it again in a group", self.group),
            ("total with the group", total + self.group),
        ]
    }
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let clients = prepared(&format!("{}/interop/clients/prepare", root().display()));
    let program = clients.join("kfake").display().to_string();
    let [mut klamm, mut kfake, mut default, mut tuned]: [Vec<Phases>; 4] = Default::default();
    for _ in 0..options.samples {
        for _ in 0..REPEATS {
            klamm.push(sample(&["klamm"])?);
            kfake.push(sample(&["kfake", &program])?);
        }
        if !options.quick {
            tuned.push(sample_apache(tuned_apache())?);
            default.push(sample_apache(apache_with_defaults())?);
        }
    }
    for (name, peer, target) in [
        ("Apache Kafka, tuned", tuned, Target::ratio(50.0)),
        ("Apache Kafka", default, Target::ratio(50.0)),
        ("kfake", kfake, Target::NONE),
    ] {
        let Some(first) = peer.first() else {
            continue;
        };
        for (index, (phase, _)) in first.rows().into_iter().enumerate() {
            let mut samples = Samples::default();
            for (is_klamm, side) in [(true, &klamm), (false, &peer)] {
                for phases in side {
                    samples.add(is_klamm, phases.rows()[index].1);
                }
            }
            let target = match phase {
                Phases::TOTAL => target,
                _ => Target::NONE,
            };
            let row = samples.row(format!("{phase} ({name})"), Unit::Milliseconds, target);
            report.add(row.with_ratio_of_medians());
        }
    }
    Ok(())
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn sample(arguments: &[&str]) -> Result<Phases> {
    let output = Command::new(python())
        .arg(root().join("bench/fixture.py"))
        .args(arguments)
        .env("PYTHONPATH", root().join("python"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("KLAMM_BINARY", klamm_harness::binary())
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("fixture.py {arguments:?} failed: {}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Adds a quicker first election and unfencing to the harness's JVM options and small thread pools.
fn tuned_apache() -> Spec {
    Spec::combined(3)
        .property("controller.quorum.election.timeout.ms", "250")
        .property("controller.quorum.election.backoff.max.ms", "250")
        .property("controller.quorum.append.linger.ms", "0")
        .property("broker.heartbeat.interval.ms", "100")
}

fn sample_apache(spec: Spec) -> Result<Phases> {
    let spec = spec.property("offsets.topic.replication.factor", "3");
    let runtime = crate::runtime()?;
    // The first call prepares the class path, which is no part of a start.
    klamm_harness::java::Java::prepared();
    let began = Instant::now();
    let nodes = spec.start_nodes(|nodes| runtime.block_on(are_ready(nodes)).unwrap_or(false));
    let start = began.elapsed().as_secs_f64() * 1e3;
    let phases = sample(&["running", &nodes.bootstrap()])?;
    let began = Instant::now();
    // Like `Cluster.close`, this skips the controlled shutdown and deletes the data.
    drop(nodes);
    Ok(Phases {
        start,
        teardown: began.elapsed().as_secs_f64() * 1e3,
        ..phases
    })
}

/// Whether every broker knows all three, which is when `klamm up` is ready.
async fn are_ready(nodes: &Nodes) -> Result<bool> {
    for id in nodes.broker_ids() {
        let client = connect(&nodes.broker(id)).await?;
        let metadata = client.try_call(&MetadataRequest::default()).await?;
        if metadata.brokers.len() < 3 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Three combined nodes with the heap size and JVM options of Apache Kafka's start script.
fn apache_with_defaults() -> Spec {
    let spec = Spec::combined(3).heap_mib(1024).script_options();
    // Restores Apache Kafka's defaults, which `Spec` lowers.
    let spec = spec.property("num.io.threads", "8");
    spec.property("num.network.threads", "3")
}
