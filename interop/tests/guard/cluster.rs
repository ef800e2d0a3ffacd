//! The nodes and their disks. The brokers run as an unprivileged user.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_harness::java::parse;
use klamm_harness::{KeyStores, Launch, Node, Program, Role, Wire, poll};
use klamm_protocol::BrokerId;
use klamm_testkit::Observation;

use crate::admin::Admin;
use crate::disk::Disk;
use crate::logs::Metadata;
use crate::sandbox::{self, USER, host};
use crate::variant::{CLIENT_PORT, CONTROLLER, Variant};

pub(crate) const CLUSTER_ID: &str = "guard-trials-clusterAA";
pub(crate) const DEADLINE: Duration = Duration::from_secs(240);
/// Each check reads the metadata log.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The log cleaner's buffer takes 128 MiB.
const HEAP_MIB: u32 = 512;

pub(crate) struct Cluster {
    pub(crate) variant: Variant,
    pub(crate) dir: PathBuf,
    pub(crate) metadata: Metadata,
    nodes: BTreeMap<u32, Node>,
    /// The disks of each broker's log directories.
    disks: BTreeMap<u32, Vec<Disk>>,
    pub(crate) stores: Option<KeyStores>,
}

impl Cluster {
    pub(crate) fn start(variant: Variant) -> Self {
        let dir = std::env::temp_dir().join(format!("{variant:?}"));
        let _ = fs::remove_dir_all(&dir);
        let nodes = variant.nodes();
        let stores = (variant == Variant::Secured).then(|| {
            let stores = KeyStores::create(&Vec::from_iter(nodes.iter().map(|it| host(it.0))));
            sandbox::give_to_user(Path::new(&stores.client_config()).parent().unwrap());
            stores
        });
        let (mut started, mut disks) = (BTreeMap::new(), BTreeMap::new());
        let classpath = variant.classpath();
        for &(id, role) in nodes.iter().rev() {
            let node_dir = dir.join(format!("node-{id}"));
            let is_broker = role != Role::Controller;
            if is_broker {
                let log_dirs = variant.log_dirs(role, &node_dir);
                disks.insert(
                    id,
                    log_dirs
                        .iter()
                        .map(|dir| Disk::create(dir, variant.file_system()))
                        .collect(),
                );
            }
            let mut launch = Launch {
                heap_mib: HEAP_MIB,
                jvm_options: vec!["-Dklamm.log.level=INFO".to_owned()],
                classpath: Some(classpath.clone()),
                ..Launch::default()
            };
            match variant {
                Variant::Container if is_broker => {
                    let line = format!(
                        "unshare --pid --mount-proc --kill-child \
                         setpriv --reuid={USER} --regid={USER} --clear-groups --pdeathsig=keep"
                    );
                    launch.wrapper = line.split(' ').map(String::from).collect();
                }
                Variant::Root => {}
                _ => launch.user = is_broker.then_some(USER),
            }
            let program = match (variant, role) {
                (Variant::KlammController, Role::Controller) => {
                    Program::Klamm(klamm_harness::binary().to_owned())
                }
                _ => Program::Apache,
            };
            let properties = variant.properties((id, role), &node_dir, stores.as_ref());
            let mut node = Node::new(id, role, program, &node_dir, &properties, launch);
            let standalone = (stores.is_some() && !is_broker).then(|| "--standalone".to_owned());
            sandbox::set_reachable(id, true);
            node.format_and_start(CLUSTER_ID, standalone.as_slice());
            started.insert(id, node);
        }
        let mut cluster = Self {
            variant,
            dir,
            metadata: Metadata::default(),
            nodes: started,
            disks,
            stores,
        };
        let is_combined = variant.is_combined();
        cluster.read_metadata_of(if is_combined { 1 } else { CONTROLLER });
        for id in cluster.brokers() {
            cluster.node(id).wait_for_log("Kafka Server started");
        }
        cluster
    }

    pub(crate) fn read_metadata_of(&mut self, id: u32) {
        self.metadata = Metadata::of(&self.node_dir(id).join("data"));
    }

    pub(crate) fn brokers(&self) -> Vec<u32> {
        self.disks.keys().copied().collect()
    }

    pub(crate) fn running_brokers(&self) -> Vec<u32> {
        let mut brokers = self.brokers();
        brokers.retain(|id| self.nodes[id].process_id().is_some());
        brokers
    }

