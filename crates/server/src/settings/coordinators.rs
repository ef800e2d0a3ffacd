//! Settings for hosting the coordinators, and for transactions.

use std::time::Duration;

use klamm_config::Values;
use klamm_protocol::BrokerId;

use super::{int, millis};

/// The group coordinator's internal topic.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The transaction coordinator's internal topic.
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// How a broker hosts one kind of coordinator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostConfig {
    pub(crate) broker: BrokerId,
    /// The internal topic that stores the coordinators' state.
    pub(crate) topic: &'static str,
    /// How long a response waits for its records to be replicated.
    pub(crate) commit_timeout: Duration,
    /// How many bytes of the log are read at once while loading.
    pub(crate) load_buffer_size: usize,
}

/// A broker's transaction settings, and its settings for hosting the group and transaction
/// coordinators.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CoordinatorSettings {
    pub(crate) group_host: HostConfig,
    pub(crate) transaction_host: HostConfig,
    pub(crate) transactions: klamm_transaction::Config,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub(crate) add_partitions_backoff: Duration,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: the total time for which the broker retries
    /// adding a partition to a transaction.
    pub(crate) add_partitions_timeout: Duration,
}

impl CoordinatorSettings {
    pub(super) fn new(broker: BrokerId, values: &Values) -> Self {
        let host = |topic, timeout_key, buffer_key| HostConfig {
            broker,
            topic,
            commit_timeout: millis(values, timeout_key),
            load_buffer_size: int(values, buffer_key).unsigned_abs() as usize,
        };
        let mut transactions = klamm_transaction::Config::default();
        transactions.max_timeout_ms = int(values, "transaction.max.timeout.ms");
        transactions.id_expiration_ms = int(values, "transactional.id.expiration.ms");
        transactions.timeout_check_interval = millis(
            values,
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        );
        transactions.expiration_check_interval = millis(
            values,
            "transaction.remove.expired.transaction.cleanup.interval.ms",
        );
        Self {
            group_host: host(
                OFFSETS_TOPIC,
                "offsets.commit.timeout.ms",
                "offsets.load.buffer.size",
            ),
            transaction_host: host(
                TRANSACTIONS_TOPIC,
                "request.timeout.ms",
                "transaction.state.log.load.buffer.size",
            ),
            transactions,
            add_partitions_backoff: millis(values, "add.partitions.to.txn.retry.backoff.ms"),
            add_partitions_timeout: millis(values, "add.partitions.to.txn.retry.backoff.max.ms"),
        }
    }
}
