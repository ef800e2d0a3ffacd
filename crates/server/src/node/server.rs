//! A node with the roles in `process.roles`.

use std::net::SocketAddr;
use std::sync::Arc;

use klamm_log::Fsync;
use thiserror::Error;

use super::broker::BrokerContext;
use super::controller::LocalBroker;
use super::dirs::LockedDirs;
use super::{BrokerFatal, BrokerNode, ControllerNode, Network, StartError, Workers};
use crate::broker::Signals;
use crate::controller::Fatal;
use crate::rpc::ListenerRegistry;
use crate::settings::{BrokerSettings, ControllerSettings, ServerSettings};

/// A fatal error of a node.
#[derive(Debug, Error)]
pub enum ServerFatal {
    /// The controller failed.
    #[error(transparent)]
    Controller(#[from] Fatal),
    /// The broker failed.
    #[error(transparent)]
    Broker(#[from] BrokerFatal),
}

/// A running node: a controller, a broker, or both in one process.
///
/// A combined node has one metadata log, which the controller writes and the broker reads. If
/// either role fails, the node fails.
///
/// Dropping the node stops it like a crash.
#[derive(Debug)]
pub struct ServerNode {
    /// The node's broker, if any. This field is dropped before the controller, because the broker
    /// needs the controller while shutting down.
    broker: Option<BrokerNode>,
    controller: Option<ControllerNode>,
}

impl ServerNode {
    /// Starts a node on formatted directories. Must be called within a tokio runtime.
    ///
    /// Returns once the listeners are bound. [`ServerNode::ready`] waits until the broker serves
    /// requests.
    pub async fn start_secured(settings: ServerSettings) -> Result<Self, StartError> {
        match settings {
            ServerSettings::Controller(settings) => Ok(Self {
                controller: Some(ControllerNode::start(*settings).await?),
                broker: None,
            }),
            ServerSettings::Broker(settings) => Ok(Self {
                broker: Some(BrokerNode::start(*settings).await?),
                controller: None,
            }),
            ServerSettings::Combined { controller, broker } => {
                Self::start_combined(*controller, *broker).await
            }
        }
    }

    async fn start_combined(
        controller: ControllerSettings,
        broker: BrokerSettings,
    ) -> Result<Self, StartError> {
        let locked_dirs = LockedDirs::open(&broker.node, Fsync::Enabled)?;
        let own = LocalBroker {
            signals: Signals::new(),
            listener_registry: ListenerRegistry::default(),
        };
        let locked = Arc::clone(&locked_dirs.metadata);
        let LocalBroker {
            signals,
            listener_registry,
        } = own.clone();
        let controller = ControllerNode::start_in(
            controller,
            locked,
            Some(own),
            Network::default().connector,
            None,
        )
        .await?;
        let mut node = Self {
            controller: Some(controller),
            broker: None,
        };
        let context = BrokerContext {
            locked_dirs,
            network: Network::default(),
            workers: Workers::All,
            signals,
            listener_registry,
            shared: node.controller.as_ref().and_then(ControllerNode::shared),
        };
        match BrokerNode::start_in(broker, context).await {
            Ok(broker) => {
                node.broker = Some(broker);
                Ok(node)
            }
            Err(error) => {
                node.kill().await;
                Err(error)
            }
        }
    }

    /// The bound addresses of the broker's listeners, in configuration order. Empty without a
    /// broker.
    pub fn broker_addresses(&self) -> &[SocketAddr] {
        self.broker.as_ref().map_or(&[], BrokerNode::addresses)
    }

    /// The bound addresses of the controller's listeners. Empty without a controller.
    pub fn controller_addresses(&self) -> &[SocketAddr] {
        let controller = self.controller.as_ref();
        controller.map_or(&[], ControllerNode::addresses)
    }

    /// The address of the health and metrics endpoint, if one is configured.
    pub fn http_address(&self) -> Option<SocketAddr> {
        match &self.controller {
            Some(controller) => controller.http_address(),
            None => self.broker.as_ref()?.http_address(),
        }
    }

    /// Waits until the broker serves requests or the node fails. Returns immediately without a
    /// broker.
    pub async fn ready(&mut self) -> Result<(), ServerFatal> {
        let Some(broker) = &mut self.broker else {
            return Ok(());
        };
        tokio::select! {
            biased;
            failed = failed(self.controller.as_mut()) => failed,
            ready = broker.ready() => Ok(ready?),
        }
    }

    /// Waits until the node exits on its own and returns the cause.
    pub async fn failed(&mut self) -> Result<(), ServerFatal> {
        let Some(broker) = &mut self.broker else {
            return failed(self.controller.as_mut()).await;
        };
        tokio::select! {
            biased;
            failed = failed(self.controller.as_mut()) => failed,
            failed = broker.failed() => Ok(failed?),
        }
    }

    /// Shuts down gracefully: moves leadership to other brokers, within the controlled shutdown
    /// timeout, and flushes all logs.
    pub async fn stop(mut self) -> Result<(), ServerFatal> {
        let has_exited = |controller: &ControllerNode| controller.has_exited();
        let broker = match self.broker.take() {
            Some(mut broker) => {
                if self.controller.as_ref().is_some_and(has_exited) {
                    broker.skip_controlled_shutdown();
                }
                broker.stop().await
            }
            None => Ok(()),
        };
        if let Some(controller) = self.controller.take() {
            controller.stop().await?;
        }
        Ok(broker?)
    }

    /// Stops the node like a crash and waits for its threads.
    pub async fn kill(mut self) {
        if let Some(broker) = self.broker.take() {
            broker.kill().await;
        }
        if let Some(controller) = self.controller.take() {
            controller.kill().await;
        }
    }
}

/// Waits until the controller exits, or forever if there is none.
async fn failed(controller: Option<&mut ControllerNode>) -> Result<(), ServerFatal> {
    match controller {
        Some(controller) => Ok(controller.failed().await?),
        None => std::future::pending().await,
    }
}
