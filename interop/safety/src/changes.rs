//! The metadata workload: appends unique entries to a list-valued topic configuration.
//!
//! Each controller has its own writer, which ignores leader hints. A deposed leader that is cut off
//! from the other voters therefore keeps receiving writes.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use klamm_client::{ErrorCode, ServerAddress};
use klamm_harness::Nodes;
use klamm_protocol::Request;
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::check::Fault;
use crate::joined;
use crate::load::TOPIC;
use crate::plan::{BROKERS, CONTROLLERS};
use crate::poller::{call, connect};
use crate::timeouts::POLL;

/// A list of `number:number` entries that has no effect without a throttle rate.
const KEY: &str = "leader.replication.throttled.replicas";
/// The entry that is appended after all faults have healed.
const MARKER: &str = "0:0";
const TOPIC_RESOURCE: i8 = 2;
const APPEND: i8 = 2;
const PAUSE: Duration = Duration::from_millis(30);
/// Keeps the list below the size limit of a configuration value.
const MAX_WRITES: usize = 1_000;

type RequestError = Box<dyn Error + Send + Sync>;

/// The metadata changes of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// Each writer's acknowledged entries, in the order of their acknowledgement.
    pub(crate) acked: Vec<Vec<String>>,
    /// Each node's final list, up to the marker.
    pub(crate) lists: BTreeMap<u32, Vec<String>>,
}

/// The running writers.
pub(crate) struct Writers {
    stop: watch::Sender<bool>,
    tasks: [JoinHandle<Vec<String>>; CONTROLLERS.len()],
}

impl Writers {
    pub(crate) fn start(nodes: &Nodes) -> Self {
        let (stop, stopped) = watch::channel(false);
        let tasks =
            CONTROLLERS.map(|id| tokio::spawn(write(id, address(nodes, id), stopped.clone())));
        Self { stop, tasks }
    }

    /// Stops writing, appends the marker, and reads each node's list once it contains the marker.
    pub(crate) async fn finish(self, nodes: &Nodes) -> Result<Changes, Fault> {
        self.stop.send_replace(true);
        let mut changes = Changes::default();
        for task in self.tasks {
            changes.acked.push(joined(task.await));
        }
        for id in CONTROLLERS.into_iter().chain(BROKERS) {
            let check = async || {
                let error = match read(&address(nodes, id)).await {
                    Ok(list) => return Ok(Ok(list)),
                    Err(error) => error,
                };
                if let Some(exit) = nodes.unexpected_exit() {
                    return Ok(Err(Fault::Other(exit)));
                }
                for controller in CONTROLLERS {
                    // Only the leader succeeds, and a repeated append changes nothing.
                    let _ = append(&address(nodes, controller), MARKER).await;
                }
                Err(error)
            };
            let list = POLL.until(&format!("the marker on node {id}"), check).await;
            let list = list.map_err(|error| Fault::Other(error.to_string()))??;
            changes.lists.insert(id, list);
        }
        Ok(changes)
    }
}

/// Appends entries through one controller until stopped, and returns the acknowledged ones.
async fn write(id: u32, server: ServerAddress, stopped: watch::Receiver<bool>) -> Vec<String> {
    let mut acked = Vec::new();
    for number in (0..MAX_WRITES).take_while(|_| !*stopped.borrow()) {
        let entry = format!("{number}:{id}");
        if append(&server, &entry).await.is_ok() {
            acked.push(entry);
        }
        sleep(PAUSE).await;
    }
    acked
}

async fn append(server: &ServerAddress, entry: &str) -> Result<(), RequestError> {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.into(),
            configs: vec![AlterableConfig {
                name: KEY.into(),
                config_operation: APPEND,
                value: Some(entry.into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    match ErrorCode(send(server, &request).await?.responses[0].error_code) {
        ErrorCode::NONE => Ok(()),
        code => Err(code.to_string().into()),
    }
}

/// Reads the entries before the marker. A request that timed out may still add one after it.
async fn read(server: &ServerAddress) -> Result<Vec<String>, RequestError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.into(),
            configuration_keys: Some(vec![KEY.into()]),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = send(server, &request).await?;
    let value = response.results[0]
        .configs
        .first()
        .and_then(|config| config.value.as_deref());
    let mut list: Vec<_> = value
        .unwrap_or_default()
        .split(',')
        .map(str::to_owned)
        .collect();
    let marker = list.iter().position(|entry| entry == MARKER);
    list.truncate(marker.ok_or("the last metadata change has not been applied")?);
    Ok(list)
}

async fn send<R: Request>(
    server: &ServerAddress,
    request: &R,
) -> Result<R::Response, RequestError> {
    let (connection, versions) = connect(server).await?;
    Ok(call(&connection, &versions, R::STABLE, request).await?)
}

fn address(nodes: &Nodes, id: u32) -> ServerAddress {
    let address = if CONTROLLERS.contains(&id) {
        nodes.controller(id)
    } else {
        nodes.broker(id)
    };
    address.parse().expect("nodes have valid addresses")
}
