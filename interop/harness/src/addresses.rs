//! The network addresses of a cluster's nodes.

use crate::Nodes;
use crate::kinds::Role;
use crate::spec::Address;

impl Nodes {
    /// The brokers as a bootstrap list.
    pub fn bootstrap(&self) -> String {
        self.list(Role::Controller, |node| node.broker_port)
    }

    /// The controllers as a bootstrap list.
    pub fn controllers(&self) -> String {
        self.list(Role::Broker, |node| node.controller_port)
    }

    /// The address of one broker.
    pub fn broker(&self, id: u32) -> String {
        let node = self.address(id);
        node.at(node.broker_port)
    }

    /// The address of a broker's SASL listener.
    pub fn sasl(&self, id: u32) -> String {
        let node = self.address(id);
        node.at(node.sasl_port)
    }

    /// The address of a broker's additional TLS listener.
    pub fn tls(&self, id: u32) -> String {
        let node = self.address(id);
        node.at(node.tls_port)
    }

    /// A node's metrics port, if metrics are enabled: HTTP for klamm, JMX for Apache Kafka.
    pub fn metrics_port(&self, id: u32) -> u16 {
        self.address(id).metrics_port
    }

    /// The address of one controller.
    pub fn controller(&self, id: u32) -> String {
        let node = self.address(id);
        node.at(node.controller_port)
    }

    pub(crate) fn address(&self, id: u32) -> &Address {
        let address = self.addresses.iter().find(|node| node.id == id);
        address.unwrap_or_else(|| panic!("there is no node {id}"))
    }

    fn list(&self, without: Role, port: impl Fn(&Address) -> u16) -> String {
        let nodes = self.started().into_iter();
        let nodes = nodes.filter(|node| node.role != without);
        let list: Vec<String> = nodes.map(|node| node.at(port(node))).collect();
        list.join(",")
    }
}
