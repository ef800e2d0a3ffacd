//! Finds the replicas that have deleted records too early.
//!
//! A later log start proves nothing by itself, because each replica rolls and deletes its own
//! segments. A replica is incomplete only if neither its time limit nor its size limit would have
//! let it delete a record that the leader has.
//!
//! Compaction leaves both ends of a log in place, so every replica that it could reach is suspect.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::Cluster;
use klamm_protocol::{BrokerId, SmallString};

use super::view::{evidence_timeout, pinned};
use crate::ReplicaOffsetKind::{LogEnd, LogStart};
use crate::call::{Call, Effect};
use crate::client::Route;
use crate::leadership::weights::{Samples, list_offsets, log_sizes};
use crate::leadership::{LeadershipError, observe};
use crate::{
    Admin, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions, ReplicaOffsetKind,
    TopicPartition, TopicSelection,
};

const POLICY: &str = "cleanup.policy";
const KEYS: [&str; 3] = [POLICY, "retention.ms", "retention.bytes"];

/// The ListOffsets timestamp that stands for the log start.
const EARLIEST: i64 = -2;

/// Returns the partitions that broker `id` follows, and of which it lacks retained records. If it
/// `has_compacted` by default, this adds its [`compactable`] partitions.
pub(crate) async fn incomplete_replicas(
    admin: &Admin,
    id: BrokerId,
    now_ms: i64,
    has_compacted: bool,
) -> Result<BTreeSet<TopicPartition>, LeadershipError> {
    let cluster = observe(admin, &TopicSelection::All).await?;
    let address = cluster.addresses.get(&id).and_then(|it| it.parse().ok());
    let address =
        address.ok_or_else(|| LeadershipError::unreadable("its address", "it is fenced"))?;
    let broker = pinned(admin, address, evidence_timeout(admin));
    let call = |node| Call::new(Route::Node(node), Effect::Read, admin.deadline(None));
    let (mut incomplete, mut retentions) = (BTreeSet::new(), BTreeMap::new());
    for (leader, followed) in followed_partitions(&cluster, id) {
        // The follower is read first, because the leader's log start can only advance meanwhile.
        let mut starts = offsets(&broker, id, &followed, LogStart).await?;
        let earliest = list_offsets(admin, call(leader), &followed, |_| EARLIEST).await?;
        starts.retain(|it, start| earliest.get(it).unwrap_or(&0) < start);
        if starts.is_empty() {
            continue;
        }
        let shorter = Vec::from_iter(starts.keys().cloned());
        retentions.extend(read_retentions(&broker, &shorter).await?);
        let since = |it: &TopicPartition| match retentions[&it.topic].millis {
            Some(millis) if millis < now_ms => now_ms - millis,
            _ => EARLIEST,
        };
        let retained = list_offsets(admin, call(leader), &shorter, since).await?;
        for (partition, start) in starts {
            // The offset is -1 if all records have expired.
            if retained
                .get(&partition)
                .is_none_or(|first| (0..start).contains(first))
            {
                incomplete.insert(partition);
            }
        }
    }
    let limit = |it: &TopicPartition| retentions[&it.topic].bytes;
    if incomplete.iter().any(|it| limit(it).is_some()) {
        // Retention by size never takes a log below its limit.
        let sizes = log_sizes(
            broker.clone(),
            call(id),
            incomplete.iter().cloned().collect(),
        )
        .await?;
        incomplete.retain(|it| limit(it).is_none_or(|limit| sizes.get(it) < Some(&limit)));
    }
    if has_compacted {
        incomplete.extend(compactable(&broker, id, &cluster).await?);
    }
    Ok(incomplete)
}

/// Says why broker `id` must not lead its `count` [`incomplete_replicas`].
pub(crate) fn describe_incomplete(id: BrokerId, count: usize, has_compacted: bool) -> String {
    match has_compacted {
        true => format!(
            "under another cleanup policy, broker {id} may have compacted {count} of its \
             partitions; as their leader, it would not serve the removed records"
        ),
        false => format!(
            "under a shorter retention, broker {id} has deleted records of {count} of its \
             partitions; as their leader, it would delete them on the other replicas too"
        ),
    }
}

