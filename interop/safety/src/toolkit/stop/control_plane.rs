//! The operations that differ between KRaft and ZooKeeper mode.

use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_testkit::Error;

use super::quorum::{self, MetadataLog};
use crate::plan::CONTROLLERS;
use crate::testbed::Attempt;
use crate::toolkit::Implementation;
use crate::toolkit::cluster::{Cluster, POLL, agreed_metadata};
use crate::toolkit::metadata::Metadata;
use crate::toolkit::requests::call;

pub(super) enum ControlPlane {
    Quorum(Box<MetadataLog>),
    /// The controller has no log to read, so its state is what the current brokers agree on.
    ZooKeeper {
        /// The brokers whose faults may keep them from applying the controller's requests.
        outdated: Vec<u32>,
    },
}

impl ControlPlane {
    pub(super) fn new(nodes: Implementation) -> Self {
        match nodes {
            Implementation::Klamm | Implementation::Apache => Self::Quorum(Box::default()),
            Implementation::ZooKeeper => Self::ZooKeeper {
                outdated: Vec::new(),
            },
        }
    }

    pub(super) fn is_zookeeper(&self) -> bool {
        matches!(self, Self::ZooKeeper { .. })
    }

    pub(super) fn voters(&self) -> &'static [u32] {
        match self {
            Self::Quorum(_) => &CONTROLLERS,
            Self::ZooKeeper { .. } => &[],
        }
    }

    pub(super) fn set_outdated(&mut self, brokers: Vec<u32>) {
        if let Self::ZooKeeper { outdated } = self {
            *outdated = brokers;
        }
    }

    /// Returns the active controller's state.
    pub(super) async fn metadata(&mut self, cluster: &Cluster) -> Metadata {
        match self {
            Self::Quorum(log) => log.read(cluster).await,
            Self::ZooKeeper { outdated } => {
                let read =
                    async || agreed_metadata(&cluster.nodes, current(cluster, outdated)).await;
                POLL.eventually("agreement among the brokers", read).await
            }
        }
    }

    /// Waits until every node has the active controller's state.
    pub(super) async fn wait_until_replicated(&mut self, cluster: &Cluster) {
        match self {
            Self::Quorum(_) => quorum::wait_until_replicated(cluster).await,
            Self::ZooKeeper { .. } => drop(self.metadata(cluster).await),
        }
    }

    /// Sets a dynamic config of one broker, or the cluster default. It succeeds once it is committed.
    pub(super) async fn set_broker_config(
        &self,
        cluster: &Cluster,
        broker: Option<u32>,
        key: &str,
        value: u32,
    ) -> Attempt {
        const BROKER: i8 = 4;
        let name = broker.map(|id| id.to_string()).unwrap_or_default();
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: BROKER,
                resource_name: name.as_str().into(),
                configs: vec![AlterableConfig {
                    name: key.into(),
                    value: Some(value.to_string().as_str().into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let server = match self {
            Self::Quorum(_) => quorum::leader_address(cluster).await?,
            Self::ZooKeeper { outdated } => {
                let broker = broker.or_else(|| current(cluster, outdated).next());
                cluster.nodes.broker(broker.ok_or("no broker is current")?)
            }
        };
        let code = call(&server, 1, &request).await?.responses[0].error_code;
        Ok(Error::check::<IncrementalAlterConfigsRequest>(code)?)
    }
}

fn current(cluster: &Cluster, outdated: &[u32]) -> impl Iterator<Item = u32> {
    let running = cluster.running_brokers().into_iter();
    running.filter(|id| !outdated.contains(id))
}
