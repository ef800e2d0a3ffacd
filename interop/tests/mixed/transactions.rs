//! Moves coordinators and a partition between Apache Kafka and klamm while transactions are open.

use klamm_harness::Cluster;
use klamm_harness::java::json;

use crate::{BROKERS, KLAMM, move_leader};

const TOPIC: &str = "transactional";
/// The topics that a transaction involves, each with one partition.
const TOPICS: [&str; 3] = ["__transaction_state", "__consumer_offsets", TOPIC];
const APACHE: i32 = 1;
/// How each producer ends its transactions, which is also its transactional id. The committed
/// offset is written first, so that a wrongly applied one would replace it.
const ACTIONS: [&str; 3] = ["commit", "abort", "fence"];

/// Three transactional producers, and the numbers that they have committed.
pub(crate) struct Transactions<'a> {
    cluster: &'a Cluster,
    committed: Vec<usize>,
}

impl<'a> Transactions<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        cluster.create_topic(TOPIC, &[&BROKERS], &[]);
        Self {
            cluster,
            committed: Vec::new(),
        }
    }

    /// Moves every role in both directions, and ends with all of them on klamm's broker.
    pub(crate) fn survive_moves(&mut self) {
        let cluster = self.cluster;
        let (first, second) = ([KLAMM, APACHE, APACHE], [APACHE, KLAMM, KLAMM]);
        for leaders in [first, second, first, [KLAMM; 3]] {
            self.survive(|| {
                for (topic, leader) in TOPICS.into_iter().zip(leaders) {
                    move_leader(cluster, topic, 0, &BROKERS, leader);
                }
            });
        }
        let (status, listing) = cluster.tool("TransactionsCommand", &["list"]);
        assert!(
            status == 0 && ACTIONS.iter().all(|id| listing.contains(id)),
            "{listing}"
        );
    }

    /// Runs `fault` with three open transactions, then ends them. Exactly the committed records and
    /// offset must be visible.
    pub(crate) fn survive(&mut self, fault: impl FnOnce()) {
        let first = self.committed.len() * ACTIONS.len();
        for (number, id) in (first..).zip(ACTIONS) {
            self.cluster.admin(
                "transaction_begin",
                json!({ "id": id, "topic": TOPIC, "number": number }),
            );
        }
        fault();
        for id in ACTIONS {
            self.cluster
                .admin("transaction_end", json!({ "id": id, "action": id }));
        }
        self.committed.push(first);
        let results = self
            .cluster
            .admin("transaction_results", json!({ "topic": TOPIC }));
        assert_eq!(
            results,
            json!({ "numbers": self.committed, "offset": first })
        );
    }
}
