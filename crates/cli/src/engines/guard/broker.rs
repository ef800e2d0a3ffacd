//! Observes one broker process for the state machine, and carries out its decisions.

mod setup;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use klamm_guard::{
    Action, Decision, Event, Fault, Guard, IoSample, Observation, ProcessState, Refusal,
    Responsiveness, SendSample, Settings,
};
use klamm_metadata::BrokerEpoch;
use klamm_protocol::BrokerId;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(super) use self::setup::Setup;
use super::config::{Config, Credentials};
use super::controllers::Controllers;
use super::disk::{self, Disk};
use super::probe::{self, Probe};
use super::process::Process;
use super::reset::{self, Progress, Reset};
use super::tasks::{Job, now};
use super::wait::Wait;

/// A broker process and its guard.
pub(super) struct Broker {
    config: Arc<Config>,
    credentials: watch::Receiver<Credentials>,
    process: Arc<Process>,
    /// Becomes readable when the process has exited.
    exit: AsyncFd<OwnedFd>,
    guard: Guard,
    pub(super) setup: Setup,
    /// Whether the process's exit would kill the guard.
    pub(super) sustains_namespace: bool,
    /// The latest observation.
    seen: Observation,
    /// Whether a fault is in progress, or the guard waits for a read.
    is_alert: bool,
    sends: Job<SendSample>,
    io: Job<IoSample>,
    peers: BTreeMap<BrokerId, Probe>,
    reset: Option<watch::Receiver<Progress>>,
    drain: Arc<AtomicBool>,
    reset_count: Arc<AtomicU64>,
}

