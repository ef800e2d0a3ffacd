//! Connects the transaction coordinator to the partitions on this broker and on others.

mod markers;
mod verification;

use std::fmt;
use std::sync::Arc;

use klamm_protocol::{ErrorCode, LeaderEpoch, PartitionIndex};
use klamm_transaction::{Config, Effect, Operation, Reply, Request, TransactionCoordinator};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::coordinator::{Driver, Host, Shard};
use super::replicas::Replicas;
use super::{Groups, Peers, Published};
use crate::settings::CoordinatorSettings;
use markers::MarkerWriter;
pub(crate) use verification::{ADD_PARTITIONS_FROM_BROKER, partition_results};

/// The broker's entry point for transactions. It hosts the local transaction coordinators, and
/// sends requests to coordinators on other brokers.
pub(crate) struct Transactions {
    pub(crate) host: Host<TransactionCoordinator>,
    pub(crate) markers: Arc<MarkerWriter>,
    settings: CoordinatorSettings,
    replicas: Replicas,
    published: watch::Receiver<Published>,
    peers: Arc<Peers>,
}

impl Transactions {
    /// Starts hosting transaction coordinators. Must be called on the broker's runtime.
    pub(crate) fn start(
        settings: CoordinatorSettings,
        replicas: Replicas,
        published: watch::Receiver<Published>,
        groups: Groups,
        peers: Peers,
    ) -> Self {
        let (config, peers) = (settings.transaction_host, Arc::new(peers));
        let markers = Arc::new(MarkerWriter {
            broker: config.broker,
            timeout: config.commit_timeout,
            replicas: replicas.clone(),
            groups,
            peers: Arc::clone(&peers),
        });
        let driver = TransactionDriver {
            config: settings.transactions,
            markers: Arc::clone(&markers),
        };
        Self {
            host: Host::start(config, replicas.clone(), published.clone(), driver),
            markers,
            settings,
            replicas,
            published,
            peers,
        }
    }

    /// Runs an operation on a transactional id that this broker coordinates.
    pub(crate) async fn execute(&self, id: &str, operation: Operation) -> Result<Reply, ErrorCode> {
        // Checked before routing, so that every broker rejects it.
        if id.is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let mut new_producer_id = None;
        loop {
            let request = Request::Transaction {
                id: id.to_owned(),
                operation: operation.clone(),
                new_producer_id,
            };
            match self.host.call(id, request).await.flatten() {
                Ok(Reply::NeedsProducerId) => {
                    new_producer_id = Some(self.replicas.next_producer_id().await?);
                }
                // The oversized record is the coordinator's, not the producer's.
                Err(error @ (ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE)) => {
                    tracing::warn!(
                        transactional_id = ?id, %error,
                        "transaction state is too large; raise max.message.bytes or segment.bytes \
                         of __transaction_state"
                    );
                    return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
                }
                result => return result,
            }
        }
    }
}

impl fmt::Debug for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transactions").field(&self.settings).finish()
    }
}

struct TransactionDriver {
    config: Config,
    markers: Arc<MarkerWriter>,
}

impl Driver<TransactionCoordinator> for TransactionDriver {
    fn create(&self, _: PartitionIndex, epoch: LeaderEpoch) -> TransactionCoordinator {
        TransactionCoordinator::new(self.config, epoch)
    }

    fn needs_commit(&self, request: &Request) -> bool {
        matches!(
            request,
            Request::Transaction {
                operation: Operation::InitProducerId { .. }
                    | Operation::AddPartitions { .. }
                    | Operation::End { .. },
                ..
            }
        )
    }

    fn perform(
        &self,
        effect: Effect,
        shard: &Shard<TransactionCoordinator>,
        tasks: &mut JoinSet<()>,
    ) {
        match effect {
            Effect::WriteMarkers(request) => {
                let (markers, shard) = (Arc::clone(&self.markers), shard.clone());
                tasks.spawn(async move {
                    let errors = markers.send(&request).await;
                    // If the coordinator was unloaded, its successor sends the markers again.
                    let _ = shard.call(Request::MarkersWritten(request, errors)).await;
                });
            }
            Effect::TimedOut(transactional_id) => {
                tracing::info!(?transactional_id, "aborting timed-out transaction");
            }
        }
    }
}
