use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::free_ports;
use crate::kinds::{Program, Role};
use crate::links::Links;
use crate::node::Node;
use crate::proxy::Proxy;
use crate::spec::{Address, Spec};
use crate::volume::Volume;
use crate::{poll, stall};

/// A start takes 15 s on two idle cores; a busy machine has taken two minutes.
pub(crate) const DEADLINE: Duration = Duration::from_secs(300);
/// Start attempts, each with new ports, before port conflicts are treated as a fault of the
/// machine.
const STARTS: usize = 5;
/// The number of ports reserved for each node.
const PORTS: usize = 5;
const PORT_IN_USE: &str = "Address already in use";

/// The processes of a cluster, with their files, ports and proxies, but without an Admin client.
///
/// Its methods panic on an invalid argument, such as an unknown node id.
#[derive(Debug)]
pub struct Nodes {
    nodes: Mutex<Vec<Node>>,
    pub(crate) addresses: Vec<Address>,
    /// Spare brokers that have not been started yet.
    spares: Mutex<Vec<u32>>,
    proxy: Option<Proxy>,
    links: Links,
    pub(crate) volume: Option<Volume>,
    pub(crate) spec: Spec,
    id: String,
    dir: TempDir,
}

impl Nodes {
    pub(crate) fn start(spec: &Spec, mut ready: impl FnMut(&Self) -> bool) -> Self {
        for _ in 0..STARTS {
            let nodes = Self::launch(spec);
            if nodes.wait_until_ready(&mut ready) {
                return nodes;
            }
        }
        panic!("{STARTS} start attempts, each with new ports, failed with a port in use");
    }

