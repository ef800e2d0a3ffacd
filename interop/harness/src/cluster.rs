use std::ops::Deref;
use std::sync::{Mutex, PoisonError};

use crate::java::{Peer, PeerError, Release, Value, json};

use crate::nodes::Nodes;
use crate::spec::Spec;

/// A running cluster: its [`Nodes`], and Apache Kafka's Admin client and tools to query them.
///
/// Its methods block until their result is available, and panic with the servers' logs on a
/// timeout.
#[derive(Debug)]
pub struct Cluster {
    nodes: Nodes,
    admin_peer: AdminPeer,
}

/// The JVM that runs Apache Kafka's Admin client and tools.
#[derive(Debug)]
struct AdminPeer(Mutex<Peer>);

impl Deref for Cluster {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl Cluster {
    pub(crate) fn start(spec: &Spec) -> Self {
        let admin_peer = AdminPeer(Mutex::new(Peer::start()));
        let nodes = Nodes::start(spec, |nodes| {
            (spec.release == Release::ZooKeeper || admin_peer.quorum_leader(nodes).is_some())
                && admin_peer.unfenced_brokers(nodes) == nodes.broker_ids()
        });
        Self { nodes, admin_peer }
    }

    /// The active controller.
    ///
    /// # Panics
    /// If no controller becomes active in time.
    pub fn active_controller(&self) -> u32 {
        let mut leader = None;
        self.wait("an active controller", || {
            leader = self.admin_peer.quorum_leader(self);
            leader.is_some()
        });
        leader.expect("the wait found a leader")
    }

    /// Waits until exactly these brokers are unfenced.
    ///
    /// # Panics
    /// On a timeout.
    pub fn wait_for_brokers(&self, ids: &[u32]) {
        self.wait(&format!("the unfenced brokers to be {ids:?}"), || {
            self.admin_peer.unfenced_brokers(self) == ids
        });
    }

    /// Waits until the active controller lists these brokers as observers. A newly active
    /// controller knows no observers, and cannot detect the loss of a broker that never contacted
    /// it.
    ///
    /// # Panics
    /// On a timeout.
    pub fn wait_for_observers(&self, ids: &[u32]) {
        self.wait(&format!("{ids:?} to be quorum observers"), || {
            let observers = self.admin_peer.observers(self);
            ids.iter().all(|id| observers.contains(id))
        });
    }

    /// Calls Apache Kafka's Admin client through the brokers, or through the controllers if the
    /// cluster has no brokers.
    ///
    /// # Panics
    /// If the call fails.
    pub fn admin(&self, op: &str, args: Value) -> Value {
        self.try_admin(op, args).unwrap_or_else(|e| {
            let client_log = self.admin_peer.call(|peer| peer.stderr_tail());
            panic!("{op}: {e}\n{client_log}{}", self.tails())
        })
    }

    /// Like [`Self::admin`], but returns the exception of a failed call.
    pub fn try_admin(&self, op: &str, args: Value) -> Result<Value, PeerError> {
        self.admin_peer.admin(self, op, args)
    }

    /// Runs one of Apache Kafka's tools, with `--bootstrap-server` added: exit status and output.
    ///
    /// # Panics
    /// If it cannot be run.
    pub fn tool(&self, tool: &str, args: &[&str]) -> (i64, String) {
        let bootstrap = self.bootstrap();
        let mut all = vec!["--bootstrap-server", &bootstrap];
        all.extend(args);
        self.offline_tool(tool, &all)
    }

    /// Runs one of Apache Kafka's tools that needs no server: exit status and output.
    ///
    /// # Panics
    /// If it cannot be run.
    pub fn offline_tool(&self, tool: &str, args: &[&str]) -> (i64, String) {
        let response = self.admin_peer.call(|peer| peer.tool(tool, args));
        response.unwrap_or_else(|e| panic!("{tool}: {e}\n{}", self.tails()))
    }
}

impl AdminPeer {
    fn call<T>(&self, operation: impl FnOnce(&mut Peer) -> T) -> T {
        operation(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn admin(&self, nodes: &Nodes, op: &str, mut args: Value) -> Result<Value, PeerError> {
        let brokers = nodes.bootstrap();
        args["controllers"] = brokers.is_empty().into();
        args["bootstrap"] = match brokers.is_empty() {
            true => nodes.controllers().into(),
            false => brokers.into(),
        };
        args["client"] = nodes.spec.client_properties.iter().cloned().collect();
        match self.call(|peer| peer.call(op, args)) {
            // Callers retry errors, but a peer that has exited never recovers.
            Err(error @ PeerError::Broken { .. }) => panic!("{op}: {error}{}", nodes.tails()),
            result => result,
        }
    }

    fn quorum_leader(&self, nodes: &Nodes) -> Option<u32> {
        let quorum = self.admin(nodes, "quorum", json!({})).ok()?;
        u32::try_from(quorum["leader"].as_i64()?).ok()
    }

    fn observers(&self, nodes: &Nodes) -> Vec<u32> {
        let quorum = self.admin(nodes, "quorum", json!({}));
        quorum.map_or(Vec::new(), |quorum| ids(&quorum["observers"]))
    }

    fn unfenced_brokers(&self, nodes: &Nodes) -> Vec<u32> {
        if nodes.broker_ids().is_empty() {
            return Vec::new();
        }
        let Ok(response) = self.admin(nodes, "brokers", json!({})) else {
            return Vec::new();
        };
        ids(&response["alive"])
    }
}

fn ids(list: &Value) -> Vec<u32> {
    let ids = list.as_array().into_iter().flatten();
    let ids = ids.filter_map(Value::as_u64);
    ids.filter_map(|id| u32::try_from(id).ok()).collect()
}
