//! The Linux driver of [`klamm_guard`], which makes every decision.
//!
//! One task steps the state machine, and never blocks: the guard must act while a disk hangs.
//! Other tasks probe the network, threads read `/proc` and reset sockets, and child processes touch
//! the log directories and send the signals.

mod broker;
mod check;
mod controllers;
mod disk;
mod metrics;
mod pause;
mod probe;
mod process;
mod reset;
mod sockets;
mod tasks;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use klamm_guard::{Fault, Metadata};
use klamm_server::settings::GuardedBroker;
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use check::{Finding, Report, check};
pub(crate) use disk::serve_probes;
pub(crate) use pause::serve_pauses;

use self::broker::Broker;
use self::controllers::Controllers;
use self::disk::Disk;
use self::metrics::Metrics;
use self::tasks::now;
use crate::ui::errors::Problem;
use crate::ui::interrupt::Interrupt;

/// The interval between two steps. It is halved during a fault.
const TICK: Duration = Duration::from_millis(100);
/// The interval between two checks of the coverage, which visit every partition of the broker.
const COVERAGE_INTERVAL: Duration = Duration::from_secs(5);
/// The age at which the guard reports that its metadata is not current.
const MAX_METADATA_AGE: Duration = Duration::from_secs(5);

/// The guard's configuration.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) broker: GuardedBroker,
    pub(crate) timeout: Duration,
    pub(crate) dry_run: bool,
}

/// For each fault, why the guard could not act on it now, if it could not.
type Coverage = [(Fault, Result<(), String>); 3];

/// Follows a broker through its restarts.
struct Driver {
    config: Arc<Config>,
    disks: Vec<Disk>,
    /// Present once a log directory has named the cluster.
    controllers: Option<Controllers>,
    broker: Option<Broker>,
    /// Earlier reports of the directory lock's holder are out of date.
    detached_at: Duration,
    /// Why the guard has no process to watch.
    waiting_for: String,
    metrics: watch::Sender<Metrics>,
}

/// Guards the broker until a signal arrives.
pub(crate) async fn run(config: Config, metrics: Option<SocketAddr>) -> Result<(), Problem> {
    let _claim = claim(&config.broker)?;
    let (id, timeout, dry_run) = (config.broker.node.id.0, config.timeout, config.dry_run);
    let mut driver = Driver::new(config);
    if let Some(address) = metrics {
        metrics::serve(address, driver.metrics.subscribe()).await?;
    }
    tracing::info!(broker = id, ?timeout, dry_run, "started");
    let _ = Interrupt::new().race(driver.supervise()).await;
    if driver.metrics.borrow().is_paused {
        tracing::warn!(reason = "the guard is stopping", "resumed the broker");
    }
    tracing::info!("stopped");
    Ok(())
}

/// Excludes other guards of this broker for as long as the returned socket is open. A name in the
/// abstract namespace needs no disk, and is released with the process.
fn claim(broker: &GuardedBroker) -> Result<UnixDatagram, Problem> {
    let (id, listener) = (broker.node.id, &broker.inter_broker_listener);
    let mut hasher = DefaultHasher::new();
    match listener.port {
        0 => broker.node.log_dirs.hash(&mut hasher),
        port => (&listener.host, port).hash(&mut hasher),
    }
    let name = format!("klamm-guard/{id}/{:x}", hasher.finish());
    let address = net::SocketAddr::from_abstract_name(name);
    let bound = address.and_then(|address| UnixDatagram::bind_addr(&address));
    bound.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            Problem::failure(format!("another guard is already running for broker {id}"))
                .next("stop that guard first; --check can run beside it")
        }
        _ => Problem::failure("failed to check for another guard").because(error.to_string()),
    })
}

impl Driver {
    fn new(config: Config) -> Self {
        let node = &config.broker.node;
        let disks = node.log_dirs.iter().map(|path| Disk::start(path, node.id));
        Self {
            disks: disks.collect(),
            controllers: None,
            broker: None,
            detached_at: Duration::ZERO,
            waiting_for: String::new(),
            metrics: watch::Sender::new(Metrics::new(config.dry_run)),
            config: Arc::new(config),
        }
    }

