//! Time and memory of a whole process.
//!
//! The kernel reports only the peak memory over all children of a process. Every sample therefore
//! has a small parent of its own: this program again, started with [`MARKER`].

use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use klamm_harness::java::Java;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

use crate::Result;
use crate::usage::anonymous_mib;

/// The first argument of the process that measures one sample.
const MARKER: &str = "--measure-one";
const APACHE_TOOL: &str = "org.apache.kafka.tools.LeaderElectionCommand";

/// The cost of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// The wall-clock time from start to exit.
    pub(crate) milliseconds: f64,
    /// The peak resident set size.
    pub(crate) mebibytes: f64,
    /// The user and system CPU time.
    pub(crate) cpu_milliseconds: f64,
}

/// Runs a command and measures it.
pub(crate) fn sample(command: &[String], arguments: &[&str]) -> Result<Sample> {
    let this = std::env::current_exe()?;
    let output = Command::new(this)
        .arg(MARKER)
        .args(command)
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("{} failed", command.join(" ")).into());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.split_whitespace().map(str::parse::<f64>);
    match (numbers.next(), numbers.next(), numbers.next()) {
        (Some(Ok(milliseconds)), Some(Ok(kibibytes)), Some(Ok(cpu_milliseconds))) => Ok(Sample {
            milliseconds,
            mebibytes: kibibytes / 1024.0,
            cpu_milliseconds,
        }),
        _ => Err(format!("no measurement in {text:?}").into()),
    }
}

/// Runs a command, and returns its highest [anonymous memory](anonymous_mib). The kernel keeps no
/// such peak, so this polls, and its run must not be timed.
pub(crate) fn peak_anonymous_mib(command: &[String], arguments: &[&str]) -> Result<f64> {
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()?;

    let mut peak: f64 = 0.0;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(peak),
            Some(_) => return Err(format!("{} failed", command.join(" ")).into()),
            // A process that is exiting has no memory.
            None => peak = peak.max(anonymous_mib(child.id()).unwrap_or_default()),
        }
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Runs a command with `--output json`, and returns its report.
pub(crate) fn json_report(command: &[String]) -> Result<serde_json::Value> {
    let output = Command::new(&command[0])
        .args(&command[1..])
        .args(["--output", "json"])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("{} failed", command.join(" ")).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// If this process was started with [`MARKER`], measures the command that follows it.
pub(crate) fn run_as_measuring_parent() -> Option<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [marker, program, arguments @ ..] if marker == MARKER => Some(measure(program, arguments)),
        _ => None,
    }
}

/// Runs the command, and prints its milliseconds, peak memory in KiB and CPU milliseconds.
fn measure(program: &str, arguments: &[String]) -> ExitCode {
    let start = Instant::now();
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let milliseconds = start.elapsed().as_secs_f64() * 1e3;
    let (Ok(output), Ok(usage)) = (output, getrusage(UsageWho::RUSAGE_CHILDREN)) else {
        return ExitCode::FAILURE;
    };
    if !output.status.success() {
        eprintln!("{}", String::from_utf8_lossy(&output.stdout));
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        return ExitCode::FAILURE;
    }
    let cpu = (usage.user_time() + usage.system_time()).num_milliseconds();
    println!("{milliseconds} {} {cpu}", usage.max_rss());
    ExitCode::SUCCESS
}

pub(crate) fn klamm_tool(subcommand: &str) -> Vec<String> {
    let binary = klamm_harness::binary().display().to_string();
    vec![binary, subcommand.to_owned()]
}

/// Apache Kafka's election tool.
pub(crate) fn apache_tool() -> Vec<String> {
    apache_command(APACHE_TOOL)
}

/// One of Apache Kafka's tools, with the options of its own start script.
pub(crate) fn apache_command(class: &str) -> Vec<String> {
    words(&Java::prepared().command_with_script_options(class, &["-Xmx256M"]))
}

fn words(command: &Command) -> Vec<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}