    fn launch(spec: &Spec) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("klamm-interop-")
            .tempdir()
            .expect("the temporary directory is writable");
        if spec.stallable_disks {
            stall::compile(dir.path());
        }
        let ports = free_ports(PORTS * spec.nodes.len());
        let mut addresses: Vec<Address> = spec
            .nodes
            .iter()
            .zip(ports.chunks(PORTS))
            .map(|(&(id, role), ports)| Address {
                id,
                role,
                host: spec.namespace_of(id).map_or(Ipv4Addr::LOCALHOST, |it| it.1),
                broker_port: ports[0],
                controller_port: ports[1],
                sasl_port: ports[2],
                metrics_port: ports[3],
                tls_port: ports[4],
                advertised_port: ports[1],
            })
            .collect();
        let proxy = spec.proxied.then(|| {
            let controller = addresses.iter_mut().find(|node| node.role != Role::Broker);
            let controller = controller.expect("a cluster has a controller");
            let proxy = Proxy::start(controller.controller_port);
            controller.advertised_port = proxy.port();
            proxy
        });
        let links = match spec.linked {
            true => Links::start(&addresses),
            false => Links::default(),
        };
        let mut nodes: Vec<Node> = addresses
            .iter()
            .map(|address| spec.node(address, &addresses, &links, dir.path()))
            .collect();
        let volume = nodes
            .iter_mut()
            .find(|node| Some(node.id) == spec.small_volume)
            .map(|node| {
                let node_dir = dir.path().join(format!("node-{}", node.id));
                Volume::mount_for(node, &spec.data_dirs(node.id, &node_dir))
            });
        let id = spec.cluster_id.clone().unwrap_or_else(random_cluster_id);
        for (node, address) in nodes.iter_mut().zip(&addresses) {
            if !spec.spares.contains(&node.id) {
                node.format_and_start(&id, &spec.format(address, &addresses, &links));
            }
        }
        Self {
            nodes: Mutex::new(nodes),
            addresses,
            spares: Mutex::new(spec.spares.clone()),
            proxy,
            links,
            volume,
            spec: spec.clone(),
            id,
            dir,
        }
    }

    /// Waits until the nodes are ready. Returns false if another process took one of their ports.
    fn wait_until_ready(&self, mut is_ready: impl FnMut(&Self) -> bool) -> bool {
        let mut unexpected_exit = None;
        let ready = poll(DEADLINE).until_blocking("readiness", || {
            unexpected_exit = self.unexpected_exit();
            unexpected_exit.is_some() || is_ready(self)
        });
        if unexpected_exit.is_some() && self.log_contains(PORT_IN_USE).is_some() {
            return false;
        }
        if let Some(unexpected_exit) = unexpected_exit {
            panic!("{unexpected_exit} while starting\n{}", self.tails());
        }
        assert!(
            ready.is_ok(),
            "the cluster is not ready after {DEADLINE:?}\n{}",
            self.tails()
        );
        true
    }

    /// The proxy through which brokers reach the controller.
    ///
    /// # Panics
    /// If the cluster was started without a proxy.
    pub fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("the cluster has a proxy")
    }

    /// The proxy through which one node connects to another.
    ///
    /// # Panics
    /// If the cluster was started without a proxy for this link.
    pub fn link(&self, from: u32, to: u32) -> &Proxy {
        let link = self.links.between(from, to);
        let link = link.unwrap_or_else(|| panic!("there is no link from {from} to {to}"));
        link.proxy()
    }

    /// The ids of all brokers that were started, running or not.
    pub fn broker_ids(&self) -> Vec<u32> {
        let brokers = self.started().into_iter();
        let brokers = brokers.filter(|node| node.role != Role::Controller);
        let mut ids: Vec<u32> = brokers.map(|node| node.id).collect();
        ids.sort_unstable();
        ids
    }

    /// The ids of the running processes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes().iter().filter_map(Node::process_id).collect()
    }

    /// The id of a node's process, unless the node was killed or stopped.
    pub fn process_id(&self, id: u32) -> Option<u32> {
        self.nodes().iter().find(|node| node.id == id)?.process_id()
    }

    /// The cluster's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// A temporary directory that is deleted with the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Keeps the directory when the cluster is dropped.
    pub fn keep(&mut self) {
        self.dir.disable_cleanup(true);
    }

    /// Kills a node with SIGKILL, to simulate a crash.
    pub fn kill(&self, id: u32) {
        self.node(id, Node::kill);
    }

    /// Kills every node. The cluster's other resources remain until it is dropped.
    pub fn kill_all(&self) {
        self.nodes().iter_mut().for_each(Node::kill);
    }

    /// Stops a node with a controlled shutdown.
    pub fn stop(&self, id: u32) {
        self.node(id, Node::stop);
    }

    /// Sends a signal, such as `TERM`, to a running node without waiting for its effect.
    pub fn signal(&self, id: u32, signal: &str) {
        self.node(id, |node| node.signal(signal));
    }

    /// Freezes a running node until it is resumed. Its sockets and files stay open.
    pub fn pause(&self, id: u32) {
        self.node(id, |node| node.signal("STOP"));
    }

    /// Resumes a paused node.
    pub fn resume(&self, id: u32) {
        self.node(id, |node| node.signal("CONT"));
    }

    /// Starts a node that was killed or stopped, on its old ports.
    pub fn restart(&self, id: u32) {
        self.node(id, Node::start);
    }

    /// Starts a spare broker for the first time.
    pub fn join(&self, id: u32) {
        self.spares().retain(|spare| *spare != id);
        let args = self.spec.format_to_join(self.address(id).role);
        self.node(id, |node| node.format_and_start(&self.id, &args));
    }

    /// Deletes a stopped node's data, formats it to join the cluster, and starts it.
    ///
    /// # Panics
    /// If the data cannot be deleted.
    pub fn restart_with_empty_disk(&self, id: u32) {
        for dir in self.data_dirs(id) {
            std::fs::remove_dir_all(dir).expect("the temporary directory is writable");
        }
        self.join(id);
    }

    /// Sets a property for a node's next start.
    pub fn set_property(&self, id: u32, key: &str, value: &str) {
        self.node(id, |node| node.set_property(key, value));
    }

    /// Sets the class path for a node's next start. `None` selects the cluster's release.
    pub fn set_classpath(&self, id: u32, classpath: Option<&str>) {
        self.node(id, |node| {
            node.launch.classpath = classpath.map(str::to_owned)
        });
    }

    /// Restarts a killed or stopped node with another implementation, on the same directory and
    /// ports.
    pub fn restart_as(&self, id: u32, program: Program) {
        self.node(id, |node| {
            node.program = program;
            node.start();
        });
    }

    /// Waits for a condition, polling it.
    ///
    /// # Panics
    /// If a node exits unexpectedly, or on a timeout.
    pub fn wait(&self, what: &str, mut done: impl FnMut() -> bool) {
        let mut unexpected_exit = None;
        let held = poll(DEADLINE).until_blocking(what, || {
            if done() {
                return true;
            }
            unexpected_exit = self.unexpected_exit();
            unexpected_exit.is_some()
        });
        if let Some(unexpected_exit) = unexpected_exit {
            panic!(
                "{unexpected_exit} while waiting for {what}\n{}",
                self.tails()
            );
        }
        assert!(
            held.is_ok(),
            "timed out after {DEADLINE:?} waiting for {what}\n{}",
            self.tails()
        );
    }

    /// The last lines of every node's log.
    pub fn tails(&self) -> String {
        self.nodes().iter().map(Node::tail).collect()
    }

    /// Returns the id of a node whose log contains `text`.
    pub fn log_contains(&self, text: &str) -> Option<u32> {
        let nodes = self.nodes();
        let found = nodes.iter().find(|node| node.log_contains(text));
        found.map(|node| node.id)
    }

    /// Describes a node that has exited unexpectedly, if any.
    pub fn unexpected_exit(&self) -> Option<String> {
        self.nodes().iter_mut().find_map(|node| {
            let status = node.exit_status()?;
            Some(format!("node {} exited with {status}", node.id))
        })
    }

    pub(crate) fn runs_klamm(&self, id: u32) -> bool {
        let nodes = self.nodes();
        nodes.iter().any(|it| it.id == id && it.program.is_klamm())
    }

    fn node(&self, id: u32, act: impl FnOnce(&mut Node)) {
        let mut nodes = self.nodes();
        let node = nodes.iter_mut().find(|node| node.id == id);
        act(node.unwrap_or_else(|| panic!("there is no node {id}")));
    }

    pub(crate) fn started(&self) -> Vec<&Address> {
        let spares = self.spares();
        let all = self.addresses.iter();
        all.filter(|node| !spares.contains(&node.id)).collect()
    }

    fn spares(&self) -> MutexGuard<'_, Vec<u32>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn nodes(&self) -> MutexGuard<'_, Vec<Node>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if thread::panicking() && std::env::var_os("KLAMM_KEEP").is_some() {
            self.keep();
            eprintln!(
                "the cluster's files are kept in {}",
                self.dir.path().display()
            );
        }
    }
}

/// Kafka's ids are 16 bytes in URL-safe base64 without padding, 22 characters.
fn random_cluster_id() -> String {
    // The last character carries 2 bits of the 128 only, and a leading dash looks like an option.
    let middle = (0..20).map(|_| fastrand::alphanumeric());
    std::iter::once('k')
        .chain(middle)
        .chain(std::iter::once('A'))
        .collect()
}
