//! A running broker.
//!
//! Each broker has its own tokio runtime. Dropping a broker therefore stops it as if it had
//! crashed, which is how tests kill brokers. The drop blocks until the broker's threads exit,
//! because the caller may delete or reuse the directories next. Cancelling a broker's startup
//! blocks in the same way.

mod observer_thread;
mod start;

use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use klamm_log::Fsync;
use klamm_protocol::BrokerId;
use klamm_replica::Brokers as _;
use thiserror::Error;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use super::StartError;
use super::dirs::LockedDirs;
use crate::broker::lifecycle::{LifecycleError, Signals, Stage};
use crate::broker::replicas::{DiskStall, Replicas};
use crate::broker::{ControllerChannel, Published};
use crate::os::joined;
use crate::quorum::StoreError;
use crate::rpc::ListenerRegistry;
use crate::settings::{BrokerSettings, DynamicConfigError};
use start::{Components, start};

pub(crate) use start::{BrokerContext, Network};

/// How long shutdown waits for tasks that hold files.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long dropping a broker waits for its tasks. Shorter than `SHUTDOWN_TIMEOUT`, because it
/// blocks the dropping thread.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// The minimum number of worker threads with `Workers::All`. The minimum keeps some workers serving
/// requests while a slow disk blocks others. Workers can block because connections and fetchers do
/// file I/O directly on them. A page cache access costs less than a handoff to another thread.
const MIN_WORKERS: usize = 4;

/// How many threads a broker runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workers {
    /// One worker thread per core, and at least `MIN_WORKERS`. This suits a broker that has the
    /// machine to itself.
    All,
    /// The given number of brokers share the machine, and each gets worker threads for an equal
    /// share of the cores. More threads would only add wakeups, because the brokers compete for the
    /// same cores.
    OneOf(usize),
}

impl Workers {
    fn count(self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        match self {
            Self::All => cores.max(MIN_WORKERS),
            Self::OneOf(brokers) => (cores / brokers.max(1)).max(1),
        }
    }
}

/// A fatal error of a broker.
#[derive(Debug, Error)]
pub enum BrokerFatal {
    /// The metadata log cannot be read, written or replayed.
    #[error("{}{}", .0, .0.next_step())]
    Store(#[from] StoreError),
    /// The broker cannot register with the controller, or cannot stay in the cluster.
    #[error(transparent)]
    Lifecycle(#[from] LifecycleError),
    /// The broker's stored dynamic configs cannot be applied.
    #[error(transparent)]
    DynamicConfigs(#[from] DynamicConfigError),
}

/// A running broker, with its own threads.
///
/// Dropping the broker stops its threads like a crash: there is no controlled shutdown, and its
/// directories are not marked clean.
#[derive(Debug)]
pub struct BrokerNode {
    shutdown_timeout: Option<Duration>,
    components: Components,
    threads: Threads,
}

/// Owns the broker's tokio runtime. Dropping this value shuts the runtime down, even if the
/// broker's startup was cancelled.
#[derive(Debug)]
struct Threads {
    /// The broker's tokio runtime; `None` after shutdown.
    runtime: Option<Runtime>,
}

impl Threads {
    fn start(workers: Workers) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("klamm-broker")
            .worker_threads(workers.count())
            .enable_all()
            .build()?;
        let runtime = Some(runtime);
        Ok(Self { runtime })
    }

    /// Runs a future on the runtime and waits for it.
    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        match &self.runtime {
            Some(runtime) => joined(runtime.spawn(work)).await,
            // Shutdown consumes the node, so no caller gets here.
            None => pending().await,
        }
    }

    /// Shuts the runtime down, waiting at most `limit`.
    fn shut_down(&mut self, limit: Duration) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(limit);
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        // Tokio forbids a blocking shutdown from within a task, and the caller may be one.
        let _ = std::thread::spawn(|| runtime.shutdown_timeout(DROP_TIMEOUT)).join();
    }
}

impl BrokerNode {
    /// Starts a broker on formatted directories. Must be called within a tokio runtime.
    ///
    /// Returns once the listeners are bound and the logs are open. [`BrokerNode::ready`] waits
    /// until the broker serves requests.
    pub async fn start(settings: BrokerSettings) -> Result<Self, StartError> {
        Self::start_on(settings, Network::default(), Workers::All, Fsync::Enabled).await
    }

    /// Starts a broker with a custom network layer, worker thread count and durability. An embedded
    /// cluster uses this to override the defaults.
    pub(crate) async fn start_on(
        settings: BrokerSettings,
        network: Network,
        workers: Workers,
        fsync: Fsync,
    ) -> Result<Self, StartError> {
        let context = BrokerContext {
            locked_dirs: LockedDirs::open(&settings.node, fsync)?,
            network,
            workers,
            signals: Signals::new(),
            listener_registry: ListenerRegistry::default(),
            shared: None,
        };
        Self::start_in(settings, context).await
    }

