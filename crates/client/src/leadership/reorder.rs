//! Reorders replica lists, and predicts which lists the controller will reject.
//!
//! A list overwrites whatever another tool has changed since the read. With
//! AlterPartitionReassignments version 1, it at least cannot change the replication factor. A
//! broker that fails between the read and the request can still be elected, and the run then fails.
//!
//! A broker repeats a forwarded request by itself, so a list is sent again only if the controller
//! has rejected it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, View};

use crate::leadership::request::Outcome;
use crate::leadership::session::sending_once;
use crate::{
    Admin, AlterReassignmentsOptions, BrokerId, ClientError, DescribeClusterOptions, ErrorCode,
    PartitionError, TopicPartition,
};

/// The brokers that make a replica list invalid. The request is sent nevertheless, because the
/// controller decides: Apache Kafka 4.3 still accepts cordoned brokers.
#[derive(Debug)]
pub(crate) struct Rejections {
    cordoned: BTreeSet<BrokerId>,
    unregistered: BTreeSet<BrokerId>,
}

impl Rejections {
    pub(crate) fn new(view: &View) -> Self {
        let ids = view.brokers.keys().copied();
        Self {
            cordoned: ids.filter(|&id| view.is_cordoned(id)).collect(),
            unregistered: BTreeSet::new(),
        }
    }

    /// Finds the unregistered brokers in `cluster`'s replica lists. Only Kafka 4.0 and later
    /// list fenced ones. A failure is ignored, because it affects only the prediction.
    pub(crate) async fn read_registrations(&mut self, admin: &Admin, cluster: &Cluster) {
        let mut down = &cluster.broker_ids() - &cluster.unlisted_brokers();
        down.retain(|id| !cluster.brokers.contains_key(id));

        let options = DescribeClusterOptions {
            include_fenced: true,
            ..Default::default()
        };
        if !down.is_empty()
            && let Ok(described) = admin.describe_cluster(options).await
            && described
                .brokers
                .iter()
                .any(|broker| broker.fenced.is_some())
        {
            down.retain(|id| described.brokers.iter().all(|broker| broker.id != *id));
            self.unregistered = down;
        }
    }

    /// Returns the error that the controller is expected to return for `replicas`.
    pub(crate) fn predict(&self, replicas: &[BrokerId]) -> Option<PartitionError> {
        let message = replicas.iter().find_map(|id| {
            if self.unregistered.contains(id) {
                Some(format!("broker {id} is not registered"))
            } else if self.cordoned.contains(id) {
                Some(format!(
                    "broker {id} is cordoned, and Kafka 4.4 rejects every replica list that \
                     contains it"
                ))
            } else {
                None
            }
        })?;
        Some(PartitionError {
            code: ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            message: Some(message.into()),
        })
    }
}

/// Sets the replica orders and records the results in `outcomes`, even if the call fails or the
/// future is dropped. Only with `removes_replicas` may a list be shorter than the current one.
pub(crate) async fn reorder(
    admin: &Admin,
    orders: &BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
    removes_replicas: bool,
    outcomes: &mut BTreeMap<TopicPartition, Outcome>,
) -> Result<(), ClientError> {
    outcomes.extend(orders.keys().map(|id| (id.clone(), Outcome::Unknown)));
    let admin = sending_once(admin);

    // Where the controller supports it, this rejects a stale list of a different length.
    let guarded = AlterReassignmentsOptions {
        allow_replication_factor_change: removes_replicas,
        ..Default::default()
    };
    let mut result = admin.alter_partition_reassignments(orders, guarded).await;
    if let Err(ClientError::Unsupported { .. }) = result {
        result = admin
            .alter_partition_reassignments(orders, Default::default())
            .await;
    }

    if let Err(ClientError::NotAuthorized { code, message, .. }) = &mut result {
        // Apache Kafka's message is a dump of the request.
        *message = None;
        let denied = Outcome::Failed(PartitionError {
            code: *code,
            message: None,
        });
        outcomes.extend(orders.keys().map(|id| (id.clone(), denied.clone())));
    }

    let results = result?.into_iter();
    outcomes.extend(results.map(|(id, result)| (id, Outcome::of(result))));
    Ok(())
}
