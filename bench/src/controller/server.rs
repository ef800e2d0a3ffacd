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
        let dir = tempfile::tempdir()?;
        let node_dir = dir.path().join("node");
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let properties = format!(
            "node.id={NODE}\n\
             process.roles=controller\n\
             listeners=CONTROLLER://{address}\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT\n\
             controller.quorum.bootstrap.servers={address}\n\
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
        let node = Node::new(NODE, role, program.clone(), &node_dir, &properties, launch);
        node.format(CLUSTER, &["--standalone".to_owned()]);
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
