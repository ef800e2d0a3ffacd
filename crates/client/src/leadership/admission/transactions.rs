//! Finds the topics that are written in transactions. Their logs grow by a marker for each commit
//! or abort, even under a leader that rejects every record.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{View, has_internal_prefix};
use klamm_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use klamm_protocol::{ErrorCode, SmallString};
use tokio::task::JoinSet;

use super::find;
use super::sample::{READ_TIMEOUT, Replica};
use crate::ReplicaOffsetKind::{HighWatermark, LastStable};
use crate::raw::{Call, Effect, Route, is_authorization};
use crate::{Admin, ClientError, TopicPartition};

/// The number of topics in one inspection.
const MAX_TOPICS: usize = 50;

/// What the inspections of a topic have shown. A greater kind replaces a lesser one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// DescribeProducers has failed, and the next inspection repeats it.
    Pending,
    /// DescribeProducers is denied or unsupported, and the offsets have not been read.
    Undescribed,
    /// No transaction has been open at the time of a read.
    NoOpenTransaction,
    /// Its producer state has no transactional producer.
    Plain,
    Transactional,
}

/// What one search knows about the applications' topics.
#[derive(Default)]
pub(super) struct InspectedTopics(BTreeMap<SmallString, Kind>);

impl InspectedTopics {
    /// Whether the reads show that only the records of applications make `topic` grow.
    pub(super) fn is_plain(&self, topic: &str) -> bool {
        matches!(
            self.0.get(topic),
            Some(Kind::NoOpenTransaction | Kind::Plain)
        )
    }

    pub(super) fn is_transactional(&self, topic: &str) -> bool {
        self.0.get(topic) == Some(&Kind::Transactional)
    }

    pub(super) fn is_inspected(&self, topic: &str) -> bool {
        self.0.get(topic).is_some_and(|&kind| kind != Kind::Pending)
    }

    /// Whether another inspection may still read the producer state of `topic`.
    fn is_pending(&self, topic: &str) -> bool {
        self.0.get(topic) == Some(&Kind::Pending)
    }

    /// Inspects the first topics of `names` that are not internal.
    ///
    /// The producer state of `replica` decides, but reading it needs READ on the topic. A denied
    /// request is not repeated, because a broker logs every denial. Only a transaction that is open
    /// at this moment shows then.
    pub(super) async fn inspect(
        &mut self,
        admin: &Admin,
        view: &View,
        replica: &Replica,
        names: impl Iterator<Item = &TopicPartition>,
    ) {
        let mut topics = BTreeSet::new();
        let samples: Vec<_> = names
            .filter(|name| !has_internal_prefix(&name.topic) && topics.insert(&name.topic))
            .take(MAX_TOPICS)
            .cloned()
            .collect();

        self.learn(
            samples
                .iter()
                .map(|name| (name.topic.clone(), Kind::Pending)),
        );
        let mut pending = samples.clone();
        pending.retain(|name| self.is_pending(&name.topic));
        self.learn(describe_producers(replica, &pending).await);

        let mut undecided = BTreeMap::<_, Vec<_>>::new();
        for name in samples {
            let kind = self.0[&name.topic];
            if matches!(kind, Kind::Undescribed | Kind::NoOpenTransaction)
                && let Some(leader) = find(&view.cluster, &name).and_then(|found| found.leader)
            {
                undecided.entry(leader).or_default().push(name);
            }
        }

        let reads = undecided.into_iter().filter_map(|(leader, names)| {
            Some(open_transactions(Replica::new(admin, view, leader)?, names))
        });
        let found = reads.collect::<JoinSet<_>>().join_all().await;
        self.learn(found.into_iter().flatten().flatten());
    }

    fn learn(&mut self, found: impl IntoIterator<Item = (SmallString, Kind)>) {
        for (topic, kind) in found {
            let known = self.0.entry(topic).or_insert(kind);
            *known = kind.max(*known);
        }
    }
}

/// Returns what the producer state shows about each topic. A failed request shows nothing.
async fn describe_producers(
    replica: &Replica,
    samples: &[TopicPartition],
) -> BTreeMap<SmallString, Kind> {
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
    let reply = call.once(&replica.admin.client, &mut failed, |_, _| request);
    match reply.await {
        Ok(reply) => {
            let topics = reply.response.topics.into_iter();
            let kinds = topics.filter_map(|topic| {
                let partition = topic.partitions.first()?;
                let has_transaction = partition.active_producers.iter().any(|producer| {
                    producer.coordinator_epoch >= 0 || producer.current_txn_start_offset >= 0
                });
                let kind = described_kind(ErrorCode(partition.error_code), has_transaction);
                Some((topic.name, kind))
            });
            kinds.collect()
        }
        Err(ClientError::Unsupported { .. }) => samples
            .iter()
            .map(|name| (name.topic.clone(), Kind::Undescribed))
            .collect(),
        Err(_) => BTreeMap::new(),
    }
}

fn described_kind(code: ErrorCode, has_transaction: bool) -> Kind {
    match code {
        ErrorCode::NONE if has_transaction => Kind::Transactional,
        ErrorCode::NONE => Kind::Plain,
        code if is_authorization(code) => Kind::Undescribed,
        _ => Kind::Pending,
    }
}

/// Returns the kind of each topic whose offsets can be read.
async fn open_transactions(
    leader: Replica,
    names: Vec<TopicPartition>,
) -> Option<Vec<(SmallString, Kind)>> {
    let committed = leader.offsets(&names, HighWatermark).await.ok()?;
    let stable = leader.offsets(&names, LastStable).await.ok()?;

    // Both offsets only rise, so a later one that is lower proves an open transaction.
    let kinds = stable.into_iter().filter_map(|(name, last_stable)| {
        let kind = if last_stable.ok()? < *committed[&name].as_ref().ok()? {
            Kind::Transactional
        } else {
            Kind::NoOpenTransaction
        };
        Some((name.topic, kind))
    });
    Some(kinds.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_inspection_is_repeated_unless_it_is_denied() {
        for (code, is_pending) in [
            (ErrorCode::KAFKA_STORAGE_ERROR, true),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, false),
        ] {
            let mut topics = InspectedTopics::default();
            topics.learn([("t".into(), described_kind(code, false))]);
            assert_eq!(topics.is_pending("t"), is_pending, "{code}");
            assert!(!topics.is_plain("t"), "{code}");
        }
    }

    #[test]
    fn later_inspection_forgets_no_transaction() {
        let mut topics = InspectedTopics::default();
        for (kind, is_plain, is_transactional) in [
            (Kind::Pending, false, false),
            (Kind::Undescribed, false, false),
            (Kind::NoOpenTransaction, true, false),
            (Kind::Transactional, false, true),
            (Kind::NoOpenTransaction, false, true),
        ] {
            topics.learn([("t".into(), kind)]);
            assert_eq!(topics.is_plain("t"), is_plain, "{kind:?}");
            assert_eq!(topics.is_transactional("t"), is_transactional, "{kind:?}");
        }
    }
}
