//! Times `klamm explain` on a large capture, against only reading the file and against tshark.

mod traffic;

use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::{Report, Result, Samples, Target, Unit};

/// klamm may take twice as long as reading the file.
const MIN_RATIO: f64 = 0.5;
/// The fastest run counts, because noise only adds time.
const RUNS: usize = 5;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The size of the capture [default: 1000]
    #[arg(long)]
    megabytes: Option<u64>,
    /// Default to 64 MB, and skip tshark
    #[arg(long)]
    quick: bool,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let binary = klamm_harness::binary().to_string_lossy();
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("capture.pcap");
    let mut out = BufWriter::new(File::create(&path)?);
    let default_size = if options.quick { 64 } else { 1_000 };
    let size = options.megabytes.unwrap_or(default_size) * 1_000_000;
    let megabytes = traffic::write(&mut out, size)? as f64 / 1e6;
    out.flush()?;
    drop(out);
    let file = path.to_string_lossy();

    // The first pass fills the page cache. The runs alternate, so that noise affects all alike.
    read_alone(&path)?;
    let [mut read, mut cat, mut klamm] = [f64::INFINITY; 3];
    for _ in 0..RUNS {
        read = read.min(read_alone(&path)?);
        cat = cat.min(command(&["cat", &file])?);
        klamm = klamm.min(command(&[
            &binary,
            "explain",
            "--summary",
            "--file",
            &file,
        ])?);
    }
    let mut compare = |peer: &str, seconds: f64, target| {
        let mut samples = Samples::of_klamm(megabytes / klamm);
        samples.add(false, megabytes / seconds);
        let name = format!("`klamm explain` on {megabytes:.0} MB (peer: {peer})");
        report.add(samples.row(name, Unit::MbPerSecond, target));
    };
    compare("reading in 1 MiB chunks", read, Target::ratio(MIN_RATIO));
    compare("`cat`", cat, Target::NONE);
    if !options.quick {
        let mut arguments = vec!["tshark", "-n", "-r", &file, "-d", "tcp.port==9092,kafka"];
        arguments.extend(["-T", "fields"]);
        arguments.extend(["-e", "kafka.api_key", "-e", "kafka.correlation_id"]);
        arguments.extend(["-e", "kafka.client_id", "-e", "kafka.error"]);
        compare("`tshark -T fields`", command(&arguments)?, Target::NONE);
    }
    Ok(())
}

/// Returns the seconds taken to read a file and discard its contents.
fn read_alone(path: &Path) -> std::io::Result<f64> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; 1 << 20];
    let start = Instant::now();
    while file.read(&mut buffer)? > 0 {}
    Ok(start.elapsed().as_secs_f64())
}

/// Returns the seconds that a command takes, with its output discarded.
fn command(command: &[&str]) -> Result<f64> {
    let start = Instant::now();
    let status = Command::new(command[0])
        .args(&command[1..])
        .stdout(Stdio::null())
        .status()
        .map_err(|error| format!("{} cannot be run: {error}", command[0]))?;
    if status.success() {
        Ok(start.elapsed().as_secs_f64())
    } else {
        Err(format!("{}: {status}", command.join(" ")).into())
    }
}
