//! The controllers of an embedded cluster.
//!
//! A single controller runs as a standalone dynamic quorum. Several controllers form a static
//! quorum. A static quorum does not store its addresses in the metadata log, so the cluster can
//! restart from the same directory on new ports.

use std::net::{Ipv4Addr, SocketAddr};

use klamm_config::Properties;
use klamm_net::ServerAddress;
use klamm_protocol::{BrokerId, Offset};
use tokio::net::TcpSocket;

use super::{CONTROLLER, EmbeddedCluster, EmbeddedError, failover, ports};
use crate::node::{ControllerNode, Network};
use crate::settings::ControllerSettings;

#[derive(Debug)]
pub(super) struct Controller {
    port: u16,
    /// Holds the port while the controller is stopped.
    reservation: Option<TcpSocket>,
    pub(super) node: Option<ControllerNode>,
}

impl Controller {
    /// Reserves a free port for a controller without starting it. The port is chosen early because
    /// the other voters need it in their configuration.
    pub(super) fn new(id: BrokerId) -> Result<Self, EmbeddedError> {
        let failed = |source| EmbeddedError::Listen {
            id,
            address: ServerAddress::new("127.0.0.1", 0),
            source,
        };
        let socket = ports::reserve(loopback(0)).map_err(failed)?;
        Ok(Self {
            port: socket.local_addr().map_err(failed)?.port(),
            reservation: Some(socket),
            node: None,
        })
    }

    fn address(&self) -> Option<SocketAddr> {
        self.node.as_ref()?.addresses().first().copied()
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

impl EmbeddedCluster {
    /// Every controller of the cluster, with its address if it is running.
    pub fn controllers(&self) -> impl Iterator<Item = (BrokerId, Option<SocketAddr>)> {
        let controllers = self.controllers.iter();
        controllers.map(|(id, controller)| (*id, controller.address()))
    }

    /// The address of the first running controller, which need not be the active one.
    pub fn controller_address(&self) -> Option<SocketAddr> {
        self.controllers.values().find_map(Controller::address)
    }

    /// The ID of the active controller; `None` during an election. A controller that has lost its
    /// majority does not count, although it takes a timeout to resign. If several controllers
    /// consider themselves active, returns the one with the highest leader epoch.
    pub async fn active_controller(&self) -> Option<BrokerId> {
        self.active_position().await.map(|(id, _)| id)
    }

    /// The active controller and its high watermark.
    pub(super) async fn active_position(&self) -> Option<(BrokerId, Offset)> {
        let mut latest = None;
        for (&id, controller) in &self.controllers {
            if let Some(node) = controller.node.as_ref().filter(|_| self.reaches_quorum(id)) {
                let position = node.active_position().await;
                latest = latest.max(position.map(|position| (position, id)));
            }
        }
        latest.map(|((_, high_watermark), id)| (id, high_watermark))
    }

    /// Restarts the first controller, [`EmbeddedCluster::CONTROLLER`].
    pub async fn start_controller(&mut self) -> Result<(), EmbeddedError> {
        self.start_controller_node(CONTROLLER).await
    }

    /// Stops the first controller, [`EmbeddedCluster::CONTROLLER`].
    pub async fn stop_controller(&mut self) -> Result<(), EmbeddedError> {
        self.stop_controller_node(CONTROLLER).await
    }

    /// Restarts a stopped controller on its previous port. Returns once it accepts connections,
    /// which may be before it has caught up.
    pub async fn start_controller_node(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let properties = self.controller_properties(id)?;
        // A connection to a port that is not yet registered would bypass network partitions.
        let port = self.controller(id)?.port;
        self.links.register(id, port);
        let connector = self.links.connector(id, Network::TCP);
        if self.controller(id)?.node.is_some() {
            return Err(EmbeddedError::Runs(id));
        }
        let (settings, warnings) = ControllerSettings::read_secured(&properties)
            .map_err(|source| EmbeddedError::Config { id, source })?;
        self.warnings.of_controllers.get_or_insert(warnings);
        let (fsync, seed) = (self.fsync, Some(self.seed));
        let controller = self.controller(id)?;
        let _reservation = ports::take_for_start(&mut controller.reservation);
        let started = ControllerNode::start_with_connector(settings, connector, fsync, seed).await;
        controller.node = Some(started.map_err(|error| EmbeddedError::start(id, error))?);
        Ok(())
    }

    /// Stops a controller gracefully. Without a majority of the controllers, brokers keep serving,
    /// but no elections or metadata changes occur.
    pub async fn stop_controller_node(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let controller = self.controller(id)?;
        let node = controller.node.take().ok_or(EmbeddedError::RunsNot(id))?;
        let stopped = node.stop().await;
        // If another process has taken the port, the next start reports it.
        controller.reservation = ports::reserve_while_stopped(loopback(controller.port));
        stopped.map_err(EmbeddedError::Controller)
    }

    /// Stops a controller as a crash would: if it is active, it does not resign.
    pub async fn kill_controller_node(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let controller = self.controller(id)?;
        let node = controller.node.take().ok_or(EmbeddedError::RunsNot(id))?;
        node.kill().await;
        controller.reservation = ports::reserve_while_stopped(loopback(controller.port));
        Ok(())
    }

    /// Whether a majority of the controllers is running, and no pause or network partition
    /// separates it from a node. A broker needs that to start, and for a controlled shutdown.
    pub fn reaches_quorum(&self, node: BrokerId) -> bool {
        let reached = self.controllers.iter().filter(|(id, controller)| {
            let is_running = controller.node.as_ref().is_some_and(|it| !it.has_exited());
            is_running && (node == **id || self.links.are_connected(node, **id))
        });
        2 * reached.count() > self.controllers.len()
    }

    fn controller(&mut self, id: BrokerId) -> Result<&mut Controller, EmbeddedError> {
        let controller = self.controllers.get_mut(&id);
        controller.ok_or(EmbeddedError::Unknown(id))
    }

    pub(super) fn controller_properties(&self, id: BrokerId) -> Result<Properties, EmbeddedError> {
        let controller = self.controllers.get(&id);
        let port = controller.ok_or(EmbeddedError::Unknown(id))?.port;
        let own = format!(
            "process.roles=controller\n\
             listeners=CONTROLLER://127.0.0.1:{port}\n"
        );
        let mut properties = self.properties(id, &own)?;
        failover::set_defaults(&mut properties, self.has_kafka_failover);
        Ok(properties)
    }

    /// Returns the `server.properties` line that lists the controllers' addresses for every node.
    pub(super) fn quorum_property(&self) -> String {
        if self.controllers.len() == 1 {
            let port = self.controllers[&CONTROLLER].port;
            return format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}");
        }
        let voters = self.controllers.iter();
        let voters = voters.map(|(id, controller)| format!("{id}@127.0.0.1:{}", controller.port));
        let voters: Vec<_> = voters.collect();
        format!("controller.quorum.voters={}", voters.join(","))
    }
}
