//! Sends raw requests to partition leaders and coordinators.

use std::collections::HashMap;
use std::time::Duration;

use klamm_client::{ErrorCode, ServerAddress};
use klamm_net::Connection;
use klamm_protocol::messages::find_coordinator::FindCoordinatorRequest;
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use klamm_protocol::{Request, SmallString};
use tokio::time::{Instant, sleep};

use crate::plan::BROKERS;
use crate::poller::connect;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Long enough for most failovers, so that transactions stay open across them.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const BACKOFF: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Target {
    /// A broker, by its index in [`BROKERS`].
    Broker(usize),
    /// The leader of a topic's only partition.
    Leader(&'static str),
    GroupCoordinator,
    TransactionCoordinator,
}

pub(super) struct Router {
    /// The group id and transactional id.
    pub(super) id: SmallString,
    servers: Vec<ServerAddress>,
    connections: HashMap<usize, Connection>,
    routes: HashMap<Target, usize>,
}

impl Router {
    pub(super) fn new(servers: &[ServerAddress], id: &str) -> Self {
        Self {
            id: id.into(),
            servers: servers.to_vec(),
            connections: HashMap::new(),
            routes: HashMap::new(),
        }
    }

    /// Sends a request once. `error_of` extracts the response's error code.
    pub(super) async fn call<R: Request>(
        &mut self,
        target: Target,
        version: i16,
        request: &R,
        error_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        let broker = match self.routes.remove(&target) {
            Some(broker) => broker,
            None => self.locate(target).await?,
        };
        let response = self.send(broker, version, request).await?;
        let error = ErrorCode(error_of(&response));
        if matches!(
            error,
            ErrorCode::NONE
                | ErrorCode::CONCURRENT_TRANSACTIONS
                | ErrorCode::UNSTABLE_OFFSET_COMMIT
        ) {
            self.routes.insert(target, broker);
        }
        if error == ErrorCode::NONE {
            Ok(response)
        } else {
            Err(error)
        }
    }

    /// Like [`Router::call`], with retries.
    pub(super) async fn retry<R: Request>(
        &mut self,
        target: Target,
        version: i16,
        request: &R,
        error_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match self.call(target, version, request, error_of).await {
                Err(error) if error.is_retriable() && Instant::now() < deadline => {}
                result => return result,
            }
            sleep(BACKOFF).await;
        }
    }

    /// Looks a target up on a random broker, and returns its index.
    pub(super) async fn locate(&mut self, target: Target) -> Result<usize, ErrorCode> {
        let any = fastrand::usize(..self.servers.len());
        let id = match target {
            Target::Broker(index) => return Ok(index),
            Target::Leader(topic) => {
                let request = MetadataRequest {
                    topics: Some(vec![MetadataRequestTopic {
                        name: Some(topic.into()),
                        ..Default::default()
                    }]),
                    allow_auto_topic_creation: false,
                    ..Default::default()
                };
                let response = self.send(any, 12, &request).await?;
                response.topics[0]
                    .partitions
                    .first()
                    .map_or(-1, |partition| partition.leader_id)
            }
            Target::GroupCoordinator | Target::TransactionCoordinator => {
                let request = FindCoordinatorRequest {
                    key: self.id.clone(),
                    key_type: (target == Target::TransactionCoordinator).into(),
                    ..Default::default()
                };
                self.send(any, 3, &request).await?.node_id
            }
        };
        BROKERS
            .iter()
            .position(|broker| *broker as i32 == id)
            .ok_or(ErrorCode::LEADER_NOT_AVAILABLE)
    }

    async fn send<R: Request>(
        &mut self,
        broker: usize,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        let failed = ErrorCode::NETWORK_EXCEPTION;
        let connection = match self.connections.remove(&broker) {
            Some(connection) => connection,
            None => connect(&self.servers[broker]).await.or(Err(failed))?.0,
        };
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let response = connection
            .call(version, request, deadline, |_| Duration::ZERO)
            .await
            .or(Err(failed))?;
        self.connections.insert(broker, connection);
        Ok(response)
    }
}
