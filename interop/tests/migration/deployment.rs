//! The cluster, and the operator's procedures on it.

use std::cell::Cell;
use std::fs;
use std::process::Command;
use std::time::Instant;

use klamm_harness::java::parse;
use klamm_harness::{Cluster, KeyStores, Program, Role, Spec, Wire, directory_id};
use klamm_testkit::describe_quorum_request;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuorumKind {
    Static,
    Dynamic,
}

/// `klamm quorum` or `kafka-metadata-quorum`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    Klamm,
    Apache,
}

pub(crate) struct Deployment {
    pub(crate) cluster: Cluster,
    kind: Cell<QuorumKind>,
    started: Instant,
    key_stores: KeyStores,
}

impl Deployment {
    pub(crate) fn start(kind: QuorumKind) -> Self {
        let started = Instant::now();
        let key_stores = KeyStores::create(&[]);
        let mut spec = Spec::separate(3, 3)
            .property(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
            )
            .property("ssl.client.auth", "required")
            .property("min.insync.replicas", "2")
            // A saturated test machine must not cause a quorum election or fence a broker.
            .role_property(
                Role::Controller,
                "controller.quorum.fetch.timeout.ms",
                "10000",
            )
            .property("controller.quorum.request.timeout.ms", "10000")
            .property("broker.session.timeout.ms", "30000")
            .role_property(
                Role::Controller,
                "metadata.log.max.record.bytes.between.snapshots",
                "10000",
            );
        for (key, value) in key_stores.properties() {
            spec = spec.property(key, &value);
        }
        if kind == QuorumKind::Dynamic {
            spec = spec.dynamic_quorum();
        }
        Self {
            cluster: spec.start(),
            kind: Cell::new(kind),
            started,
            key_stores,
        }
    }

    /// Waits until all three voters are caught up. Returns the leader and the followers.
    pub(crate) fn wait_until_healthy(&self) -> (u32, Vec<u32>) {
        let status = parse(&self.via_controllers(Tool::Klamm, "status --wait 3m --output json"));
        assert_eq!(
            status["dynamic"],
            self.kind.get() == QuorumKind::Dynamic,
            "{status}"
        );
        assert_eq!(status["tolerated_failures"], 1, "{status}");
        let replicas = status["replicas"].as_array().unwrap().iter();
        let followers = replicas.filter(|replica| replica["role"] == "follower");
        (
            status["leader"].as_u64().unwrap() as u32,
            followers
                .map(|replica| replica["id"].as_u64().unwrap() as u32)
                .collect(),
        )
    }

    /// Returns the leader that `tool` reports.
    pub(crate) fn leader(&self, tool: Tool) -> u32 {
        match tool {
            Tool::Klamm => self.wait_until_healthy().0,
            Tool::Apache => {
                let replication = self.via_brokers(tool, "describe --replication");
                assert_eq!(replication.matches("Follower").count(), 2, "{replication}");
                let status = self.via_controllers(tool, "describe --status");
                let leader = status
                    .lines()
                    .find_map(|line| line.strip_prefix("LeaderId:"));
                leader.unwrap().trim().parse().unwrap()
            }
        }
    }

    /// Restarts a controller as `program`, with the same properties file and directory.
    pub(crate) fn replace(&self, id: u32, program: &Program) {
        self.log(&format!("restarting controller {id} as {program:?}"));
        self.cluster.stop(id);
        self.cluster.restart_as(id, program.clone());
        self.wait_until_healthy();
    }

