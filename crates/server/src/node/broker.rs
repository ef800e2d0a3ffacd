//! A running broker.
//!
//! Each broker has its own tokio runtime, so dropping it stops it like a crash; tests kill brokers this
//! way. Dropping a broker, or cancelling its start, waits for its threads, because the caller may delete
//! or reuse its directories next.

mod observer_thread;
mod start;

use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use klamm_protocol::BrokerId;
use klamm_replica::Brokers as _;
use thiserror::Error;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::StartError;
use super::setup::Homes;
use crate::broker::Published;
use crate::broker::lifecycle::{LifecycleError, Signals, Stage};
use crate::os::joined;
use crate::quorum::StoreError;
use crate::rpc::Tallies;
use crate::settings::BrokerSettings;
use start::{Parts, start};

pub(crate) use start::{Network, Surroundings};

/// How long tasks that hold files are waited for at the end.
const END_TIMEOUT: Duration = Duration::from_secs(30);

/// The same where nobody waits for the end, but a thread is held up by it.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// Connections and fetchers read and write files as they go, which takes no longer than copying to
/// and from memory, most of the time: handing each over to another thread would cost more than that
/// twice over. Where a disk is slow, others of these threads go on.
const MIN_WORKERS: usize = 4;

/// How many threads a broker runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workers {
    /// One for each core, for it has the machine to itself.
    All,
    /// Its share of the cores, as one of so many brokers. A thread that wakes another one for each
    /// request costs more than it brings where other brokers want the core.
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

/// Why a broker stops by itself.
#[derive(Debug, Error)]
pub enum BrokerFatal {
    /// The files of the metadata log are of no use any more.
    #[error("{}{}", .0, .0.next_step())]
    Store(#[from] StoreError),
    /// The controller does not want it.
    #[error(transparent)]
    Lifecycle(#[from] LifecycleError),
}

/// A broker that runs, on threads of its own.
///
/// One that is dropped ends as a crash would end it: nothing is handed over, and its directories are
/// not marked as clean. Nothing of it runs any more afterwards.
#[derive(Debug)]
pub struct BrokerNode {
    shutdown_timeout: Option<Duration>,
    parts: Parts,
    threads: Threads,
}

/// The threads of a broker, also of one whose start nobody waits for any more.
#[derive(Debug)]
struct Threads {
    /// Gone when the node has ended.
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

    /// Does something there, and waits for it.
    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        match &self.runtime {
            Some(runtime) => joined(runtime.spawn(work)).await,
            // Nobody has use for a node that has ended.
            None => pending().await,
        }
    }

    /// Waits until nothing runs there any more, but not for ever.
    fn end(&mut self, limit: Duration) {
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
        // Who drops it may be a task of another runtime, which must not wait for this one.
        let _ = std::thread::spawn(|| runtime.shutdown_timeout(DROP_TIMEOUT)).join();
    }
}

impl BrokerNode {
    /// Starts a broker on formatted directories. Must be called within a tokio runtime.
    ///
    /// When this returns, its ports are taken and its logs are open. [`BrokerNode::ready`] waits until
    /// it serves.
    pub async fn start(settings: BrokerSettings) -> Result<Self, StartError> {
        Self::start_on(settings, Network::default(), Workers::All).await
    }

    /// The same on another network, with other threads.
    pub(crate) async fn start_on(
        settings: BrokerSettings,
        network: Network,
        workers: Workers,
    ) -> Result<Self, StartError> {
        let surroundings = Surroundings {
            homes: Homes::open(&settings.node)?,
            network,
            workers,
            signals: Signals::new(),
            tallies: Tallies::default(),
            shared: None,
        };
        Self::start_in(settings, surroundings).await
    }

    /// The same as a part of a node.
    pub(crate) async fn start_in(
        settings: BrokerSettings,
        surroundings: Surroundings,
    ) -> Result<Self, StartError> {
        let threads = Threads::start(surroundings.workers).map_err(StartError::Thread)?;
        let shutdown_timeout = settings.controlled_shutdown;
        let parts = threads.run(start(settings, surroundings)).await?;
        Ok(Self {
            shutdown_timeout,
            parts,
            threads,
        })
    }

