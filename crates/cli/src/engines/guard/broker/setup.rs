//! Finds the listener of a new broker process, and proves what the guard can do to that process.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_guard::{Metadata, Quorum};
use klamm_metadata::Endpoint;
use klamm_net::ServerAddress;
use klamm_server::settings;
use rustix::process::{Pid, test_kill_process};
use tokio::sync::watch;

use crate::engines::guard::config::{Config, Credentials};
use crate::engines::guard::pause::Pauser;
use crate::engines::guard::probe::{self, Probe};
use crate::engines::guard::process::Process;
use crate::engines::guard::reset::{self, Listener};
use crate::engines::guard::tasks::{Job, now};
use crate::engines::guard::wait::Wait;

/// The interval between two searches for the listener.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// The interval after which a failed search or proof is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// With a longer fetch timeout, the guard resumes a paused active controller before the other
/// voters have replaced it.
const MAX_FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The guard's access to a broker process.
pub(in crate::engines::guard) struct Setup {
    config: Arc<Config>,
    process: Arc<Process>,
    search: Job<io::Result<Option<Listener>>>,
    /// The inter-broker listener and its probe, or why they are missing.
    listener: Result<(Listener, Probe), Wait>,
    proof: Job<Abilities>,
    pub(in crate::engines::guard) abilities: Option<Abilities>,
    pauser: Result<Pauser, String>,
    next_attempt: Duration,
}

/// What the guard can do to the process.
pub(in crate::engines::guard) struct Abilities {
    pub(in crate::engines::guard) reset: Result<(), String>,
    /// Fails with a warning if clients can fill the listener's accept queue.
    pub(in crate::engines::guard) drain: Result<(), String>,
    pause: Result<(), String>,
}

impl Setup {
    pub(super) fn new(config: &Arc<Config>, process: &Arc<Process>) -> Self {
        Self {
            config: Arc::clone(config),
            process: Arc::clone(process),
            search: Job::IDLE,
            listener: Err(Wait::Pending),
            proof: Job::IDLE,
            abilities: None,
            pauser: Err("the guard has not started its child process".to_owned()),
            next_attempt: Duration::ZERO,
        }
    }

    /// The probe of the broker, once the guard knows what it can do.
    pub(super) fn probe(&self) -> Option<&Probe> {
        let (_, probe) = self.abilities.as_ref().and(self.listener.as_ref().ok())?;
        Some(probe)
    }

    /// Why the process has not responded to a probe, if it has not.
    pub(in crate::engines::guard) fn obstacle(&self) -> Option<Wait> {
        match &self.listener {
            Err(error) => Some(error.clone()),
            Ok(_) if self.abilities.is_some() => None,
            Ok((_, probe)) => Some(Wait::Blocked(match &probe.state.borrow().error {
                Some(error) => format!("the probe failed: {error}"),
                None => "the process has not responded yet".to_owned(),
            })),
        }
    }

    /// Why the broker rejects the probe, if it does.
    pub(in crate::engines::guard) fn probe_error(&self) -> Option<String> {
        let state = self.probe()?.state.borrow();
        state.error.clone()
    }

    pub(super) fn reset_error(&self) -> Option<String> {
        self.abilities.as_ref()?.reset.clone().err()
    }

    /// Why a pause would fail or do harm. Both the decisions and the coverage follow from this.
    pub(super) fn pause_error(&self, quorum: &Quorum) -> Option<String> {
        let denied = self.abilities.as_ref()?.pause.as_ref().err();
        let error = denied.or(self.pauser.as_ref().err()).cloned();
        let node = &self.config.broker.node;
        let is_active = quorum.leader == Some(node.id);
        let too_late = (is_active && node.quorum.fetch_timeout > MAX_FETCH_TIMEOUT).then(|| {
            format!(
                "the other controllers would replace a paused active controller too late; \
                 lower controller.quorum.fetch.timeout.ms to {} on every controller",
                MAX_FETCH_TIMEOUT.as_millis()
            )
        });
        error
            .into_iter()
            .chain(too_late)
            .reduce(|first, second| format!("{first}; also, {second}"))
    }

    /// Begins, renews or ends a pause.
    pub(super) fn pause(&mut self, is_paused: bool) {
        self.use_pauser(|pauser| pauser.set(is_paused));
    }

    /// The ports of the broker's listeners. The registration has those that the file leaves open.
    pub(super) fn ports(&self, metadata: Option<&Metadata>) -> BTreeSet<u16> {
        let node = &self.config.broker.node;
        let registration = metadata.and_then(|it| it.image.cluster().broker(node.id));
        let endpoints = registration.into_iter().flat_map(|it| &it.listeners);
        let is_fixed = |name: &str| {
            let mut listeners = node.broker_listeners.iter();
            listeners.any(|it| it.name == name && it.port != 0)
        };
        let registered = endpoints.filter(|(name, _)| !is_fixed(name));
        let configured = node.broker_listeners.iter().map(|it| it.port);
        let mut ports: BTreeSet<_> = configured.chain(registered.map(|it| it.1.port)).collect();
        ports.retain(|port| node.controller_listeners.iter().all(|it| it.port != *port));
        ports
    }