    /// Steps forever, and logs the changes that are not decisions.
    async fn supervise(&mut self) {
        let mut obstacle = None;
        let mut has_metadata = true;
        let mut covered = Fault::ALL.map(|_| true);
        let (started_at, mut checked_at, mut checked_state) = (now(), now(), (false, false));
        loop {
            let had_broker = self.broker.is_some();
            self.step().await;
            if let Some(broker) = self.broker.as_ref().filter(|_| !had_broker) {
                pause::recover(broker.process());
            }
            let current = self.obstacle();
            if current != obstacle
                && let Some(reason) = current.as_deref().filter(|it| !it.is_empty())
            {
                tracing::info!(reason, "waiting for the broker");
            }
            obstacle = current;

            let metadata = self.check_metadata();
            if now() > started_at + MAX_METADATA_AGE
                && std::mem::replace(&mut has_metadata, metadata.is_ok()) != metadata.is_ok()
            {
                match &metadata {
                    Ok(_) => tracing::info!("the metadata is current"),
                    Err(error) => tracing::warn!(error, "failed to read the metadata log"),
                }
            }

            let state = (obstacle.is_none(), metadata.is_ok());
            if state == checked_state && now() < checked_at + COVERAGE_INTERVAL {
                continue;
            }
            (checked_at, checked_state) = (now(), state);
            let coverage = self.coverage();
            self.metrics.send_modify(|it| it.record_coverage(&coverage));
            // The other states have their own log lines.
            if state == (true, true) {
                log_changes(&coverage, &mut covered);
            }
        }
    }

    /// Waits for the next tick, or for the broker to exit, and takes one step.
    async fn step(&mut self) {
        match &self.broker {
            Some(broker) => broker.wait(TICK).await,
            None => sleep(TICK).await,
        }
        let cluster_id = self.disks.iter().find_map(|it| it.identity());
        if let Some(cluster_id) = cluster_id.map(|it| it.cluster_id)
            && self.controllers.as_ref().map(Controllers::cluster_id) != Some(&cluster_id)
        {
            self.controllers = Some(Controllers::start(&self.config.broker, cluster_id));
        }
        // The reported holder may have exited, and left its id to another process.
        let holder = self
            .disks
            .iter()
            .find_map(|it| it.holder(self.detached_at)?.ok());
        let is_other = |it: &Broker| holder.is_some_and(|pid| pid != it.process().pid);
        self.broker
            .take_if(|it| it.epoch().is_none() && is_other(it));
        if self.broker.is_none() {
            match self.attach() {
                Ok(broker) => self.broker = Some(broker),
                Err(reason) => self.waiting_for = reason,
            }
        }
        let decision = match (&mut self.broker, &self.controllers) {
            (Some(broker), Some(controllers)) => broker.step(&self.disks, controllers),
            _ => Default::default(),
        };
        if decision.is_finished {
            (self.broker, self.detached_at) = (None, now());
            self.waiting_for.clear();
        }
        let is_current = self.check_metadata().is_ok();
        self.metrics.send_modify(|metrics| {
            metrics.record(&decision, &self.disks);
            metrics.is_armed = self.broker.as_ref().is_some_and(|it| it.epoch().is_some());
            metrics.has_metadata = is_current;
            metrics.connections_reset += self.broker.as_ref().map_or(0, Broker::take_reset_count);
        });
    }

    /// Opens the process that holds the lock of a log directory. The error is empty until a
    /// directory has reported.
    fn attach(&self) -> Result<Broker, String> {
        let reports = self.disks.iter().map(|it| it.holder(self.detached_at));
        let reports: Vec<_> = reports.flatten().collect();
        let report = reports.iter().find(|it| it.is_ok()).or(reports.first());
        let pid = report.cloned().ok_or_else(String::new)??;
        Broker::attach(&self.config, pid)
            .map_err(|error| format!("failed to open process {pid}: {error}"))
    }

    /// Why the guard is not armed, if it is not.
    fn obstacle(&self) -> Option<String> {
        match &self.broker {
            Some(broker) => broker.obstacle(),
            None => Some(self.waiting_for.clone()),
        }
    }

    /// The metadata if it is current, or why it is not.
    fn check_metadata(&self) -> Result<Metadata, String> {
        let controllers = self.controllers.as_ref();
        let controllers = controllers.ok_or("no log directory names the cluster")?;
        let is_current = |it: &Metadata| now() < it.as_of + MAX_METADATA_AGE;
        let metadata = controllers.metadata().filter(is_current);
        metadata.ok_or_else(|| controllers.errors())
    }

    fn coverage(&self) -> Coverage {
        let check = |fault| {
            let broker = self.broker.as_ref().ok_or("the broker is not running")?;
            broker.check_coverage(fault)?;
            let failed = self.disks.iter().find_map(Disk::write_error);
            failed
                .filter(|_| fault == Fault::HungDisk)
                .map_or(Ok(()), Err)
        };
        Fault::ALL.map(|fault| (fault, check(fault)))
    }
}

fn log_changes(coverage: &Coverage, covered: &mut [bool; 3]) {
    for ((fault, result), was_covered) in coverage.iter().zip(covered) {
        let fault = fault.name();
        match (result, std::mem::replace(was_covered, result.is_ok())) {
            (Ok(()), false) => tracing::info!(%fault, "the fault is covered"),
            (Err(reason), true) => tracing::warn!(%fault, reason, "the fault is not covered"),
            _ => {}
        }
    }
}
