//! The faults that leave a node running: pauses, network partitions, stalled disks, and faults
//! between a broker and its clients.

use klamm_protocol::BrokerId;

use super::{EmbeddedCluster, EmbeddedError};
use crate::broker::replicas::DiskStall;
use crate::broker::{ClientFault, ClientFaultError, FaultSelector, InjectedFault};
use crate::node::BrokerNode;

impl EmbeddedCluster {
    /// Pauses a running broker, similar to SIGSTOP: its connections stay open but transfer nothing.
    /// Requests to it hang, and the controller eventually fences it.
    pub fn pause_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.set_paused(id, true)
    }

    /// Resumes a paused broker. Pending requests and responses are delivered.
    pub fn resume_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.set_paused(id, false)
    }

    /// Whether `id` is a paused broker.
    pub fn is_paused(&self, id: BrokerId) -> bool {
        let broker = self.brokers.get(&id);
        broker.is_some_and(|broker| *broker.is_paused.borrow())
    }

    /// Hangs a running broker's data disk: appends to its partition logs do not complete, as leader
    /// or as follower, so its log end offsets stop. It still sends heartbeats, applies metadata and
    /// serves reads.
    ///
    /// The stall ends with [`resume_disk`](Self::resume_disk), or when the broker is stopped or
    /// killed. A kill discards the pending appends.
    pub fn stall_disk(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.disk_stall(id).map(|stall| stall.set(true))
    }

    /// Ends the stall of a broker's data disk. Pending appends complete.
    pub fn resume_disk(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let stall = self.disk_stall(id)?;
        self.brokers[&id].client_faults.on_release();
        stall.set(false);
        Ok(())
    }

    /// Whether `id` is a broker whose data disk is stalled.
    pub fn is_disk_stalled(&self, id: BrokerId) -> bool {
        self.disk_stall(id).is_ok_and(DiskStall::is_active)
    }

    /// How many times a pause or a disk stall has held up a running broker's work.
    #[cfg(feature = "testing")]
    pub fn hold_count(&self, id: BrokerId) -> Result<u64, EmbeddedError> {
        use std::sync::atomic::Ordering;

        let stalled = &self.disk_stall(id)?.held;
        let paused = &self.brokers[&id].client_faults.held_by_pause;
        Ok(stalled.load(Ordering::Relaxed) + paused.load(Ordering::Relaxed))
    }

    /// Partitions the network between two nodes, brokers or controllers. Clients still reach both.
    /// The partition lasts until it is healed, even across restarts.
    pub fn part(&mut self, a: BrokerId, b: BrokerId) -> Result<(), EmbeddedError> {
        self.check_pair(a, b)?;
        self.links.part(a, b);
        Ok(())
    }

    /// Heals the network partition between two nodes.
    pub fn heal(&mut self, a: BrokerId, b: BrokerId) -> Result<(), EmbeddedError> {
        self.check_pair(a, b)?;
        self.links.heal(a, b);
        Ok(())
    }

    /// Partitions a broker or controller from all other nodes. Clients still reach it. The
    /// isolation lasts until [`reconnect`](Self::reconnect) or [`heal_all`](Self::heal_all), even
    /// across restarts.
    pub fn isolate(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.check_node(id).map(|()| self.links.isolate(id, true))
    }

    /// Ends a node's isolation. Other network partitions remain.
    pub fn reconnect(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.check_node(id).map(|()| self.links.isolate(id, false))
    }

    /// Whether `id` is an [isolated](Self::isolate) node.
    pub fn is_isolated(&self, id: BrokerId) -> bool {
        self.links.is_isolated(id)
    }

    /// Injects a fault between a broker and its clients. Traffic between nodes is not affected. The
    /// fault lasts until it reaches its count or until [`heal_clients`](Self::heal_clients), even
    /// across restarts. A delay replaces the previous delay.
    pub fn inject_client_fault(
        &mut self,
        id: BrokerId,
        fault: ClientFault,
    ) -> Result<InjectedFault, ClientFaultError> {
        self.inject_client_fault_for(id, fault, FaultSelector::default())
    }

    /// Like [`inject_client_fault`](Self::inject_client_fault), for the selected requests only. A
    /// delay replaces the previous delay with the same selector.
    pub fn inject_client_fault_for(
        &mut self,
        id: BrokerId,
        fault: ClientFault,
        selector: FaultSelector,
    ) -> Result<InjectedFault, ClientFaultError> {
        let broker = self
            .brokers
            .get(&id)
            .ok_or(ClientFaultError::UnknownBroker(id))?;
        broker.client_faults.inject(id, fault, selector)
    }

    /// Ends all faults between a broker and its clients. Pending requests and responses are
    /// delivered, on a paused broker only when it is resumed.
    pub fn heal_clients(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let broker = self.brokers.get(&id).ok_or(EmbeddedError::Unknown(id))?;
        broker.client_faults.end_all();
        Ok(())
    }

    /// Heals all network partitions between nodes. Paused brokers stay paused.
    pub fn heal_all(&mut self) {
        self.links.heal_all();
    }

    pub(super) fn set_paused(
        &mut self,
        id: BrokerId,
        is_paused: bool,
    ) -> Result<(), EmbeddedError> {
        self.running_broker(id)?;
        self.mark_paused(id, is_paused);
        Ok(())
    }

    pub(super) fn mark_paused(&self, id: BrokerId, is_paused: bool) {
        if !is_paused {
            self.brokers[&id].client_faults.on_release();
        }
        self.brokers[&id].is_paused.send_replace(is_paused);
        self.links.pause(id, is_paused);
    }

    /// Whether a broker is working off the requests that an ended fault had held up.
    pub(super) fn is_draining(&self, id: BrokerId) -> bool {
        let is_held = self.is_paused(id) || self.is_disk_stalled(id);
        !is_held
            && self
                .brokers
                .get(&id)
                .is_some_and(|it| it.client_faults.is_draining())
    }

    fn disk_stall(&self, id: BrokerId) -> Result<&DiskStall, EmbeddedError> {
        self.running_broker(id).map(BrokerNode::disk_stall)
    }

    pub(super) fn running_broker(&self, id: BrokerId) -> Result<&BrokerNode, EmbeddedError> {
        let broker = self.brokers.get(&id).ok_or(EmbeddedError::Unknown(id))?;
        broker.node.as_ref().ok_or(EmbeddedError::RunsNot(id))
    }

    fn check_node(&self, id: BrokerId) -> Result<(), EmbeddedError> {
        match self.controllers.contains_key(&id) || self.brokers.contains_key(&id) {
            true => Ok(()),
            false => Err(EmbeddedError::Unknown(id)),
        }
    }

    fn check_pair(&self, a: BrokerId, b: BrokerId) -> Result<(), EmbeddedError> {
        self.check_node(a)?;
        self.check_node(b)?;
        match a == b {
            true => Err(EmbeddedError::Itself(a)),
            false => Ok(()),
        }
    }
}