/// Returns the replicated partitions of broker `id` that have records, and inherit its policy.
async fn compactable(
    broker: &Admin,
    id: BrokerId,
    cluster: &Cluster,
) -> Result<Vec<TopicPartition>, LeadershipError> {
    let hosted = (cluster.partitions())
        .filter(|(.., it)| it.replicas.len() > 1 && it.replicas.contains(&id));
    let mut partitions =
        Vec::from_iter(hosted.map(|(name, _, it)| TopicPartition::new(name.clone(), it.index)));
    let retentions = read_retentions(broker, &partitions).await?;
    partitions.retain(|it| retentions[&it.topic].inherits_no_compaction);
    let starts = offsets(broker, id, &partitions, LogStart).await?;
    let ends = offsets(broker, id, &partitions, LogEnd).await?;
    partitions.retain(|it| starts.get(it) != ends.get(it));
    Ok(partitions)
}

/// A topic's limits, as one broker applies them.
struct Retention {
    millis: Option<i64>,
    bytes: Option<i64>,
    /// Whether only the broker's default policy keeps the topic from being compacted.
    inherits_no_compaction: bool,
}

impl Retention {
    fn new(configs: &BTreeMap<SmallString, ConfigEntry>) -> Self {
        let [policy, millis, bytes] = KEYS.map(|key| configs.get(key)?.value.as_deref());
        let deletes = policy.is_some_and(|it| it.contains("delete"));
        let limit = |value: Option<&str>| value?.parse().ok().filter(|&it| deletes && it >= 0);
        let compacts = policy.is_some_and(|it| it.contains("compact"));
        let source = configs.get(POLICY).map(|it| it.source);
        Self {
            inherits_no_compaction: !compacts && source != Some(ConfigSource::DynamicTopic),
            millis: limit(millis),
            bytes: limit(bytes),
        }
    }
}

/// Groups the partitions that broker `id` follows by their leader.
fn followed_partitions(cluster: &Cluster, id: BrokerId) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut followed = BTreeMap::<_, Vec<_>>::new();
    for (name, _, it) in cluster
        .partitions()
        .filter(|(.., it)| it.replicas.contains(&id))
    {
        if let Some(leader) = it.leader.filter(|&leader| leader != id) {
            followed
                .entry(leader)
                .or_default()
                .push(TopicPartition::new(name.clone(), it.index));
        }
    }
    followed
}

async fn offsets(
    broker: &Admin,
    id: BrokerId,
    partitions: &[TopicPartition],
    kind: ReplicaOffsetKind,
) -> Result<Samples, LeadershipError> {
    let timeout = broker.deadline(None).total();
    let results = broker
        .replica_offsets(id, partitions, kind, timeout)
        .await?;
    let offsets = results.into_iter().map(|(partition, result)| match result {
        Ok(it) => Ok((partition, it.offset.0)),
        Err(error) => Err(LeadershipError::unreadable(
            format!("the offsets of {partition}"),
            error,
        )),
    });
    offsets.collect()
}

async fn read_retentions(
    broker: &Admin,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<SmallString, Retention>, LeadershipError> {
    let mut topics = Vec::from_iter(
        partitions
            .iter()
            .map(|it| ConfigResource::topic(it.topic.clone())),
    );
    topics.dedup();
    let options = DescribeConfigsOptions {
        keys: Some(KEYS.map(Into::into).into()),
        ..Default::default()
    };
    let described = broker.poll_topic_configs(&topics, &options).await?;
    let retentions = described.into_iter().map(|(topic, configs)| match configs {
        Ok(configs) => Ok((topic.name, Retention::new(&configs))),
        Err(error) => Err(LeadershipError::unreadable(
            format!("the retention of {topic}"),
            error,
        )),
    });
    retentions.collect()
}