    /// Gives a follower an empty disk, and checks that it catches up from the leader's snapshot.
    pub(crate) fn replace_disk(&self, id: u32, leader: u32, tool: Tool) {
        self.log(&format!("replacing the disk of controller {id}"));
        let cluster = &self.cluster;
        cluster.wait("the leader to write a snapshot", || {
            self.file_offsets(leader, ".checkpoint")
                .any(|offset| offset > 0)
        });
        let old_directory = directory_id(&cluster.data_dir(id));
        cluster.kill(id);
        cluster.restart_with_empty_disk(id);
        if self.kind.get() == QuorumKind::Dynamic {
            let config = cluster.config_file(id).display().to_string();
            let add = format!("add --config {config} --wait 3m");
            match tool {
                Tool::Klamm => {
                    self.via_brokers(tool, &format!("remove {id} --wait 3m"));
                    self.via_controllers(tool, &add);
                }
                Tool::Apache => {
                    self.via_controllers(
                        tool,
                        &format!(
                            "remove-controller -i {id} --controller-directory-id={old_directory}"
                        ),
                    );
                    cluster.wait("the disk to be formatted", || {
                        cluster.data_dir(id).join("meta.properties").exists()
                    });
                    self.via_brokers(Tool::Klamm, &format!("{add} --dry-run"));
                    self.redirect_brokers_to_leader();
                    self.via_brokers(tool, &format!("--command-config {config} add-controller"));
                }
            }
        }
        self.wait_until_healthy();
        let log_start = self.file_offsets(id, ".log").min();
        assert!(log_start > Some(0), "controller {id} fetched no snapshot");
    }

    /// Makes every broker forward requests to the current leader.
    ///
    /// An Apache Kafka broker keeps forwarding to a former leader until it gets NOT_CONTROLLER. An
    /// Apache Kafka follower returns that for DescribeQuorum, but fails AddRaftVoter instead.
    fn redirect_brokers_to_leader(&self) {
        for id in self.cluster.broker_ids() {
            let mut broker = Wire::connect(&self.cluster.broker(id));
            let response = broker.call(2, &describe_quorum_request());
            assert_eq!(
                response.topics[0].partitions[0].error_code, 0,
                "{response:?}"
            );
        }
    }

    /// Converts the static quorum to a dynamic one.
    pub(crate) fn upgrade_kraft_version(&self) {
        self.log("upgrading kraft.version");
        // The leader refuses until every voter has reported its directory id.
        self.cluster.wait("the upgrade to be accepted", || {
            let (status, output) = self.cluster.tool(
                "FeatureCommand",
                &["upgrade", "--feature", "kraft.version=1"],
            );
            self.log(output.trim());
            status == 0
        });
        self.kind.set(QuorumKind::Dynamic);
        self.wait_until_healthy();
    }

    /// The offsets in the names of a controller's metadata log segments or snapshots.
    fn file_offsets(&self, id: u32, suffix: &str) -> impl Iterator<Item = u64> {
        let files = fs::read_dir(self.cluster.data_dir(id).join("__cluster_metadata-0")).unwrap();
        files.filter_map(move |file| {
            let name = file.unwrap().file_name();
            name.to_str()?
                .strip_suffix(suffix)?
                .split('-')
                .next()?
                .parse()
                .ok()
        })
    }

    fn via_brokers(&self, tool: Tool, command: &str) -> String {
        self.run(
            tool,
            &["--bootstrap-server", &self.cluster.bootstrap()],
            command,
        )
    }

    fn via_controllers(&self, tool: Tool, command: &str) -> String {
        let controllers = self.cluster.controllers();
        self.run(
            tool,
            &[
                "--bootstrap-controller",
                &controllers,
                "--command-config",
                &self.key_stores.client_config(),
            ],
            command,
        )
    }

    /// Runs a command that must succeed, and returns its output.
    fn run(&self, tool: Tool, connection: &[&str], command: &str) -> String {
        let words: Vec<_> = command.split(' ').collect();
        match tool {
            Tool::Klamm => {
                let output = Command::new(klamm_harness::binary())
                    .arg("quorum")
                    .args(words)
                    .args(connection)
                    .output()
                    .unwrap();
                assert!(
                    output.status.success(),
                    "{command}: {output:?}\n{}",
                    self.cluster.tails()
                );
                String::from_utf8(output.stdout).unwrap()
            }
            Tool::Apache => {
                let (status, output) = self
                    .cluster
                    .offline_tool("MetadataQuorumCommand", &[connection, &words].concat());
                assert_eq!(status, 0, "{command}: {output}\n{}", self.cluster.tails());
                output
            }
        }
    }

    fn log(&self, step: &str) {
        println!("  {:.1?}: {step}", self.started.elapsed());
    }
}
