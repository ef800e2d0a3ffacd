//! Reads the view of the cluster that every report, plan and check is computed from.

use klamm_plan::{Cluster, Partition, Quorum, Topic};
use klamm_protocol::ErrorCode;

use super::LeadershipError;
use crate::admin::metadata_from;
use crate::client::Route;
use crate::{
    Admin, ClientError, ClusterMetadata, ConfigResource, DescribeConfigsOptions,
    DescribeTopicsOptions, PartitionDescription, QuorumDescription, TopicSelection,
};

const MIN_ISR: &str = "min.insync.replicas";

/// Reads the live brokers and `topics` with one Metadata request, which needs no permission.
///
/// Unlike [`read_cluster`], this does not read reassignments, and tolerates an incomplete response:
/// see [`Cluster::topic_errors`]. The cluster id is empty if the broker reports none.
pub async fn observe(admin: &Admin, topics: &TopicSelection) -> Result<Cluster, ClientError> {
    let options = DescribeTopicsOptions {
        include_internal: true,
        ..Default::default()
    };
    Ok(cluster_from(admin.metadata(topics, options).await?))
}

/// Like [`observe`], but also reads the eligible leader replicas, if the broker supports the
/// slower, paginated DescribeTopicPartitions API.
pub async fn observe_with_elr(
    admin: &Admin,
    topics: &TopicSelection,
) -> Result<Cluster, ClientError> {
    let described = tokio::try_join!(
        admin.describe_cluster(Default::default()),
        admin.describe_topic_partitions(topics, Default::default()),
    );
    match described {
        Ok((cluster, topics)) => Ok(cluster_from(ClusterMetadata { cluster, topics })),
        Err(ClientError::Unsupported { .. }) => observe(admin, topics).await,
        Err(error) => Err(error),
    }
}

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

/// Reads metadata that is complete enough to plan with.
pub(super) async fn read_metadata(
    admin: &Admin,
    route: Route,
    topics: &TopicSelection,
) -> Result<Cluster, LeadershipError> {
    let metadata = metadata_from(&admin.client, route, topics, admin.deadline(None)).await?;
    if metadata.cluster.cluster_id.is_none() {
        return Err(LeadershipError::unreadable(
            "the cluster id",
            "the broker reports none",
        ));
    }
    for (name, topic) in &metadata.topics {
        if let Err(error) = topic
            && error.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        {
            return Err(LeadershipError::unreadable(format!("topic {name}"), error));
        }
    }
    Ok(cluster_from(metadata))
}

fn cluster_from(metadata: ClusterMetadata) -> Cluster {
    let mut cluster = Cluster::new(metadata.cluster.cluster_id.as_deref().unwrap_or_default());
    for broker in metadata.cluster.brokers {
        let address = match broker.address() {
            Some(address) => address.to_string(),
            None => format!("{}:{}", broker.host, broker.port),
        };
        cluster.addresses.insert(broker.id, address);
        cluster.brokers.insert(broker.id, broker.rack);
    }
    for (name, topic) in metadata.topics {
        match topic {
            Ok(topic) => {
                let partitions = topic.partitions.into_iter();
                let partitions = partitions.map(|p| partition_from(p, &cluster)).collect();
                cluster
                    .topics
                    .insert(name, Topic::new(topic.id, partitions));
            }
            Err(error) => {
                cluster.topic_errors.insert(name, error.code);
            }
        }
    }
    cluster
}

fn partition_from(described: PartitionDescription, cluster: &Cluster) -> Partition {
    let mut partition = Partition::new(described.index.0, Vec::new());
    partition.leader = described.leader;
    partition.leader_epoch = described.leader_epoch;
    partition.replicas = described.replicas;
    partition.reported_isr = described.isr;
    partition.offline = described.offline;
    partition.elr = described.elr;
    partition.last_known_elr = described.last_known_elr;
    let replicas = partition.replicas.iter().copied();
    partition.isr = replicas
        .filter(|&id| partition.reported_isr.contains(&id) && cluster.is_online(&partition, id))
        .collect();
    partition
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
