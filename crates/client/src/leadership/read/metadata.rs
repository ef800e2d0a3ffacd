//! Reads one broker's metadata. The `view` module verifies it against the other brokers.

use klamm_plan::{Cluster, Partition, Topic};
use klamm_protocol::ErrorCode;

use crate::leadership::LeadershipError;
use crate::leadership::session;
use crate::raw::{Route, metadata_from};
use crate::{Admin, ClientError, ClusterMetadata, PartitionDescription, TopicSelection};

/// Reads the live brokers and `topics` with one Metadata request, which needs no permission.
///
/// Unlike [`read_view`](super::view::read_view), this trusts one broker, does not read
/// reassignments, and tolerates an incomplete response: see [`Cluster::topic_errors`]. The cluster
/// id is empty if the broker reports none.
pub async fn observe(admin: &Admin, topics: &TopicSelection) -> Result<Cluster, ClientError> {
    observe_at(admin, Route::Discovery, topics).await
}

async fn observe_at(
    admin: &Admin,
    route: Route,
    topics: &TopicSelection,
) -> Result<Cluster, ClientError> {
    let client = session::extending_timeouts(&admin.client);
    let metadata = metadata_from(&client, route, topics, admin.deadline(None)).await?;
    Ok(cluster_from(metadata))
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

/// Reads metadata that is complete enough to plan with.
pub(crate) async fn read_metadata(
    admin: &Admin,
    route: Route,
    topics: &TopicSelection,
) -> Result<Cluster, LeadershipError> {
    let cluster = observe_at(admin, route, topics).await?;
    require_complete(&cluster)?;
    Ok(cluster)
}

/// Fails if the metadata lacks the cluster id or an existing topic.
pub(crate) fn require_complete(cluster: &Cluster) -> Result<(), LeadershipError> {
    if cluster.id.is_empty() {
        return Err(LeadershipError::unreadable(
            "the cluster id",
            "the broker reports none",
        ));
    }

    let mut errors = cluster.topic_errors.iter();
    match errors.find(|&(_, &code)| code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        Some((name, code)) => Err(LeadershipError::unreadable(format!("topic {name}"), code)),
        None => Ok(()),
    }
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
                let partitions = topic
                    .partitions
                    .into_iter()
                    .map(|described| partition_from(described, &cluster))
                    .collect();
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
    partition.error = described.error;
    partition.elr = described.elr;
    partition.last_known_elr = described.last_known_elr;

    // Only an online member of the reported ISR can be elected.
    let replicas = partition.replicas.iter().copied();
    partition.isr = replicas
        .filter(|&id| partition.reported_isr.contains(&id) && cluster.is_online(&partition, id))
        .collect();
    partition
}
