//! The Linux driver of [`klamm_guard`], which makes every decision.
//!
//! One task steps the state machine, and never blocks: the guard must act while a disk hangs.
//! Other tasks probe the network, threads read `/proc` and reset sockets, and child processes touch
//! the log directories and send the signals.

mod broker;
mod check;
mod claim;
mod config;
mod controllers;
mod coverage;
mod disk;
mod metrics;
mod pause;
mod probe;
mod process;
mod rehearsal;
mod reset;
mod sockets;
mod tasks;
mod wait;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_guard::{Fault, Metadata};
use klamm_server::settings::{GuardedBroker, NodeSettings};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use check::{Finding, Report, check};
pub(crate) use config::{Config, Source};
pub(crate) use disk::serve_probes;
pub(crate) use pause::serve_pauses;
pub(crate) use tasks::lock_memory;

use self::broker::Broker;
use self::claim::Claim;
use self::config::{Credentials, DynamicStores};
use self::controllers::Controllers;
use self::coverage::Coverage;
use self::disk::Disk;
use self::metrics::Metrics;
use self::rehearsal::Rehearsals;
use self::tasks::{Job, now};
use self::wait::Wait;
use crate::ui::errors::Problem;
use crate::ui::interrupt::Interrupt;

/// The interval between two steps. It is halved during a fault.
const TICK: Duration = Duration::from_millis(100);
/// The interval between two checks of the coverage, which visit every partition of the broker.
const COVERAGE_INTERVAL: Duration = Duration::from_secs(5);
/// The age at which the guard reports that its metadata is not current.
const MAX_METADATA_AGE: Duration = Duration::from_secs(5);
/// The interval between two reads of the broker's file while the broker is not running.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Follows a broker through its restarts.
struct Driver {
    config: Arc<Config>,
    reload: Job<Reload>,
    /// The holder that the latest reload was for, and when that ended.
    reloaded: (Option<i32>, Duration),
    credentials: watch::Sender<Credentials>,
    rehearsals: Rehearsals,
    disks: Vec<Disk>,
    /// Present once a log directory has named the cluster.
    controllers: Option<Controllers>,
    broker: Option<Broker>,
    /// Earlier reports of the directory lock's holder are out of date.
    detached_at: Duration,
    /// Why the guard has no process to watch.
    waiting_for: Wait,
    metrics: watch::Sender<Metrics>,
}

/// A new read of the broker's file.
struct Reload {
    /// The process that held the directory lock before the read.
    holder: Option<i32>,
    result: Result<GuardedBroker, Problem>,
}

/// Guards the broker until a signal arrives.
pub(crate) async fn run(config: Config, metrics: Option<SocketAddr>) -> Result<(), Problem> {
    let claim = Claim::acquire(&config.broker)?;
    let (id, timeout, dry_run) = (config.broker.node.id.0, config.timeout, config.dry_run);
    let mut driver = Driver::new(config);
    if let Some(address) = metrics {
        metrics::serve(address, driver.metrics.subscribe()).await?;
    }
    tracing::info!(broker = id, ?timeout, dry_run, "started");
    if let Ok(Err(problem)) = Interrupt::new().race(driver.supervise(claim)).await {
        return Err(problem);
    }
    if driver.metrics.borrow().is_paused {
        tracing::warn!(reason = "the guard is stopping", "resumed the broker");
    }
    tracing::info!("stopped");
    Ok(())
}

impl Driver {
    fn new(config: Config) -> Self {
        Self {
            reload: Job::IDLE,
            reloaded: (None, now()),
            credentials: watch::Sender::new(config.credentials(&DynamicStores::default())),
            rehearsals: Rehearsals::default(),
            disks: start_disks(&config.broker.node),
            controllers: None,
            broker: None,
            detached_at: Duration::ZERO,
            waiting_for: Wait::Pending,
            metrics: watch::Sender::new(Metrics::new(config.dry_run)),
            config: Arc::new(config),
        }
    }

