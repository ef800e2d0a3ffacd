//! `klamm guard`: shortens the failover of the broker on this host.

#[cfg(target_os = "linux")]
mod run;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

#[cfg(target_os = "linux")]
pub(crate) use run::run;

use crate::engines::node::LogLevel;
use crate::ui::{duration, properties};

/// Fail over the broker on this host as soon as it exits, freezes or its disk hangs.
///
/// The guard fences the broker. It also resets the connections of a broker that is frozen or has a
/// hung disk, and stops the latter with SIGSTOP until the disk recovers.
///
/// It acts on a live broker only if every replicated partition keeps its min.insync.replicas, or
/// has all its other replicas in sync. After a disk has hung for 30 s, healthy replicas that wait
/// to join the ISR count too. Each action and each refusal is logged to standard error.
///
/// Run one guard beside each KRaft broker, on Linux, as the broker's user, with CAP_NET_ADMIN and
/// CAP_IPC_LOCK. It reads the broker's own file, and follows the broker through restarts.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm guard --config server.properties --check
  klamm guard --config server.properties --dry-run
  klamm guard --config server.properties --metrics-address 127.0.0.1:9102

Exit status: 0 stopped by a signal, or --check found every fault covered; 1 failure, or a fault is \
not covered; 2 invalid usage.")]
#[cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "only Linux has a guard")
)]
pub(crate) struct GuardArgs {
    /// The broker's properties file.
    #[arg(long, short, value_name = "FILE", required = true)]
    config: Option<PathBuf>,

    /// Set a property, as the broker's own --override does. May be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = properties::parse_entry)]
    overrides: Vec<(String, String)>,

    /// How long a freeze or a hung disk must last before the guard acts, from 1s to 60s.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_timeout)]
    timeout: Duration,

    /// Log the actions without taking them.
    #[arg(long)]
    dry_run: bool,

    /// Verify privileges, credentials, the process and the directories, print which faults are
    /// covered, and exit.
    #[arg(long, conflicts_with_all = ["dry_run", "metrics_address", "log_level"])]
    check: bool,

    /// Serve Prometheus metrics at /metrics on this address.
    #[arg(long, value_name = "IP:PORT")]
    metrics_address: Option<SocketAddr>,

    /// Minimum log level.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: LogLevel,

    /// Run as the child process of a guard that probes this log directory.
    #[arg(long, hide = true, exclusive = true)]
    child_probe: Option<PathBuf>,

    /// Run as the child process of a guard that pauses and resumes this process.
    #[arg(long, hide = true, exclusive = true)]
    child_pause: Option<i32>,
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn run(
    _: &GuardArgs,
    _: &crate::ui::output::Output,
) -> Result<crate::ui::exit::Exit, crate::ui::errors::Problem> {
    let problem = crate::ui::errors::Problem::misuse("klamm guard runs only on Linux");
    Err(problem.next("run it on the broker's Linux host"))
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration::parse(text)?;
    let range = Duration::from_secs(1)..=Duration::from_secs(60);
    match range.contains(&timeout) {
        true => Ok(timeout),
        false => Err("must be from 1s to 60s".to_owned()),
    }
}