    /// Starts a broker with resources that it may share with a controller.
    pub(crate) async fn start_in(
        settings: BrokerSettings,
        context: BrokerContext,
    ) -> Result<Self, StartError> {
        let threads = Threads::start(context.workers).map_err(StartError::Thread)?;
        let shutdown_timeout = settings.controlled_shutdown;
        let components = threads.run(start(settings, context)).await?;
        Ok(Self {
            shutdown_timeout,
            components,
            threads,
        })
    }

    /// The addresses that the listeners are bound to, in the order of the settings.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.components.addresses
    }

    /// The address of the health and metrics endpoint, if one is configured.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.components.http_address
    }

    /// Opens a channel to the active controller, with this broker's credentials.
    pub(crate) fn controller_channel(&self) -> ControllerChannel {
        self.components.controllers.channel()
    }

    /// Subscribes to this broker's metadata.
    pub(crate) fn published(&self) -> watch::Receiver<Published> {
        self.components.published.clone()
    }

    pub(crate) fn replicas(&self) -> &Replicas {
        &self.components.replicas
    }

    pub(crate) fn disk_stall(&self) -> &DiskStall {
        self.components.replicas.disk_stall()
    }

    /// Waits until the broker serves requests or fails.
    pub async fn ready(&mut self) -> Result<(), BrokerFatal> {
        let mut stage = self.components.signals.stage.subscribe();
        tokio::select! {
            _ = stage.wait_for(|stage| *stage >= Stage::Running) => Ok(()),
            failed = self.failed() => failed,
        }
    }

    /// Waits until this broker's metadata shows the given brokers as active.
    pub(crate) async fn wait_for_brokers(
        &mut self,
        brokers: &[BrokerId],
    ) -> Result<(), BrokerFatal> {
        let mut published = self.published();
        let all_serve = |published: &Published| {
            let cluster = published.image.cluster();
            brokers.iter().all(|id| cluster.standing(*id).is_some())
        };
        tokio::select! {
            _ = published.wait_for(all_serve) => Ok(()),
            failed = self.failed() => failed,
        }
    }

    /// Waits until the broker exits on its own and returns the cause. Later calls return `Ok`
    /// immediately.
    pub async fn failed(&mut self) -> Result<(), BrokerFatal> {
        if self.has_exited() {
            return Ok(());
        }
        tokio::select! {
            result = &mut self.components.lifecycle.exited => match result {
                Ok(result) => Ok(result?),
                // The node has shut down.
                Err(_) => Ok(()),
            },
            _ = &mut self.components.observer_exit => Ok(self.join_observer()?),
            Some(error) = self.components.config_error.recv() => {
                let _ = self.components.closing.send(true);
                Err(error.into())
            }
        }
    }

    /// Whether the broker has exited and [`BrokerNode::failed`] has already reported the exit.
    fn has_exited(&self) -> bool {
        self.components.lifecycle.exited.is_terminated()
            || self.components.observer_exit.is_terminated()
    }

    /// Makes the broker stop without a controlled shutdown. Use this when no controller is
    /// available to move partition leadership.
    pub(crate) fn skip_controlled_shutdown(&mut self) {
        self.shutdown_timeout = None;
    }

    /// Shuts down gracefully: moves leadership to other brokers, within the controlled shutdown
    /// timeout, and flushes all logs.
    pub async fn stop(mut self) -> Result<(), BrokerFatal> {
        self.disk_stall().set(false);
        // A failed broker no longer sends heartbeats.
        let limit = self.shutdown_timeout.filter(|_| !self.has_exited());
        let mut stopped = Ok(());
        if let Some(limit) = limit {
            self.components.signals.shutdown.send_replace(true);
            match timeout(limit, self.failed()).await {
                Ok(outcome) => stopped = outcome,
                Err(_) => tracing::warn!("controlled shutdown timed out; stopping anyway"),
            }
        }
        let _ = self.components.closing.send(true);
        let replicas = self.components.replicas.clone();
        // The replicas' tasks run on the broker's runtime.
        self.threads.run(replicas.close()).await;
        let observer_exit = self.join_observer();
        self.shut_down().await;
        stopped?;
        Ok(observer_exit?)
    }

    /// Stops the broker like a crash and waits for its threads.
    pub async fn kill(mut self) {
        let _ = self.components.closing.send(true);
        // A killed broker reports no errors.
        let _ = self.join_observer();
        self.shut_down().await;
    }

    async fn shut_down(mut self) {
        let lifecycle = self.components.lifecycle.thread.take();
        let exited = tokio::task::spawn_blocking(move || {
            if let Some(lifecycle) = lifecycle {
                // The panic hook has already reported any panic.
                let _ = lifecycle.join();
            }
            self.threads.shut_down(SHUTDOWN_TIMEOUT);
        });
        // The closure does not panic.
        let _ = exited.await;
    }

    fn join_observer(&mut self) -> Result<(), StoreError> {
        match self.components.observer.take() {
            Some(observer) => observer.shut_down(),
            None => Ok(()),
        }
    }
}

impl Drop for BrokerNode {
    fn drop(&mut self) {
        // Dropping the fields then stops the threads.
        let _ = self.components.closing.send(true);
    }
}

#[cfg(test)]
mod tests;