    /// Steps forever, and logs the changes that are not decisions.
    async fn supervise(&mut self, mut claim: Claim) -> Result<!, Problem> {
        let mut obstacle = None;
        let mut has_metadata = true;
        let mut covered = Fault::ALL.map(|_| true);
        let mut topic_warning = None;
        let (started_at, mut checked_at, mut checked_state) = (now(), now(), [false; 3]);
        loop {
            let had_broker = self.broker.is_some();
            self.step().await;
            if let Some(broker) = self.broker.as_ref().filter(|_| !had_broker) {
                claim.update(&self.config.broker)?;
                pause::recover(broker.process());
            }
            let current = self.obstacle();
            if current != obstacle
                && let Some(Wait::Blocked(reason)) = &current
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

            let is_rehearsed = self.rehearsals.failures().is_some();
            let state = [obstacle.is_none(), metadata.is_ok(), is_rehearsed];
            if state == checked_state && now() < checked_at + COVERAGE_INTERVAL {
                continue;
            }
            (checked_at, checked_state) = (now(), state);
            let (coverage, topics) = (coverage::assess(self), coverage::uncovered_topics(self));
            self.metrics
                .send_modify(|it| it.record_coverage(&coverage, topics.len()));
            // The other states have their own log lines.
            if state == [true; 3] {
                log_changes(&coverage, &mut covered);
                let previous =
                    std::mem::replace(&mut topic_warning, coverage::topic_warning(&topics));
                if let Some(reason) = topic_warning.as_ref().filter(|_| topic_warning != previous) {
                    tracing::warn!(reason, "some topics are not covered");
                }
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
            let (node, credentials) = (&self.config.broker.node, self.credentials.subscribe());
            self.controllers = Some(Controllers::start(node, cluster_id, credentials));
        }
        if let Some(controllers) = &self.controllers {
            self.rehearsals
                .advance(&self.config, controllers, &self.credentials);
        }
        // The reported holder may have exited, and left its id to another process.
        let holder = self.holder();
        let is_other = |it: &Broker| holder.as_ref().is_ok_and(|pid| *pid != it.process().pid);
        self.broker
            .take_if(|it| it.epoch().is_none() && is_other(it));
        if self.broker.is_none() {
            self.search(holder);
        }
        let decision = match (&mut self.broker, &self.controllers) {
            (Some(broker), Some(controllers)) => broker.step(&self.disks, controllers),
            _ => Default::default(),
        };
        if decision.is_finished {
            (self.broker, self.detached_at) = (None, now());
            self.waiting_for = Wait::Pending;
        }
        let is_current = self.check_metadata().is_ok();
        self.metrics.send_modify(|metrics| {
            metrics.record(&decision, &self.disks);
            metrics.is_armed = self.broker.as_ref().is_some_and(|it| it.epoch().is_some());
            metrics.has_metadata = is_current;
            metrics.connections_reset += self.broker.as_ref().map_or(0, Broker::take_reset_count);
        });
    }

    /// The process that holds the lock of a log directory.
    fn holder(&self) -> Result<i32, Wait> {
        let reports = self.disks.iter().map(|it| it.holder(self.detached_at));
        let report = reports.flatten().min_by_key(Result::is_err);
        report.ok_or(Wait::Pending)?.map_err(Wait::Blocked)
    }

    /// Attaches to `holder` once the broker's file has been read for that process. The file is also
    /// read while there is no holder, because the next process may use other directories.
    fn search(&mut self, holder: Result<i32, Wait>) {
        let pid = holder.clone().ok();
        if let Err(wait) = holder {
            self.waiting_for = wait;
        }
        if let Some(reload) = self.reload.take().filter(|it| it.holder == pid) {
            self.reloaded = (pid, now());
            if let (Err(reason), Some(_)) = (self.apply(reload), pid) {
                self.waiting_for = Wait::Blocked(reason);
            }
        } else if self.reloaded.0 != pid || now() > self.reloaded.1 + RELOAD_INTERVAL {
            let source = self.config.source.clone();
            self.reload.start(move || Reload {
                holder: pid,
                result: source.load(),
            });
        }
    }

    fn apply(&mut self, reload: Reload) -> Result<(), String> {
        let broker = reload.result.map_err(|problem| problem.to_string())?;
        let has_changed = broker.node != self.config.broker.node;
        if has_changed || reload.holder.is_some() {
            Arc::make_mut(&mut self.config).broker = broker;
            self.rehearsals.restart();
        }
        if has_changed {
            tracing::info!("the broker's settings have changed");
            (self.disks, self.controllers) = (start_disks(&self.config.broker.node), None);
        } else if let Some(pid) = reload.holder {
            let broker = Broker::attach(&self.config, self.credentials.subscribe(), pid);
            self.broker = Some(broker.map_err(|it| format!("failed to open process {pid}: {it}"))?);
        }
        Ok(())
    }

    /// Why the guard is not armed, if it is not.
    fn obstacle(&self) -> Option<Wait> {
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
}

fn start_disks(node: &NodeSettings) -> Vec<Disk> {
    let paths = node.log_dirs.iter();
    paths.map(|path| Disk::start(path, node.id)).collect()
}

fn log_changes(coverage: &Coverage, covered: &mut [bool; 3]) {
    for ((fault, obstacles), was_covered) in coverage.iter().zip(covered) {
        let (fault, count) = (fault.name(), obstacles.len());
        match (
            obstacles.first(),
            std::mem::replace(was_covered, count == 0),
        ) {
            (None, false) => tracing::info!(%fault, "the fault is covered"),
            (Some(reason), true) => {
                tracing::warn!(%fault, reason, obstacles = count, "the fault is not covered");
            }
            _ => {}
        }
    }
}
