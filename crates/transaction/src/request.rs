//! The coordinator's inputs and outputs.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_coordinator::Producer;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{describe_transactions, list_transactions};

use crate::{MarkerRequest, TopicPartition};

/// A request to the coordinator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Request {
    /// An operation on one transactional id.
    Transaction {
        /// The transactional id.
        id: String,
        /// The operation to perform on the transactional id.
        operation: Operation,
        /// An unused producer id, supplied after [`Reply::NeedsProducerId`].
        new_producer_id: Option<i64>,
    },
    /// Lists the transactional ids that match the state, producer id and duration filters. The
    /// caller applies the id pattern.
    List(Arc<list_transactions::ListTransactionsRequest>),
    /// Reports the result of an [`Effect::WriteMarkers`], with an error code for each partition in
    /// the order of the request.
    MarkersWritten(MarkerRequest, Vec<ErrorCode>),
}

/// An operation on one transactional id.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Operation {
    /// Starts a new producer epoch, which fences earlier producers and aborts their transaction.
    InitProducerId {
        /// The producer's `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The producer's current id and epoch, which it sends when recovering from an error. A
        /// newly started producer sends `None`.
        current: Option<Producer>,
    },
    /// Adds partitions to the producer's transaction, starting one if necessary.
    AddPartitions {
        /// The producer id and epoch in the request.
        producer: Producer,
        /// The partitions to add.
        partitions: BTreeSet<TopicPartition>,
        /// Whether the producer uses transaction version 2.
        is_v2: bool,
    },
    /// Checks that partitions belong to the producer's ongoing transaction.
    VerifyPartitions {
        /// The producer id and epoch in the request.
        producer: Producer,
        /// The partitions to check.
        partitions: BTreeSet<TopicPartition>,
    },
    /// Commits or aborts the producer's transaction.
    End {
        /// The producer id and epoch in the request.
        producer: Producer,
        /// Whether to commit rather than abort.
        is_commit: bool,
        /// Whether the producer uses transaction version 2.
        is_v2: bool,
    },
    /// Describes the current or latest transaction.
    Describe,
}

/// The result of a successful [`Request`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Reply {
    /// The request succeeded and returns no data.
    Done,
    /// The id and epoch that the producer must use from now on.
    Producer(Producer),
    /// The request needs a new producer id and had no effect. The caller must allocate one and
    /// resubmit the request with `new_producer_id` set.
    NeedsProducerId,
    /// The result of `Operation::VerifyPartitions`: the requested partitions that are not part of
    /// the transaction.
    Unverified(BTreeSet<TopicPartition>),
    /// The result of [`Operation::Describe`].
    Description(describe_transactions::TransactionState),
    /// The result of [`Request::List`].
    Listing(Vec<list_transactions::TransactionState>),
}

/// An action that the coordinator asks its caller to perform.
#[derive(Clone, Debug)]
pub enum Effect {
    /// The caller must send this WriteTxnMarkers request. It must then report the result with
    /// exactly one [`Request::MarkersWritten`], even if the request failed.
    WriteMarkers(MarkerRequest),
    /// A transaction timed out and was aborted, which the caller should log. The value is the
    /// transactional id.
    TimedOut(String),
}
