//! The nodes and their disks. The brokers run as an unprivileged user.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use klamm_harness::java::Java;
use klamm_harness::{Launch, Node, Program, Role, Wire, poll};
use klamm_protocol::BrokerId;
use klamm_testkit::Observation;

use crate::admin::Admin;
use crate::disk::Disk;
use crate::logs::Metadata;
use crate::sandbox::{self, USER, host};

const CONTROLLER: u32 = 101;
const BROKERS: [u32; 3] = [1, 2, 3];
const CLUSTER_ID: &str = "guard-trials-clusterAA";
pub(crate) const DEADLINE: Duration = Duration::from_secs(240);
/// The log cleaner's buffer takes 128 MiB.
const HEAP_MIB: u32 = 512;

pub(crate) struct Cluster {
    pub(crate) dir: PathBuf,
    pub(crate) metadata: Metadata,
    nodes: BTreeMap<u32, Node>,
    disks: BTreeMap<u32, Disk>,
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let dir = env::temp_dir().join("cluster");
        let mut cluster = Self {
            metadata: Metadata::of(&dir.join(format!("node-{CONTROLLER}/data"))),
            dir,
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
        };
        cluster.add(CONTROLLER, Role::Controller);
        for id in BROKERS {
            let disk = Disk::create(&cluster.node_dir(id).join("data"));
            cluster.disks.insert(id, disk);
            cluster.add(id, Role::Broker);
        }
        for id in BROKERS {
            cluster.node(id).wait_for_log("Kafka Server started");
        }
        cluster
    }

    /// Starts a node of Apache Kafka with default settings.
    fn add(&mut self, id: u32, role: Role) {
        let (dir, controller) = (self.node_dir(id), format!("{}:9093", host(CONTROLLER)));
        let (roles, listener) = match role {
            Role::Controller => ("controller", format!("CONTROLLER://{controller}")),
            _ => ("broker", format!("PLAINTEXT://{}", address(id))),
        };
        let properties = [
            format!("node.id={id}\n"),
            format!("process.roles={roles}\n"),
            format!("listeners={listener}\n"),
            "controller.listener.names=CONTROLLER\n".to_owned(),
            format!("controller.quorum.voters={CONTROLLER}@{controller}\n"),
            format!("log.dirs={}/data\n", dir.display()),
        ];
        let jars = env::split_paths(Java::prepared().classpath()).map(|it| sandbox::share(&it));
        let launch = Launch {
            heap_mib: HEAP_MIB,
            jvm_options: vec!["-Dklamm.log.level=INFO".to_owned()],
            user: (role == Role::Broker).then_some(USER),
            classpath: Some(env::join_paths(jars).unwrap().into_string().unwrap()),
            ..Launch::default()
        };
        let mut node = Node::new(
            id,
            role,
            Program::Apache,
            &dir,
            &properties.concat(),
            launch,
        );
        sandbox::add_host(id);
        node.format_and_start(CLUSTER_ID, &[]);
        self.nodes.insert(id, node);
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

    pub(crate) fn pid(&self, id: u32) -> u32 {
        self.nodes[&id].process_id().unwrap()
    }

    /// Whether a signal has stopped the node.
    pub(crate) fn is_stopped(&self, id: u32) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid(id))).unwrap();
        status.contains("State:\tT")
    }

    pub(crate) fn disk(&self, id: u32) -> &Disk {
        &self.disks[&id]
    }

    pub(crate) fn replica_dir(&self, id: u32, topic: &str, partition: i32) -> PathBuf {
        self.disk(id).path().join(format!("{topic}-{partition}"))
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
        let result = poll(DEADLINE).until_blocking(what, || {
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
        self.disks.values().for_each(Disk::thaw);
    }
}

pub(crate) fn address(broker: u32) -> String {
    format!("{}:9092", host(broker))
}