    /// Collects the results of the background jobs, and starts the next one.
    pub(super) fn advance(
        &mut self,
        metadata: Option<&Metadata>,
        credentials: &watch::Receiver<Credentials>,
    ) {
        let own = &self.config.broker;
        let configured = &own.inter_broker_listener;
        let registration = metadata.and_then(|it| it.image.cluster().broker(own.node.id));
        let registered = registration.and_then(|it| it.listeners.get(&*configured.name));
        if let Some(found) = self.search.take() {
            self.next_attempt = now()
                + match found {
                    Ok(Some(_)) => Duration::ZERO,
                    Ok(None) => SEARCH_INTERVAL,
                    Err(_) => RETRY_INTERVAL,
                };
            self.listener = self.explain(found).map_err(Wait::Blocked).map(|listener| {
                let advertised = advertised(configured, registered, &listener);
                let probe = probe::own(listener.address(), advertised, credentials.clone());
                (listener, probe)
            });
        }
        let ip: Option<IpAddr> = configured.host.as_ref().and_then(|it| it.parse().ok());
        let port = match configured.port {
            0 => registered.map(|it| it.port),
            port => Some(port),
        };
        if let Some(abilities) = self.proof.take() {
            if let (Err(warning), Ok(()), None) =
                (&abilities.drain, &abilities.reset, &self.abilities)
            {
                tracing::warn!("{warning}");
            }
            self.abilities = Some(abilities);
            self.start_pauser();
        }
        if now() < self.next_attempt {
            return;
        }
        let process = Arc::clone(&self.process);
        match &self.listener {
            Err(_) => self.search.start(move || {
                let listeners = reset::listeners(&process, &port.into_iter().collect())?;
                // An IPv4 and an IPv6 listener may share a port.
                let is_other = |it: &Listener| Some(it.socket.local().ip()) != ip;
                Ok(listeners.into_iter().min_by_key(is_other))
            }),
            Ok((_, probe)) if !probe.state.borrow().is_accepted => {}
            Ok((listener, _)) => {
                self.next_attempt = now() + RETRY_INTERVAL;
                let is_proven = |it: &Abilities| it.reset.is_ok() && it.pause.is_ok();
                if !self.abilities.as_ref().is_some_and(is_proven) {
                    let listener = listener.clone();
                    self.proof.start(move || prove(&process, &listener));
                } else {
                    self.use_pauser(Pauser::check);
                    self.start_pauser();
                }
            }
        }
    }

    fn start_pauser(&mut self) {
        if self.pauser.is_err() {
            let pauser = Pauser::start(&self.process);
            self.pauser = pauser.map_err(|it| format!("failed to start a child process: {it}"));
        }
    }

    fn use_pauser(&mut self, operation: impl FnOnce(&mut Pauser) -> io::Result<()>) {
        if let Ok(Err(error)) = self.pauser.as_mut().map(operation) {
            self.pauser = Err(format!("the guard's child process has failed: {error}"));
        }
    }

    fn explain(&self, found: io::Result<Option<Listener>>) -> Result<Listener, String> {
        let (pid, name) = (
            self.process.pid,
            &self.config.broker.inter_broker_listener.name,
        );
        match found {
            Ok(Some(listener)) => Ok(listener),
            Ok(None) => Err(format!(
                "process {pid} has not opened listener {name} in the guard's network namespace"
            )),
            Err(error) => Err(format!(
                "failed to list the sockets of process {pid}: {error}; \
                 run the guard as the broker's user and group, or grant it CAP_SYS_PTRACE"
            )),
        }
    }
}

/// The name that the listener's certificate and Kerberos principal must have.
fn advertised(
    configured: &settings::Listener,
    registered: Option<&Endpoint>,
    listener: &Listener,
) -> ServerAddress {
    let own_name = || {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    };
    let registered = registered.map(|it| it.host.to_string());
    let host = configured.advertised_host.clone().or(registered);
    ServerAddress::new(host.unwrap_or_else(own_name), listener.address().port())
}

fn prove(process: &Process, listener: &Listener) -> Abilities {
    let reset = listener.prove_reset();
    let backlog = listener.socket.backlog;
    let drain = listener.copy(process).map(drop).map_err(|error| {
        format!(
            "the guard cannot drain the broker's accept queue ({error}), so more than {backlog} \
             clients may wait for their connection timeout after a reset; \
             grant it CAP_SYS_PTRACE, or raise socket.listen.backlog.size"
        )
    });
    let signal = match Pid::from_raw(process.pid).map_or(Ok(()), test_kill_process) {
        _ if process.pid == 1 => Err("PID 1 ignores SIGSTOP from its own namespace; \
             share a PID namespace that has another first process"
            .to_owned()),
        Err(error) => Err(format!(
            "it may not signal the process: {error}; run it as the broker's user"
        )),
        Ok(()) => Ok(()),
    };
    let parent = process.stopping_parent().map_or(Ok(()), |name| {
        Err(format!(
            "its parent, {name}, would stay stopped and miss the broker's exit; \
             start the broker with systemd's User= or with setpriv"
        ))
    });
    let threads = process.check_threads();
    let threads = threads.map_err(|error| format!("failed to inspect the threads: {error}"));
    Abilities {
        reset,
        drain,
        pause: signal.and(parent).and(threads),
    }
}
