//! A controller node: its files, its task, its listeners.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use klamm_log::LogOptions;
use klamm_metadata::Controller as ControllerRegistration;
use klamm_raft::Endpoint;
use tokio::sync::{mpsc, oneshot, watch};

use super::StartError;
use super::endpoint::Endpoint as HttpEndpoint;
use super::setup::{Home, PLAINTEXT, bind, endpoints, open_store, raft_settings, static_voters};
use crate::broker::Signals;
use crate::controller::{Controller, ControllerService, Fatal, NodeInfo, channels};
use crate::os::{Clock, random_id};
use crate::quorum::shared::{Shared, share};
use crate::quorum::{Durability, Quorum};
use crate::rpc::{Bound, Tallies, listen};
use crate::settings::{ControllerSettings, max_request_memory, supported_features};

/// What a controller knows of the broker that its node is as well.
#[derive(Clone, Debug)]
pub(crate) struct OwnBroker {
    pub(crate) signals: Arc<Signals>,
    /// All connections of the node.
    pub(crate) tallies: Tallies,
}

/// A controller that runs.
#[derive(Debug)]
pub struct ControllerNode {
    addresses: Vec<SocketAddr>,
    http_address: Option<SocketAddr>,
    stop: Option<oneshot::Sender<()>>,
    closing: watch::Sender<bool>,
    thread: Option<JoinHandle<Result<(), Fatal>>>,
    ended: oneshot::Receiver<()>,
    shared: Option<Shared>,
    _home: Arc<Home>,
}

impl ControllerNode {
    /// Starts a controller on a formatted directory. Must be called within a tokio runtime.
    ///
    /// When this returns it listens; it is active as soon as the quorum has elected it.
    pub async fn start(settings: ControllerSettings) -> Result<Self, StartError> {
        let home = Home::open(&settings.node.metadata_log_dir, settings.node.id)?;
        Self::start_in(settings, Arc::new(home), None).await
    }

    /// The same in the directory of a node that may be a broker as well.
    pub(crate) async fn start_in(
        settings: ControllerSettings,
        home: Arc<Home>,
        broker: Option<OwnBroker>,
    ) -> Result<Self, StartError> {
        let options = LogOptions {
            refuse_emptied: true,
            ..settings.metadata_log.options
        };
        let (store, mut start) = open_store(&home, options)?;
        let listeners = &settings.node.controller_listeners;
        let bound = bind(listeners, settings.connections.listen_backlog).await?;
        let http = HttpEndpoint::bind(&settings).await?;
        let endpoints = endpoints(listeners, &bound);
        start.static_voters = static_voters(&settings.node, &endpoints[0].0);
        let raft = klamm_raft::Settings {
            listener: endpoints[0].0.clone(),
            endpoints: endpoints.iter().cloned().collect(),
            ..raft_settings(&settings.node, &home)
        };
        let clock = Clock::start();
        let (disk_events, disk) = mpsc::unbounded_channel();
        let now = clock.now();
        let store = Arc::new(store);
        let own = bound[0].address();
        let shares = || share(Arc::clone(&store), settings.node.id, own);
        let (sharing, shared) = broker.as_ref().map(|_| shares()).unzip();
        let durability = Durability::Flushed;
        let quorum = Quorum::start(raft, start, store, durability, disk_events, now.into());
        let quorum = quorum.map_err(StartError::Thread)?;
        let voters = quorum.raft().voters();
        if !voters.iter().all(|voter| voter.key.id == settings.node.id) || voters.is_empty() {
            return Err(StartError::NotAlone {
                voters: voters.iter().map(|voter| voter.key.id.0).collect(),
                node_id: settings.node.id,
            });
        }

        let node = Arc::new(NodeInfo {
            cluster_id: home.meta.cluster_id.clone(),
            registration: registration(&settings, &endpoints),
            settings,
        });
        let (stop, stopped) = oneshot::channel();
        let (handle, inputs) = channels(clock, disk, stopped);
        let controller = Controller::new(clock, Arc::clone(&node), quorum, sharing);
        let (ended, has_ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name("klamm-controller".into());
        let thread = thread.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .expect("a runtime with a timer needs no resource of the system");
            let outcome = runtime.block_on(controller.run(inputs));
            // The node may be gone already.
            let _ = ended.send(());
            outcome
        });
        let thread = thread.map_err(StartError::Thread)?;
        let (closing, is_closing) = watch::channel(false);
        let addresses = bound.iter().map(Bound::address).collect();
        let http_address = http.as_ref().map(Bound::address);
        let service = ControllerService(handle.clone());
        let tallies = broker.as_ref().map(|broker| broker.tallies.clone());
        let tallies = tallies.unwrap_or_default();
        let connections = &node.settings.connections;
        let memory = max_request_memory(&node.settings.controller.properties);
        listen(bound, &service, connections, memory, &tallies, &is_closing);
        if let Some(http) = http {
            let endpoint = HttpEndpoint::new(handle, tallies, broker.map(|broker| broker.signals));
            tokio::spawn(endpoint.serve(http, is_closing));
        }
        Ok(Self {
            addresses,
            http_address,
            stop: Some(stop),
            closing,
            thread: Some(thread),
            ended: has_ended,
            shared,
            _home: home,
        })
    }

    /// The addresses that the listeners are bound to, in the order of the settings.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The address that the node tells of itself on, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// What the broker of the same node follows, if it is one.
    pub(crate) fn shared(&self) -> Option<Shared> {
        self.shared.clone()
    }

    /// Waits until the controller stops by itself, and says why. That is said once: who asks again is told
    /// at once that it has ended.
    pub async fn failed(&mut self) -> Result<(), Fatal> {
        if !self.has_ended() {
            // The sender is dropped when the thread is gone.
            let _ = (&mut self.ended).await;
        }
        self.join()
    }

    /// Whether [`ControllerNode::failed`] has said why it stops.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_terminated()
    }

    /// Stops: no more connections, and everything that was written is on the disk.
    pub fn stop(mut self) -> Result<(), Fatal> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Fatal> {
        let _ = self.closing.send(true);
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
        self.join()
    }

    fn join(&mut self) -> Result<(), Fatal> {
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(outcome)) => outcome,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl Drop for ControllerNode {
    fn drop(&mut self) {
        // Who wants to know the outcome calls `stop`.
        let _ = self.end();
    }
}

fn registration(
    settings: &ControllerSettings,
    endpoints: &[(String, Endpoint)],
) -> ControllerRegistration {
    let listener = |(name, endpoint): &(String, Endpoint)| {
        let endpoint = klamm_metadata::Endpoint {
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            security_protocol: PLAINTEXT,
        };
        (name.as_str().into(), endpoint)
    };
    let features = supported_features();
    ControllerRegistration {
        id: settings.node.id,
        incarnation: random_id(),
        zk_migration_ready: false,
        listeners: endpoints.iter().map(listener).collect(),
        features: features.map(|(name, range)| (name.into(), range)).collect(),
    }
}