impl Broker {
    pub(super) fn attach(
        config: &Arc<Config>,
        credentials: watch::Receiver<Credentials>,
        pid: i32,
    ) -> io::Result<Self> {
        let process = Arc::new(Process::open(pid)?);
        let pidfd = process.as_fd().try_clone_to_owned()?;
        #[allow(
            deprecated,
            reason = "sound with an OwnedFd, and the successor is unsafe"
        )]
        let exit = AsyncFd::with_interest(pidfd, Interest::READABLE)?;
        let settings = Settings {
            broker: config.broker.node.id,
            is_controller: config.broker.node.is_controller(),
            min_isr: config.broker.min_isr,
            heartbeat_interval: config.broker.heartbeat_interval,
            timeout: config.timeout,
            dry_run: config.dry_run,
        };
        Ok(Self {
            exit,
            guard: Guard::new(settings, now()),
            setup: Setup::new(config, &process),
            sustains_namespace: process.sustains_namespace(),
            seen: Observation::default(),
            is_alert: false,
            sends: Job::IDLE,
            io: Job::IDLE,
            peers: BTreeMap::new(),
            reset: None,
            drain: Arc::default(),
            credentials,
            reset_count: Arc::default(),
            config: Arc::clone(config),
            process,
        })
    }

    pub(super) fn process(&self) -> &Process {
        &self.process
    }

    pub(super) fn epoch(&self) -> Option<BrokerEpoch> {
        self.guard.epoch()
    }

    /// Why the guard is not armed, if it is not.
    pub(super) fn obstacle(&self) -> Option<Wait> {
        let unregistered = || Wait::Blocked(Refusal::NotArmed.to_string());
        let obstacle = || self.setup.obstacle().unwrap_or_else(unregistered);
        self.epoch().is_none().then(obstacle)
    }

    /// The rules that would prevent a failover if `fault` happened now.
    pub(super) fn refusals(
        &self,
        fault: Fault,
        is_reachable: impl Fn(BrokerId) -> bool,
    ) -> Vec<Refusal> {
        self.guard.obstacles(fault, &self.seen, is_reachable)
    }

    pub(super) fn dependent_topics(&self) -> Vec<String> {
        self.guard.dependent_topics(&self.seen)
    }

    /// The number of connections that were reset since the previous call.
    pub(super) fn take_reset_count(&self) -> u64 {
        self.reset_count.swap(0, Ordering::Relaxed)
    }

    /// Waits until the next step is due.
    pub(super) async fn wait(&self, tick: Duration) {
        let tick = if self.is_alert { tick / 2 } else { tick };
        match self.seen.process.state {
            ProcessState::Exited => sleep(tick).await,
            _ => drop(timeout(tick, self.exit.readable()).await),
        }
    }

    pub(super) fn step(&mut self, disks: &[Disk], controllers: &Controllers) -> Decision {
        self.observe(disks, controllers);
        let decision = self.guard.step(&self.seen);
        self.setup.pause(decision.pause);
        self.drain.store(decision.drain, Ordering::Relaxed);
        self.set_resetting(decision.reset);
        if let Some(epoch) = decision.fence {
            controllers.fence(epoch);
        }
        if decision.read_metadata {
            controllers.refresh();
        }
        self.probe_peers(&decision.peers);
        self.sample(&decision, disks);
        self.is_alert = decision.fault.is_some() || decision.read_metadata;
        decision.events.iter().for_each(|event| self.log(event));
        decision
    }

    fn observe(&mut self, disks: &[Disk], controllers: &Controllers) {
        let (metadata, quorum) = (controllers.metadata(), controllers.quorum());
        self.guard.set_last_change(controllers.last_change());
        let state = self.state();
        if state == ProcessState::Exited && self.seen.process.state != state {
            tracing::info!(pid = self.process.pid, "the process has exited");
        }
        if state != ProcessState::Exited {
            self.setup.advance(metadata.as_ref(), &self.credentials);
        }
        let progress = self.reset.as_ref().map(|it| it.borrow().clone());
        let progress = progress.unwrap_or(Ok(None));
        let probe = self.setup.probe().map(|it| it.state.borrow());
        let peers = self.peers.iter();
        let peers = peers.filter_map(|(id, it)| Some((*id, it.state.borrow().response?.1)));
        let previous = &mut self.seen.process;
        let process = klamm_guard::Process {
            state,
            probe: probe
                .as_ref()
                .map_or(Responsiveness::Rejected, |it| it.responsiveness),
            metadata_offset: probe.as_ref().and_then(|it| it.response?.1.metadata_offset),
            responded_at: probe.and_then(|it| Some(it.response?.0)),
            sends: self.sends.take().or(previous.sends),
            io: self.io.take().or(previous.io.take()),
            reset_at: progress.clone().ok().flatten(),
            reset_error: progress.err().or(self.setup.reset_error()),
            pause_error: self.setup.pause_error(&quorum),
        };
        self.seen = Observation {
            now: now(),
            process,
            directories: disks.iter().map(Disk::observe).collect(),
            metadata,
            peers: peers.collect(),
            quorum,
        };
    }

    fn state(&self) -> ProcessState {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match self.exit.poll_read_ready(&mut context).is_ready() {
            true => ProcessState::Exited,
            // Only the handling of a fault distinguishes the other states.
            false if self.is_alert => self.process.state(),
            false => ProcessState::Running,
        }
    }

    fn set_resetting(&mut self, is_resetting: bool) {
        match self.setup.probe().filter(|_| is_resetting) {
            None => self.reset = None,
            Some(_) if self.reset.is_some() => {}
            Some(probe) => {
                let reset = Reset {
                    process: Arc::clone(&self.process),
                    ports: self.setup.ports(self.seen.metadata.as_ref()),
                    probe: probe.state.clone(),
                    drain: Arc::clone(&self.drain),
                    count: Arc::clone(&self.reset_count),
                };
                self.reset = Some(reset.start());
            }
        }
    }

    fn probe_peers(&mut self, wanted: &BTreeSet<BrokerId>) {
        self.peers.retain(|id, _| wanted.contains(id));
        let own = &self.config.broker;
        let address = |id| {
            let broker = self.seen.metadata.as_ref()?.image.cluster().broker(id)?;
            probe::peer_address(broker, own)
        };
        for (id, address) in wanted.iter().filter_map(|id| Some((*id, address(*id)?))) {
            let start = || probe::peer(address, self.credentials.clone());
            self.peers.entry(id).or_insert_with(start);
        }
    }

    /// Starts the requested samples. One that fails is no evidence.
    fn sample(&mut self, decision: &Decision, disks: &[Disk]) {
        let log = |error: &io::Error| tracing::debug!(%error, "failed to inspect the process");
        if decision.sample_sends {
            let process = Arc::clone(&self.process);
            self.sends.start(move || {
                let silence = reset::silence(&process).inspect_err(log);
                let silence = silence.ok().flatten().unwrap_or_default();
                SendSample { at: now(), silence }
            });
        }
        if decision.sample_io {
            let process = Arc::clone(&self.process);
            let devices: Vec<_> = disks.iter().map(Disk::device).collect();
            self.io.start(move || IoSample {
                blocked: process
                    .blocked_threads()
                    .inspect_err(log)
                    .unwrap_or_default(),
                device_writes: disk::device_writes(&devices)
                    .inspect_err(log)
                    .unwrap_or_default(),
                at: now(),
            });
        }
    }

    fn log(&self, event: &Event) {
        let (broker, pid) = (self.config.broker.node.id.0, self.process.pid);
        let epoch = self.epoch().map(|epoch| epoch.0);
        match event {
            Event::Armed(_) => tracing::info!(broker, pid, epoch, "armed"),
            Event::Disarmed => {
                tracing::warn!(broker, pid, "disarmed: the registration has changed")
            }
            Event::Acted(action, evidence) => {
                let message = match (action, self.config.dry_run) {
                    (Action::Pause, false) => "paused the broker",
                    (Action::Reset, false) => "resetting the broker's connections",
                    (Action::Fence, false) => "fencing the broker",
                    (Action::Pause, true) => "dry run: would pause the broker",
                    (Action::Reset, true) => "dry run: would reset the broker's connections",
                    (Action::Fence, true) => "dry run: would fence the broker",
                };
                let (fault, evidence) = (evidence.fault().name(), evidence.to_string());
                tracing::warn!(%fault, epoch, evidence, "{message}");
            }
            Event::Refused(refusal, evidence) => {
                let (fault, evidence) = (evidence.fault().name(), evidence.to_string());
                tracing::warn!(%fault, reason = refusal.to_string(), evidence, "not acting");
            }
            Event::Fenced => tracing::info!(epoch, "the broker is fenced"),
            Event::Resumed(why) => tracing::warn!(reason = why.to_string(), "resumed the broker"),
            Event::StoppedResetting => tracing::info!("stopped resetting connections"),
            Event::Ended(fault) => tracing::info!(fault = %fault.name(), "the fault ended"),
        }
    }
}
