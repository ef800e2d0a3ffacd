//! Reads the cluster state that the planners and checks need.

use klamm_plan::{Cluster, Partition, Quorum, Topic};
use klamm_protocol::ErrorCode;

use super::LeadershipError;
use crate::admin::metadata_from;
use crate::client::Route;
use crate::{
    Admin, ClientError, ConfigResource, DescribeConfigsOptions, QuorumDescription, TopicSelection,
};

const MIN_ISR: &str = "min.insync.replicas";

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
    match admin.describe_quorum().await {
        Ok(description) => Ok(Some(Quorum::from(&description))),
        Err(ClientError::Unsupported { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl From<&QuorumDescription> for Quorum {
    fn from(description: &QuorumDescription) -> Self {
        let mut quorum = Self::default();
        for voter in &description.voters {
            quorum.voters.insert(voter.id);
            if description.is_caught_up(voter) {
                quorum.caught_up.insert(voter.id);
            }
        }
        quorum
            .observers
            .extend(description.observers.iter().map(|observer| observer.id));
        quorum
    }
}
