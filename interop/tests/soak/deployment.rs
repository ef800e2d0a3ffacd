//! The cluster, and the checks of its health.

use std::fs;
use std::process::{Command, Output};
use std::time::Instant;

use klamm_harness::java::parse;
use klamm_harness::{Cluster, KeyStores, Partition, Program, Role, Spec};

use crate::network::{Network, address, namespace};
use crate::workload::{TOPIC, Workload};

pub(crate) const CONTROLLERS: [u32; 3] = [101, 102, 103];
pub(crate) const BROKERS: [u32; 3] = [1, 2, 3];
/// This controller is not restarted during the faults, because a restart would hide a leak.
pub(crate) const LONG_LIVED: u32 = 101;
pub(crate) const SNAPSHOT_BYTES: &str = "metadata.log.max.record.bytes.between.snapshots";

pub(crate) struct Deployment {
    pub(crate) cluster: Cluster,
    pub(crate) network: Network,
    key_stores: KeyStores,
    started: Instant,
}

impl Deployment {
    pub(crate) fn start() -> Self {
        let started = Instant::now();
        let nodes = [CONTROLLERS, BROKERS].concat();
        let network = Network::create(&nodes);
        let key_stores = KeyStores::create(&Vec::from_iter(nodes.iter().copied().map(address)));
        let mut spec = Spec::separate(3, 3)
            .controllers(Program::Klamm(klamm_harness::binary().to_owned()))
            .dynamic_quorum()
            .mutual_tls(&key_stores)
            .stallable_disks()
            .separate_metadata_dir()
            .property("min.insync.replicas", "2")
            // A broker on a saturated test machine must not give up while it starts.
            .role_property(
                Role::Broker,
                "initial.broker.registration.timeout.ms",
                "300000",
            );
        for (key, value) in [
            (SNAPSHOT_BYTES, "32768"),
            ("metadata.log.segment.ms", "10000"),
            ("metadata.max.retention.bytes", "65536"),
            ("auto.leader.rebalance.enable", "true"),
            ("leader.imbalance.check.interval.seconds", "30"),
        ] {
            spec = spec.role_property(Role::Controller, key, value);
        }
        for id in nodes {
            spec = spec.namespace(id, &namespace(id), address(id));
        }
        Self {
            cluster: spec.start(),
            network,
            key_stores,
            started,
        }
    }

    /// Waits until all three voters are caught up. Returns the active controller.
    pub(crate) fn wait_for_quorum(&self) -> u32 {
        let controllers = self.cluster.controllers();
        let command =
            format!("quorum status --wait 20s --output json --bootstrap-controller {controllers}");
        let mut leader = None;
        self.cluster.wait("three voters to be caught up", || {
            let output = self.klamm(&command);
            if output.status.success() {
                let status = parse(&String::from_utf8_lossy(&output.stdout));
                let is_complete = status["tolerated_failures"] == 1;
                leader = status["leader"].as_u64().filter(|_| is_complete);
            }
            leader.is_some()
        });
        leader.unwrap().try_into().unwrap()
    }

    /// Waits until the cluster has recovered fully, and elects the preferred leaders.
    pub(crate) fn recover(&self, workload: &Workload) {
        let cluster = &self.cluster;
        self.wait_for_quorum();
        workload.wait_for_progress();
        cluster.wait_for_brokers(&BROKERS);
        let is_in_sync = |partition: &Partition| partition.isr.len() == BROKERS.len();
        cluster.wait_for_topic(TOPIC, "full ISRs", |all| all.iter().all(is_in_sync));
        cluster.wait("preferred leaders", || {
            let all = cluster.partitions(TOPIC);
            let is_balanced = all.iter().all(|it| it.is_preferred() && is_in_sync(it));
            if !is_balanced {
                self.klamm(&format!(
                    "elect --election-type preferred --all-topic-partitions --bootstrap-server {}",
                    cluster.bootstrap()
                ));
            }
            is_balanced
        });
        workload.wait_for_progress();
    }

    /// Checks that no node has exited by itself, panicked, or failed to replay a record.
    pub(crate) fn assert_no_crash(&self) {
        let cluster = &self.cluster;
        assert_eq!(cluster.unexpected_exit(), None, "{}", cluster.tails());
        for id in CONTROLLERS {
            let log = self.read_log(id);
            // Apache Kafka's fault handlers log "Encountered ... fault: ...".
            let is_crash = |line: &&str| line.contains("panicked") || line.contains(" fault: ");
            assert_eq!(
                log.lines().find(is_crash),
                None,
                "controller {id} logged a panic or a fault"
            );
        }
    }

    pub(crate) fn read_log(&self, id: u32) -> String {
        let path = self.cluster.config_file(id).with_file_name("server.log");
        String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned()
    }

    pub(crate) fn log(&self, step: &str) {
        println!("{:7.1} s: {step}", self.started.elapsed().as_secs_f64());
    }

    fn klamm(&self, command: &str) -> Output {
        let output = Command::new(klamm_harness::binary())
            .args(command.split(' '))
            .args(["--command-config", &self.key_stores.client_config()])
            .output()
            .unwrap();
        assert!(
            matches!(output.status.code(), Some(0 | 1)),
            "{command}: {output:?}"
        );
        output
    }
}
