use std::collections::BTreeSet;

use crate::free_ports;
use crate::kinds::Role;
use crate::proxy::Proxy;
use crate::spec::Address;

/// A directed network link between two nodes, with its own proxy.
///
/// Each node connects through listeners that are named after it, so that the destination can
/// advertise a different proxy to every source.
#[derive(Debug)]
pub(crate) struct Link {
    from: u32,
    to: u32,
    /// The name of the destination's listener.
    pub(crate) name: String,
    /// The port of the destination's listener.
    pub(crate) port: u16,
    proxy: Proxy,
}

/// All links of a cluster; empty if the nodes connect directly.
#[derive(Debug, Default)]
pub(crate) struct Links(Vec<Link>);

impl Links {
    /// Links every broker to every node, and every controller to every controller. This includes a
    /// link to the node itself, because a node must have the listener through which it connects.
    pub(crate) fn start(nodes: &[Address]) -> Self {
        let pairs: Vec<_> = nodes
            .iter()
            .flat_map(|from| nodes.iter().map(move |to| (from, to)))
            .filter(|(from, to)| from.role == Role::Broker || to.role != Role::Broker)
            .collect();
        let links = pairs
            .iter()
            .zip(free_ports(pairs.len()))
            .map(|((from, to), port)| Link {
                from: from.id,
                to: to.id,
                name: listener(to.role, from.id),
                port,
                proxy: Proxy::start(port),
            });
        Self(links.collect())
    }

    /// The links whose destination is `node`.
    pub(crate) fn to(&self, node: u32) -> impl Iterator<Item = &Link> {
        self.0.iter().filter(move |link| link.to == node)
    }

    /// The distinct listener names.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = &str> {
        let names: BTreeSet<&str> = self.0.iter().map(|link| &*link.name).collect();
        names.into_iter()
    }

    /// The properties that make a node connect through its own listener names.
    pub(crate) fn names(&self, node: &Address) -> Vec<(&'static str, String)> {
        const CONTROLLER_LISTENERS: &str = "controller.listener.names";
        if self.0.is_empty() {
            return Vec::new();
        }
        let own = listener(Role::Controller, node.id);
        match node.role {
            Role::Broker => vec![
                ("inter.broker.listener.name", listener(node.role, node.id)),
                (CONTROLLER_LISTENERS, own),
            ],
            Role::Controller | Role::Combined => {
                let mut names = vec![&*own, "CONTROLLER"];
                names.extend(
                    self.to(node.id)
                        .map(|link| &*link.name)
                        .filter(|name| *name != own),
                );
                vec![(CONTROLLER_LISTENERS, names.join(","))]
            }
        }
    }

    pub(crate) fn between(&self, from: u32, to: u32) -> Option<&Link> {
        self.to(to).find(|link| link.from == from)
    }

    /// The address at which node `from` reaches a controller.
    pub(crate) fn controller_address(&self, from: u32, controller: &Address) -> String {
        let link = self.between(from, controller.id);
        let port = link.map_or(controller.advertised_port, |link| link.proxy.port());
        controller.at(port)
    }
}

impl Link {
    pub(crate) fn proxy(&self) -> &Proxy {
        &self.proxy
    }
}

/// The name of the listener that nodes with `role` reserve for node `from`.
fn listener(role: Role, from: u32) -> String {
    match role {
        Role::Broker => format!("BROKER_{from}"),
        Role::Controller | Role::Combined => format!("CONTROLLER_{from}"),
    }
}