    pub(crate) fn node(&mut self, id: u32) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(crate) fn node_dir(&self, id: u32) -> PathBuf {
        self.dir.join(format!("node-{id}"))
    }

    pub(crate) fn log(&self, id: u32) -> String {
        fs::read_to_string(self.node_dir(id).join("server.log")).unwrap()
    }

    pub(crate) fn pid(&self, id: u32) -> u32 {
        let pid = self.nodes[&id].process_id().unwrap();
        match self.variant {
            Variant::Container if id != CONTROLLER => sandbox::only_child(pid),
            _ => pid,
        }
    }

    /// Whether a signal has stopped the node.
    pub(crate) fn is_stopped(&self, id: u32) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid(id))).unwrap();
        status.contains("State:\tT")
    }

    /// The disk of a broker's last log directory.
    pub(crate) fn disk(&self, id: u32) -> &Disk {
        self.disks[&id].last().unwrap()
    }

    /// Restarts a broker that has one log directory with a second one.
    pub(crate) fn add_disk(&mut self, id: u32) {
        let disk = Disk::create(&self.node_dir(id).join("added"), "ext4");
        let dirs = format!(
            "{},{}",
            self.disk(id).path().display(),
            disk.path().display()
        );
        self.disks.get_mut(&id).unwrap().push(disk);
        self.node(id).signal("TERM");
        self.wait("the exit", |cluster| cluster.node(id).exit_status());
        let node = self.node(id);
        node.kill();
        node.set_property("log.dirs", &dirs);
        node.format_and_start(CLUSTER_ID, &["--ignore-formatted".to_owned()]);
        self.wait_until_in_sync();
    }

    /// The active controller, as far as node `id` knows.
    pub(crate) fn active_controller(&self, id: u32) -> Option<u32> {
        let state = self
            .node_dir(id)
            .join("data/__cluster_metadata-0/quorum-state");
        let leader = parse(&fs::read_to_string(state).unwrap())["leaderId"].as_u64();
        leader.map(|id| id as u32)
    }

    pub(crate) fn replica_dir(&self, id: u32, topic: &str, partition: i32) -> PathBuf {
        let name = format!("{topic}-{partition}");
        let mut dirs = self.disks[&id].iter().map(|disk| disk.path().join(&name));
        dirs.find(|dir| dir.exists()).unwrap()
    }

    pub(crate) fn bootstrap(&self) -> String {
        Vec::from_iter(self.brokers().into_iter().map(address)).join(",")
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin(Wire::connect(&address(self.running_brokers()[0])))
    }

    /// Waits for a condition, with current metadata.
    pub(crate) fn wait<O: Observation>(
        &mut self,
        what: &str,
        mut check: impl FnMut(&mut Self) -> O,
    ) -> O::Value {
        let result = poll(DEADLINE)
            .every(POLL_INTERVAL)
            .until_blocking(what, || {
                self.metadata.refresh();
                check(self)
            });
        let tails = || String::from_iter(self.nodes.values().map(Node::tail));
        result.unwrap_or_else(|error| panic!("{error}\n{}", tails()))
    }

    /// Waits until every running broker is active, and in the ISR of all its partitions.
    pub(crate) fn wait_until_in_sync(&mut self) {
        for id in self.running_brokers() {
            self.wait(&format!("broker {id} in every ISR"), |cluster| {
                let (metadata, broker) = (&cluster.metadata, BrokerId(id as i32));
                let mut hosted = metadata.partitions();
                metadata.is_active(id)
                    && hosted
                        .all(|it| it.isr().contains(&broker) || !it.replicas().contains(&broker))
            });
        }
    }

    pub(crate) fn restore_leaders(&mut self) {
        self.wait("the preferred leaders", |cluster| {
            let is_restored = cluster.metadata.partitions().all(|partition| {
                let preferred = partition.replicas()[0];
                partition.leader() == preferred || !partition.isr().contains(&preferred)
            });
            if !is_restored {
                cluster.admin().elect_preferred_leaders();
            }
            is_restored
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A process that waits for a disk cannot exit.
        self.disks.values().flatten().for_each(Disk::thaw);
    }
}

pub(crate) fn address(broker: u32) -> String {
    format!("{}:{CLIENT_PORT}", host(broker))
}
