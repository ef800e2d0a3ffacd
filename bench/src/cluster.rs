//! Three brokers and their controller, of klamm or of Apache Kafka.

use std::time::{Duration, Instant};

use klamm_harness::{Program, Spec, Up};
use tempfile::TempDir;

use crate::{Client, Result, usage};

/// The heap size in Apache Kafka's start script.
pub(crate) const HEAP_MIB: u32 = 1024;

/// A running cluster, which is killed on drop.
#[derive(Debug)]
pub(crate) enum Cluster {
    /// One `klamm up` process and its data directory.
    Klamm { up: Up, _dir: TempDir },
    /// Three combined nodes.
    Apache(Box<klamm_harness::Cluster>),
}

impl Cluster {
    /// Starts a cluster. Also returns the time until it was ready.
    pub(crate) fn start(program: &Program) -> Result<(Self, Duration)> {
        let dir = tempfile::tempdir()?;
        let start = Instant::now();
        let cluster = match program {
            Program::Klamm(binary) => {
                let data = dir.path().join("data");
                let up = Up::start(binary, &["--dir", &data.to_string_lossy()]);
                Self::Klamm { up, _dir: dir }
            }
            Program::Apache => Self::Apache(Box::new(apache_with_defaults().start())),
        };
        Ok((cluster, start.elapsed()))
    }

    /// Starts Apache Kafka tuned for start-up time: small heaps, few threads, the serial collector
    /// and only the C1 compiler. Also returns the time until it was ready.
    pub(crate) fn start_tuned_apache() -> (Self, Duration) {
        let start = Instant::now();
        let cluster = Self::Apache(Box::new(Spec::combined(3).start()));
        (cluster, start.elapsed())
    }

    pub(crate) fn is_klamm(&self) -> bool {
        matches!(self, Self::Klamm { .. })
    }

    /// Returns the brokers' addresses, separated by commas.
    pub(crate) fn bootstrap(&self) -> String {
        match self {
            Self::Klamm { up, .. } => up.bootstrap.clone(),
            Self::Apache(cluster) => cluster.bootstrap(),
        }
    }

    /// Connects to the first broker.
    pub(crate) async fn connect(&self) -> Result<Client> {
        crate::connect(self.bootstrap().split(',').next().unwrap_or_default()).await
    }

    /// Returns the total CPU time of the processes.
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        self.pids().into_iter().map(usage::cpu_time).sum()
    }

    /// Returns the total resident memory of the processes.
    pub(crate) fn resident_mib(&self) -> Result<f64> {
        self.pids().into_iter().map(usage::resident_mib).sum()
    }

    /// Returns the last lines of the nodes' logs. `klamm up` logs to this process's stderr instead.
    pub(crate) fn tail(&self) -> String {
        match self {
            Self::Klamm { .. } => String::new(),
            Self::Apache(cluster) => cluster.tails(),
        }
    }

    fn pids(&self) -> Vec<u32> {
        match self {
            Self::Klamm { up, .. } => vec![up.process_id()],
            Self::Apache(cluster) => cluster.process_ids(),
        }
    }
}

/// Three combined nodes with the JVM options of Apache Kafka's start script.
pub(crate) fn apache_with_defaults() -> Spec {
    let spec = Spec::combined(3).heap_mib(HEAP_MIB).script_options();
    // Restores Apache Kafka's defaults, which `Spec` lowers.
    let spec = spec.property("num.io.threads", "8");
    spec.property("num.network.threads", "3")
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A graceful shutdown would flush thousands of logs that are about to be deleted.
        if let Self::Klamm { up, .. } = self {
            up.kill();
        }
    }
}
