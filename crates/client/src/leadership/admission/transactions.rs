//! Finds the topics that are written in transactions. Their logs grow by a marker for each commit
//! or abort, even under a leader that rejects every record.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::View;
use klamm_protocol::SmallString;
use klamm_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use tokio::task::JoinSet;

use super::sample::{READ_TIMEOUT, Replica};
use crate::ReplicaOffsetKind::{HighWatermark, LastStable};
use crate::call::{Call, Effect};
use crate::client::Route;
use crate::{Admin, TopicPartition};

/// What one search knows about its topics. It sends DescribeProducers only once for each, because a
/// broker logs every denial.
#[derive(Default)]
pub(super) struct TransactionalTopics {
    requested: BTreeSet<SmallString>,
    /// Whether each topic with a readable producer state is transactional.
    described: BTreeMap<SmallString, bool>,
}

impl TransactionalTopics {
    /// Returns the transactional ones among the topics of `samples`, which has one partition of
    /// each.
    ///
    /// The producer state of `replica` decides, but reading it needs READ on the topic. Otherwise,
    /// only a transaction that is open at this moment shows.
    pub(super) async fn find(
        &mut self,
        admin: &Admin,
        view: &View,
        replica: &Replica,
        samples: Vec<TopicPartition>,
    ) -> BTreeSet<SmallString> {
        let mut new = samples.clone();
        new.retain(|name| self.requested.insert(name.topic.clone()));
        self.described
            .extend(describe_producers(replica, &new).await);

        let mut found = BTreeSet::new();
        let mut unknown = BTreeMap::<_, Vec<_>>::new();
        for name in samples {
            let partition = view.cluster.partition(&name.topic, name.partition.0);
            if let Some(is_transactional) = self.described.get(&name.topic) {
                found.extend(is_transactional.then_some(name.topic));
            } else if let Some(leader) = partition.and_then(|partition| partition.leader) {
                unknown.entry(leader).or_default().push(name);
            }
        }

        let reads = unknown.into_iter().filter_map(|(leader, names)| {
            Some(open_transactions(Replica::new(admin, view, leader)?, names))
        });
        let open = reads.collect::<JoinSet<_>>().join_all().await;
        found.extend(open.into_iter().flatten());
        found
    }
}

/// Returns whether each readable topic has a producer that has used a transaction.
async fn describe_producers(
    replica: &Replica,
    samples: &[TopicPartition],
) -> BTreeMap<SmallString, bool> {
    if samples.is_empty() {
        return BTreeMap::new();
    }

    let topics = samples.iter().map(|name| TopicRequest {
        name: name.topic.clone(),
        partition_indexes: [name.partition.0].into_iter().collect(),
        ..Default::default()
    });
    let request = DescribeProducersRequest {
        topics: topics.collect(),
        ..Default::default()
    };
    let deadline = replica.admin.deadline(Some(READ_TIMEOUT));
    let call = Call::new(Route::Node(replica.id), Effect::Read, deadline);
    let mut failed = Vec::new();
    let Ok(reply) = call
        .once(&replica.admin.client, &mut failed, |_, _| request)
        .await
    else {
        return BTreeMap::new();
    };

    let mut readable = BTreeMap::new();
    for topic in reply.response.topics {
        if let Some(partition) = topic.partitions.first()
            && partition.error_code == 0
        {
            let is_transactional = partition.active_producers.iter().any(|producer| {
                producer.coordinator_epoch >= 0 || producer.current_txn_start_offset >= 0
            });
            readable.insert(topic.name, is_transactional);
        }
    }
    readable
}

async fn open_transactions(leader: Replica, names: Vec<TopicPartition>) -> Vec<SmallString> {
    // Both offsets only rise, so a later one that is lower proves an open transaction.
    let committed = leader.offsets(&names, HighWatermark).await;
    if committed.is_empty() {
        return Vec::new();
    }

    let mut stable = leader.offsets(&names, LastStable).await;
    stable.retain(|name, last_stable| {
        committed
            .get(name)
            .is_some_and(|high_watermark| last_stable.offset < high_watermark.offset)
    });
    stable.into_keys().map(|name| name.topic).collect()
}
