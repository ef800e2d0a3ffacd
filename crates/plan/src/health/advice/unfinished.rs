//! The evidence of unfinished maintenance. Operators on different hosts share only the cluster, so
//! most of it is inferred from a view.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use crate::View;

/// The maintenance that is, or appears to be, unfinished.
#[derive(Clone, Debug, Default)]
pub struct UnfinishedWork {
    /// The brokers that [appear drained](View::drained_to_report).
    pub drained: BTreeSet<BrokerId>,
    /// Whether the journal of an unfinished reassignment was found.
    pub has_journal: bool,
    /// What the cluster shows of an unfinished reassignment.
    pub traces: Option<ReassignmentTraces>,
}

/// What a reassignment leaves behind if it stops between a copy and the removal of the old replica.
/// Kafka lists no reassignment for such a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReassignmentTraces {
    /// The topics in which some partitions have surplus replicas.
    pub topics: Vec<SmallString>,
    /// The brokers that have a replication throttle, but take part in no reassignment.
    pub throttled: BTreeSet<BrokerId>,
}

impl ReassignmentTraces {
    /// Finds the traces in a view with all topics. Either one alone is common without a
    /// reassignment.
    pub fn find(view: &View) -> Option<Self> {
        let topics: Vec<_> = view.uneven_topics().map(|(name, _)| name.clone()).collect();
        let throttled: BTreeSet<_> = view.brokers_with_idle_throttle().collect();

        let has_both = !topics.is_empty() && !throttled.is_empty();
        has_both.then_some(Self { topics, throttled })
    }

    /// Returns the brokers that a reassignment with such traces may be retiring.
    ///
    /// A partition keeps a surplus replica only while its leadership has to move. The replica to
    /// remove is therefore the leader or the first one, or the second after the hand-over.
    pub fn retiring_brokers(view: &View) -> BTreeSet<BrokerId> {
        let mut brokers = BTreeSet::new();
        for (name, counts) in view.uneven_topics() {
            for partition in &view.cluster.topics[name].partitions {
                if partition.replicas.len() > *counts.start() {
                    brokers.extend(partition.replicas.iter().copied().take(2));
                    brokers.extend(partition.leader);
                }
            }
        }
        brokers
    }

    /// Whether the view has surplus replicas, but lacks the brokers' settings and so the throttles.
    pub fn are_unknown(view: &View) -> bool {
        let mut brokers = view.brokers.values();
        let has_settings = brokers.any(|broker| broker.default_min_isr.is_some());
        !has_settings && view.uneven_topics().next().is_some()
    }
}
