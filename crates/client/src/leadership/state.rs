//! Reads the cluster state that the planners and checks need.

use klamm_plan::{Cluster, Partition, Quorum, Topic};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, ReplicaState, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{BrokerId, ErrorCode};

use super::LeadershipError;
use crate::admin::metadata_from;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::{Admin, ClientError, ConfigResource, DescribeConfigsOptions, TopicSelection};

const MIN_ISR: &str = "min.insync.replicas";

/// How long ago a healthy voter may last have been caught up: the default of
/// `controller.quorum.fetch.timeout.ms`.
const MAX_VOTER_LAG_MS: i64 = 2_000;

/// Reads the live brokers, all topics that the user may describe, and the running reassignments.
pub async fn read_cluster(admin: &Admin) -> Result<Cluster, LeadershipError> {
    let mut cluster = read_metadata(admin, Route::Discovery, &TopicSelection::All).await?;
    // This comes second, so that a reassignment that starts in between is not missed.
    for id in admin
        .list_partition_reassignments(None, Default::default())
        .await?
        .keys()
    {
        if let Some(partition) = cluster.partition_mut(&id.topic, id.partition.0) {
            partition.reassigning = true;
        }
    }
    Ok(cluster)
}

pub(super) async fn read_metadata(
    admin: &Admin,
    route: Route,
    topics: &TopicSelection,
) -> Result<Cluster, LeadershipError> {
    let metadata = metadata_from(&admin.client, route, topics, admin.deadline(None)).await?;
    let Some(id) = metadata.cluster.cluster_id else {
        return Err(LeadershipError::unreadable(
            "the cluster id",
            "the broker reports none",
        ));
    };
    let mut cluster = Cluster::new(&*id);
    cluster.brokers.extend(
        metadata
            .cluster
            .brokers
            .into_iter()
            .map(|broker| (broker.id, broker.rack)),
    );
    for (name, topic) in metadata.topics {
        let topic = match topic {
            Ok(topic) => topic,
            Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => continue,
            Err(error) => return Err(LeadershipError::unreadable(format!("topic {name}"), error)),
        };
        let partitions = topic.partitions.into_iter().map(|described| {
            let mut partition = Partition::new(described.index.0, described.replicas);
            partition.leader = described.leader;
            partition.isr.retain(|id| {
                described.isr.contains(id)
                    && !described.offline.contains(id)
                    && cluster.brokers.contains_key(id)
            });
            partition
        });
        cluster
            .topics
            .insert(name, Topic::new(topic.id, partitions.collect()));
    }
    Ok(cluster)
}

/// Sets [`Topic::min_isr`] of every topic. Requires DESCRIBE_CONFIGS on the topics.
pub async fn read_min_isr(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let resources: Vec<_> = cluster
        .topics
        .keys()
        .cloned()
        .map(ConfigResource::topic)
        .collect();
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };
    for (resource, configs) in admin.describe_configs(&resources, &options).await? {
        let subject = || format!("{MIN_ISR} of {resource}");
        let value = match configs {
            Ok(configs) => configs
                .get(MIN_ISR)
                .and_then(|entry| entry.value.as_ref()?.parse().ok()),
            Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => continue,
            Err(error) => return Err(LeadershipError::unreadable(subject(), error)),
        };
        if let Some(topic) = cluster.topics.get_mut(&resource.name) {
            topic.min_isr = value.ok_or_else(|| {
                LeadershipError::unreadable(subject(), "the response has no valid value")
            })?;
        }
    }
    Ok(())
}

/// Reads the controller quorum. Returns `None` if the brokers do not support DescribeQuorum, as in
/// ZooKeeper mode.
pub async fn read_quorum(admin: &Admin) -> Result<Option<Quorum>, LeadershipError> {
    let request = |_version, _timeout_ms| DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let call = Call::new(Route::Controller, Effect::Read, admin.deadline(None));
    let result = call.make(&admin.client, request, |_version, response| {
        let log = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next();
        Verdict::of(log.map_or(response.error_code, |log| log.error_code))
    });
    let (server, response) = match result.await {
        Ok(reply) => (reply.server, reply.response),
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    ClientError::check::<DescribeQuorumRequest>(
        &server,
        response.error_code,
        response.error_message,
    )?;
    let Some(log) = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()
    else {
        return Err(LeadershipError::unreadable(
            "the controller quorum",
            "the response is empty",
        ));
    };
    ClientError::check::<DescribeQuorumRequest>(&server, log.error_code, log.error_message)?;

    // The leader reports its own clock as its timestamp. Version 0 has no timestamps.
    let leader = log
        .current_voters
        .iter()
        .find(|voter| voter.replica_id == log.leader_id);
    let now = leader
        .map(|leader| leader.last_caught_up_timestamp)
        .filter(|&now| now >= 0);
    let is_caught_up = |voter: &&ReplicaState| match now {
        Some(now) => voter.last_caught_up_timestamp >= now - MAX_VOTER_LAG_MS,
        None => voter.log_end_offset >= log.high_watermark,
    };
    let id = |replica: &ReplicaState| BrokerId(replica.replica_id);
    let mut quorum = Quorum::default();
    quorum.voters.extend(log.current_voters.iter().map(id));
    quorum
        .caught_up
        .extend(log.current_voters.iter().filter(is_caught_up).map(id));
    quorum.observers.extend(log.observers.iter().map(id));
    Ok(Some(quorum))
}