    /// The addresses that the listeners are bound to, in the order of the settings.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.parts.addresses
    }

    /// Waits until the broker serves, or cannot.
    pub async fn ready(&mut self) -> Result<(), BrokerFatal> {
        let mut stage = self.parts.signals.stage.subscribe();
        tokio::select! {
            _ = stage.wait_for(|stage| *stage >= Stage::Running) => Ok(()),
            failed = self.failed() => failed,
        }
    }

    /// Waits until the broker has heard that these are in service.
    pub(crate) async fn sees(&mut self, brokers: &[BrokerId]) -> Result<(), BrokerFatal> {
        let mut published = self.parts.published.clone();
        let all_serve = |published: &Published| {
            let cluster = published.image.cluster();
            brokers.iter().all(|id| cluster.standing(*id).is_some())
        };
        tokio::select! {
            _ = published.wait_for(all_serve) => Ok(()),
            failed = self.failed() => failed,
        }
    }

    /// Waits until the broker stops by itself, and says why. That is said once: who asks again is told at
    /// once that it has ended.
    pub async fn failed(&mut self) -> Result<(), BrokerFatal> {
        if self.has_ended() {
            return Ok(());
        }
        tokio::select! {
            kept = &mut self.parts.keeper.ended => match kept {
                Ok(kept) => Ok(kept?),
                // The node has closed.
                Err(_) => Ok(()),
            },
            _ = &mut self.parts.observed => Ok(self.join_observer()?),
        }
    }

    /// Whether [`BrokerNode::failed`] has said why it stops.
    fn has_ended(&self) -> bool {
        self.parts.keeper.ended.is_terminated() || self.parts.observed.is_terminated()
    }

    /// Has it wait for nobody when it stops: there is no controller any more that could have others lead.
    pub(crate) fn hand_nothing_over(&mut self) {
        self.shutdown_timeout = None;
    }

    /// Stops: others lead what this broker led, if they are there in time, and everything that was
    /// written is on the disk.
    pub async fn stop(mut self) -> Result<(), BrokerFatal> {
        // One that has ended by itself does not speak with the controller any more.
        let limit = self.shutdown_timeout.filter(|_| !self.has_ended());
        let mut stopped = Ok(());
        if let Some(limit) = limit {
            self.parts.signals.shutdown.send_replace(true);
            match timeout(limit, self.failed()).await {
                Ok(outcome) => stopped = outcome,
                Err(_) => tracing::warn!(
                    "others do not lead yet what this broker led; it stops all the same"
                ),
            }
        }
        let _ = self.parts.closing.send(true);
        let replicas = self.parts.replicas.clone();
        // The replicas' own tasks are there.
        self.threads.run(replicas.close()).await;
        let observed = self.join_observer();
        self.end().await;
        stopped?;
        Ok(observed?)
    }

    /// Ends as a crash would end it, and waits until nothing of it runs any more.
    pub async fn kill(mut self) {
        let _ = self.parts.closing.send(true);
        // What it has to say does not count any more.
        let _ = self.join_observer();
        self.end().await;
    }

    async fn end(mut self) {
        let keeper = self.parts.keeper.thread.take();
        let ended = tokio::task::spawn_blocking(move || {
            if let Some(keeper) = keeper {
                // A panic has been told.
                let _ = keeper.join();
            }
            self.threads.end(END_TIMEOUT);
        });
        // It does not panic.
        let _ = ended.await;
    }

    fn join_observer(&mut self) -> Result<(), StoreError> {
        match self.parts.observer.take() {
            Some(observer) => observer.end(),
            None => Ok(()),
        }
    }
}

impl Drop for BrokerNode {
    fn drop(&mut self) {
        // Its parts and threads end when they are dropped, which is next.
        let _ = self.parts.closing.send(true);
    }
}

#[cfg(test)]
mod tests;
