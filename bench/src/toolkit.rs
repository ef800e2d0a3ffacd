//! `klamm check` on a healthy cluster, and `klamm recover --dry-run` once its partitions are
//! offline.

mod outage;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Instant;

use klamm_harness::{Nodes, full_metadata_request};

use crate::{Client, Report, Result, Samples, Target, Unit, connect, process, runtime};
use outage::{LOST, SMALL_PARTITIONS, SURVIVORS};

/// The most that verification may add to `check`.
const MAX_VERIFICATION_MS: f64 = 1_000.0;
/// 100 MB.
const MAX_MIB: f64 = 95.3;
/// How many times more requests all partitions may take than the small topic.
const MAX_REQUEST_GROWTH: f64 = 2.0;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Use 500 partitions, skip Apache Kafka's tool, and check only memory
    #[arg(long)]
    quick: bool,
    /// Runs per measurement
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
    /// Compare `check` with this release's, instead of with one Metadata request
    #[arg(long, value_name = "BINARY")]
    released: Option<PathBuf>,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    report.checks_only_memory = options.quick;
    let partitions = if options.quick { 500 } else { 5_000 };
    let runtime = runtime()?;
    eprintln!("creating {partitions} partitions");
    let nodes = outage::start(&runtime, partitions)?;
    let client = runtime.block_on(connect(&nodes.broker(LOST)))?;
    runtime.block_on(check(&nodes, &client, partitions, options, report))?;
    eprintln!("taking the partitions offline");
    runtime.block_on(outage::take_offline(&nodes, &client, partitions))?;
    recover(&nodes, partitions, options, report)
}

async fn check(
    nodes: &Nodes,
    client: &Client,
    partitions: usize,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    let sample = |binary: &Path| -> Result<f64> {
        let arguments = ["check", "--bootstrap-server", &nodes.bootstrap()];
        Ok(process::sample(&[binary.display().to_string()], &arguments)?.milliseconds)
    };
    let metadata = full_metadata_request();
    let [mut time, mut added]: [Samples; 2] = Default::default();
    for _ in 0..options.samples.get() {
        let verified = sample(klamm_harness::binary())?;
        let unverified = match &options.released {
            Some(binary) => sample(binary)?,
            None => {
                let start = Instant::now();
                client.try_call(&metadata).await?;
                start.elapsed().as_secs_f64() * 1e3
            }
        };
        time.add(true, verified);
        time.add(false, unverified);
        added.add(true, verified - unverified);
    }
    let name = format!("`check` of {partitions} healthy partitions");
    let mut row = time.row(&name, Unit::Milliseconds, Target::NONE);
    row.notes = match options.released {
        Some(_) => "peer: the release".to_owned(),
        None => "peer: one Metadata request".to_owned(),
    };
    let target = Target::most(MAX_VERIFICATION_MS);
    let name = format!("{name}: time added");
    report.extend([row, added.row(name, Unit::Milliseconds, target)]);
    Ok(())
}

fn recover(nodes: &Nodes, partitions: usize, options: &Options, report: &mut Report) -> Result<()> {
    let klamm = [klamm_harness::binary().display().to_string()];
    let dry_run = |server: &str, selection: &[&str]| {
        let arguments = ["recover", "--dry-run", "--bootstrap-server", server];
        process::sample(&klamm, &[&arguments, selection].concat())
    };
    let server = nodes.broker(SURVIVORS[0]);
    let mut elect = vec!["--bootstrap-server", &server];
    elect.extend("--election-type preferred --topic online --partition 0".split(' '));
    let [mut time, mut memory]: [Samples; 2] = Default::default();
    for _ in 0..options.samples.get() {
        let mut samples = vec![(true, dry_run(&server, &[])?)];
        if !options.quick {
            samples.push((false, process::sample(&process::apache_tool(), &elect)?));
        }
        for (is_klamm, sample) in samples {
            time.add(is_klamm, sample.milliseconds);
            memory.add(is_klamm, sample.mebibytes);
        }
    }
    let name = format!("`recover --dry-run` of {partitions} offline partitions");
    let mut row = time.row(&name, Unit::Milliseconds, Target::ratio(1.0));
    row.notes = "peer: Apache Kafka's election tool, for one partition".to_owned();
    report.add(row);
    report.add(memory.row(format!("{name}: memory"), Unit::MiB, Target::most(MAX_MIB)));

    // The lost broker's links are idle, and a client that bootstraps from one stays on them.
    let links = SURVIVORS.map(|broker| nodes.link(LOST, broker));
    let count = || links.iter().map(|link| link.requests()).sum::<usize>();
    let mut requests = Samples::default();
    for selection in [&[][..], &["--topic", "small"]] {
        let before = count();
        dry_run(&format!("127.0.0.1:{}", links[0].port()), selection)?;
        requests.add(selection.is_empty(), (count() - before) as f64);
    }
    let target = Target::ratio(1.0 / MAX_REQUEST_GROWTH);
    let mut row = requests.row(format!("{name}: requests"), Unit::Count, target);
    row.notes = format!("peer: the same for {SMALL_PARTITIONS} partitions");
    report.add(row);
    Ok(())
}
