//! A node with the roles of its file.

use std::net::SocketAddr;
use std::sync::Arc;

use thiserror::Error;
use tokio::task::spawn_blocking;

use super::broker::Surroundings;
use super::controller::OwnBroker;
use super::setup::Homes;
use super::{BrokerFatal, BrokerNode, ControllerNode, Network, StartError, Workers};
use crate::broker::Signals;
use crate::controller::Fatal;
use crate::rpc::Tallies;
use crate::settings::{BrokerSettings, ControllerSettings, ServerSettings};

/// Why a node stops by itself.
#[derive(Debug, Error)]
pub enum ServerFatal {
    /// Its controller cannot go on.
    #[error(transparent)]
    Controller(#[from] Fatal),
    /// Its broker cannot go on.
    #[error(transparent)]
    Broker(#[from] BrokerFatal),
}

/// A node that runs: a controller, a broker, or both in one process.
///
/// A node of both roles has one metadata log: the controller's, from which the broker reads what is
/// committed. Where one role cannot go on, neither does the other.
///
/// One that is dropped ends as a crash would end it.
#[derive(Debug)]
pub struct ServerNode {
    /// It needs the controller to the end, and so ends before it.
    broker: Option<BrokerNode>,
    controller: Option<ControllerNode>,
}

impl ServerNode {
    /// Starts a node on formatted directories. Must be called within a tokio runtime.
    ///
    /// When this returns, its ports are taken. [`ServerNode::ready`] waits until its broker serves.
    pub async fn start(settings: ServerSettings) -> Result<Self, StartError> {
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
        let homes = Homes::open(&broker.node)?;
        let own = OwnBroker {
            signals: Signals::new(),
            tallies: Tallies::default(),
        };
        let home = Arc::clone(&homes.metadata);
        let OwnBroker { signals, tallies } = own.clone();
        let controller = ControllerNode::start_in(controller, home, Some(own)).await?;
        let mut node = Self {
            controller: Some(controller),
            broker: None,
        };
        let surroundings = Surroundings {
            homes,
            network: Network::default(),
            workers: Workers::All,
            signals,
            tallies,
            shared: node.controller.as_ref().and_then(ControllerNode::shared),
        };
        match BrokerNode::start_in(broker, surroundings).await {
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

    /// The addresses that the broker's listeners are bound to, in the order of the settings; none if
    /// the node is no broker.
    pub fn broker_addresses(&self) -> &[SocketAddr] {
        self.broker.as_ref().map_or(&[], BrokerNode::addresses)
    }

    /// The same of the controller's.
    pub fn controller_addresses(&self) -> &[SocketAddr] {
        let controller = self.controller.as_ref();
        controller.map_or(&[], ControllerNode::addresses)
    }

    /// The address that the node tells of itself on, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.controller.as_ref()?.http_address()
    }

    /// Waits until the broker serves, or cannot. A controller is ready when it has started.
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

    /// Waits until the node stops by itself, and says why.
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

    /// Stops: others lead what this node led, if they are there in time, and everything that was
    /// written is on the disk.
    pub async fn stop(mut self) -> Result<(), ServerFatal> {
        let has_ended = |controller: &ControllerNode| controller.has_ended();
        let broker = match self.broker.take() {
            Some(mut broker) => {
                if self.controller.as_ref().is_some_and(has_ended) {
                    broker.hand_nothing_over();
                }
                broker.stop().await
            }
            None => Ok(()),
        };
        self.stop_controller().await?;
        Ok(broker?)
    }

    /// Ends as a crash would end it, and waits until nothing of it runs any more.
    pub async fn kill(mut self) {
        if let Some(broker) = self.broker.take() {
            broker.kill().await;
        }
        // What a controller has answered is on the disk, however it ends; what it has to say does not
        // count any more.
        let _ = self.stop_controller().await;
    }

    async fn stop_controller(&mut self) -> Result<(), Fatal> {
        let Some(controller) = self.controller.take() else {
            return Ok(());
        };
        // It waits for its thread.
        match spawn_blocking(|| controller.stop()).await {
            Ok(stopped) => stopped,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

/// Why a controller stops by itself; without one nothing does.
async fn failed(controller: Option<&mut ControllerNode>) -> Result<(), ServerFatal> {
    match controller {
        Some(controller) => Ok(controller.failed().await?),
        None => std::future::pending().await,
    }
}
