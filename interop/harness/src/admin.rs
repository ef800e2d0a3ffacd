//! Administrative steps through klamm's client, for clusters that run without an Admin JVM.
//!
//! Each step is a single call with the client's timeouts. Retries and waits are left to the caller,
//! because they depend on the faults that it injects.

use std::collections::BTreeMap;

use klamm_client::{
    Admin, BrokerId, ClientError, ElectLeadersError, ElectionScope, ElectionType, ErrorCode,
    ItemError, NewTopic, PartitionError, Placement, TopicPartition,
};
use klamm_protocol::messages::metadata::MetadataRequest;

/// The failure of a call, or of its first rejected topic or partition.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The call failed as a whole.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A topic was rejected.
    #[error(transparent)]
    Topic(#[from] ItemError),
    /// A partition was rejected.
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

/// Describes a topic with the replicas of each partition, preferred leader first.
pub fn new_topic(name: &str, replicas: &[impl AsRef<[u32]>], configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|&(key, it)| (key.into(), it.into()));
    NewTopic {
        name: name.into(),
        placement: Placement::Assigned(replicas.iter().map(broker_ids).collect()),
        configs: configs.collect(),
    }
}

/// Creates topics, none of which may exist.
pub async fn create_topics(admin: &Admin, topics: &[NewTopic]) -> Result<(), AdminError> {
    let results = admin.create_topics(topics, Default::default()).await?;
    Ok(results.into_values().try_for_each(|it| it.map(drop))?)
}

/// Creates topics. An existing one is no error, as an earlier response may have been lost.
pub async fn ensure_topics(admin: &Admin, topics: &[NewTopic]) -> Result<(), AdminError> {
    let results = admin.create_topics(topics, Default::default()).await?;
    let mut errors = results.into_values().filter_map(Result::err);
    let error = errors.find(|error| error.code != ErrorCode::TOPIC_ALREADY_EXISTS);
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Starts to reassign each partition to its target replicas.
pub async fn reassign(
    admin: &Admin,
    targets: &[(TopicPartition, impl AsRef<[u32]>)],
) -> Result<(), AdminError> {
    let targets = targets.iter();
    let targets = BTreeMap::from_iter(targets.map(|(id, to)| (id.clone(), Some(broker_ids(to)))));
    let results = admin.alter_partition_reassignments(&targets, Default::default());
    Ok(results.await?.into_values().collect::<Result<(), _>>()?)
}

/// Runs an election for all partitions, and returns each one's result.
pub async fn elect_all(
    admin: &Admin,
    kind: ElectionType,
) -> Result<BTreeMap<TopicPartition, Result<(), PartitionError>>, ElectLeadersError> {
    let election = admin.elect_leaders(kind, ElectionScope::All, Default::default());
    election.partitions().await
}

/// A Metadata request for all topics.
pub fn full_metadata_request() -> MetadataRequest {
    MetadataRequest {
        topics: None,
        ..Default::default()
    }
}

fn broker_ids(brokers: &impl AsRef<[u32]>) -> Vec<BrokerId> {
    let brokers = brokers.as_ref().iter();
    brokers.map(|id| BrokerId(*id as i32)).collect()
}
