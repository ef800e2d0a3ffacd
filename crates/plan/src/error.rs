use klamm_protocol::BrokerId;
use thiserror::Error;

use crate::Operation;
use crate::view::cluster::id_list;

/// Why a plan cannot be created or started.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The id belongs to no node of the cluster.
    #[error("unknown node {id}; the live brokers are {}", id_list(.live))]
    UnknownNode {
        /// The unknown id.
        id: BrokerId,
        /// The live brokers.
        live: Vec<BrokerId>,
    },
    /// No live broker is in the rack.
    #[error("no live broker is in rack '{0}'; check broker.rack on the brokers")]
    UnknownRack(String),
    /// The partition, given as `topic-index`, does not exist.
    #[error("partition {0} does not exist, or this user is not authorized to describe it")]
    UnknownPartition(String),
    /// A balance by traffic lacks the rate of this partition, given as `topic-index`.
    #[error("the load of partition {0} was not measured")]
    Unmeasured(String),
    /// The requested leader is not a replica of the partition.
    #[error("broker {broker} is not a replica of this partition; choose one of {}", id_list(.replicas))]
    NotAReplica {
        /// The requested leader.
        broker: BrokerId,
        /// The partition's replicas.
        replicas: Vec<BrokerId>,
    },
    /// Every live broker is drained or excluded.
    #[error("no live broker would be left to lead partitions; drain or exclude fewer brokers")]
    NoBrokerLeft,
    /// The plan belongs to another cluster.
    #[error(
        "the plan is for cluster {planned}, but this is cluster {actual}; check the bootstrap servers"
    )]
    ForeignCluster {
        /// The cluster id in the plan.
        planned: String,
        /// The id of the connected cluster.
        actual: String,
    },
    /// The file already holds a plan for a different operation, and that plan has not been
    /// reverted. Overwriting it would lose the original replica orders.
    #[error("the file holds an unrestored plan ({0}); restore it first, or choose another file")]
    Unrestored(Operation),
    /// A stored plan other than a drain cannot be resumed, because another plan or tool has
    /// reordered a partition's replicas. The string names the partition as `topic-index`.
    #[error(
        "partition {0} was reordered outside this plan; restore the later plan first, or choose another file"
    )]
    Reordered(String),
    /// A saved balance would give leadership to these brokers, which
    /// [stay behind](crate::staying_behind).
    #[error(
        "the balance gives leadership to a broker that appears drained, and may have been refused: {}",
        id_list(.0)
    )]
    ElectsDrained(Vec<BrokerId>),
    /// The plan only runs elections, so it has no replica orders to restore.
    #[error("an election plan changes no replica order, so it cannot be restored")]
    NotRestorable,
    /// The plan records a [handover](crate::Plan::handover), which chooses its successors as it runs.
    #[error("the plan of a drain with a deadline can only be restored; repeat that drain instead")]
    NotApplicable,
    /// A node of a rolling restart could not stop safely even in a healthy cluster.
    #[error("node {id} cannot stop safely: {reason}")]
    CannotStop {
        /// The node.
        id: BrokerId,
        /// The first problem that its stop would cause.
        reason: String,
        /// The cause of that problem.
        cause: crate::Cause,
    },
    /// A stored rolling restart has finished, and lacks these of the selected nodes.
    #[error(
        "the plan file records a finished roll; delete it to restart all selected nodes, or name only {}",
        id_list(.0)
    )]
    FinishedRoll(Vec<BrokerId>),
    /// A rolling restart cannot restart this node again, because it has not restarted it yet.
    #[error("the plan file records no restart of node {0}, so it cannot be restarted again")]
    NotRestarted(BrokerId),
    /// No external restart can begin before this node of the roll has finished.
    #[error("node {0} of this roll is unfinished")]
    Unfinished(BrokerId),
    /// An external restart of this node is to be checked, but the roll has prepared none.
    #[error("the plan records no prepared restart of node {0}")]
    NotPrepared(BrokerId),
    /// An expectation of a roll is invalid.
    #[error(transparent)]
    Expectation(crate::ExpectationError),
    /// A roll has expectations, but lacks the settings of this node, for this reason.
    #[error("cannot verify the expected change on node {0}: {1}")]
    Incomparable(BrokerId, String),
    /// An earlier run has finished this node, which does not meet the current expectations.
    #[error("an earlier run has finished node {0} with another change: {1}")]
    FinishedWithout(BrokerId, String),
    /// This unfinished node was restarted with expectations, but the run has none.
    #[error("node {0} was restarted with an expected change, which this run does not declare")]
    Undeclared(BrokerId),
}
