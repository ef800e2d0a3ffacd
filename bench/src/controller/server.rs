//! One controller process, of klamm or of Apache Kafka, with otherwise default settings.

use std::time::{Duration, Instant};

use klamm_harness::{Launch, Node, Program, Role, free_ports};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_testkit::Poll;
use tempfile::TempDir;

use crate::Result;
use crate::cluster::HEAP_MIB;

pub(crate) const CLUSTER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
/// The first controller's id. The ids of other voters are lower.
const NODE: u32 = 100;

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) address: String,
    pub(crate) is_klamm: bool,
    _dir: TempDir,
}

impl Server {
    /// Formats a directory, without starting the process.
    pub(crate) fn format(program: &Program) -> Result<Self> {
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let quorum = format!("controller.quorum.bootstrap.servers={address}");
        Self::format_voter(
            program,
            NODE,
            address,
            &quorum,
            &["--standalone".to_owned()],
        )
    }

    /// Starts a static quorum, and returns its active controller first.
    pub(crate) async fn start_quorum(program: &Program, voters: usize) -> Result<Vec<Self>> {
        let addresses = free_ports(voters)
            .into_iter()
            .map(|port| format!("127.0.0.1:{port}"));
        let voters: Vec<_> = (0..=NODE).rev().zip(addresses).collect();
        let list = Vec::from_iter(voters.iter().map(|(id, address)| format!("{id}@{address}")));
        let quorum = format!("controller.quorum.voters={}", list.join(","));
        let format = |(id, address)| Self::format_voter(program, id, address, &quorum, &[]);
        let mut servers = voters.into_iter().map(format).collect::<Result<Vec<_>>>()?;
        servers.iter_mut().for_each(|server| server.node.start());
        let find_active = async || {
            for (index, server) in servers.iter().enumerate() {
                if server.commits_change().await {
                    return Some(index);
                }
            }
            None
        };
        let active = Poll::default()
            .until("an active controller", find_active)
            .await?;
        servers.swap(0, active);
        Ok(servers)
    }

    fn format_voter(
        program: &Program,
        id: u32,
        address: String,
        quorum: &str,
        format_args: &[String],
    ) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let node_dir = dir.path().join("node");
        let properties = format!(
            "node.id={id}\n\
             process.roles=controller\n\
             listeners=CONTROLLER://{address}\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT\n\
             {quorum}\n\
             auto.leader.rebalance.enable=false\n\
             broker.session.timeout.ms=120000\n\
             log.dirs={}\n",
            node_dir.join("data").display()
        );
        let launch = Launch {
            heap_mib: HEAP_MIB,
            script_options: true,
            ..Launch::default()
        };
        let role = Role::Controller;
        let node = Node::new(id, role, program.clone(), &node_dir, &properties, launch);
        node.format(CLUSTER, format_args);
        Ok(Self {
            node,
            address,
            is_klamm: program.is_klamm(),
            _dir: dir,
        })
    }

    /// Starts the process, and returns the time until it has committed a change.
    pub(crate) async fn start(&mut self) -> Result<Duration> {
        let start = Instant::now();
        self.node.start();
        let check = async || {
            let is_ready = self.commits_change().await;
            (is_ready || self.node.exit_status().is_some()).then_some(is_ready)
        };
        let poll = Poll::default().every(Duration::from_millis(1));
        match poll.until("the controller", check).await {
            Ok(true) => Ok(start.elapsed()),
            _ => Err(format!("the controller failed to start\n{}", self.node.tail()).into()),
        }
    }

    pub(crate) fn process_id(&self) -> Result<u32> {
        Ok(self.node.process_id().ok_or("the controller is stopped")?)
    }

    async fn commits_change(&self) -> bool {
        /// The type of a config resource.
        const BROKER: i8 = 4;
        let Ok(client) = crate::connect(&self.address).await else {
            return false;
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: BROKER,
                configs: vec![AlterableConfig {
                    name: "log.retention.ms".into(),
                    value: Some("86400000".into()),
                    ..AlterableConfig::default()
                }],
                ..AlterConfigsResource::default()
            }],
            ..IncrementalAlterConfigsRequest::default()
        };
        let response = client.try_call(&request).await;
        response.is_ok_and(|response| response.responses.iter().all(|one| one.error_code == 0))
    }
}
