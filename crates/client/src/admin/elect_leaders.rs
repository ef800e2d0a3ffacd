mod run;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_net::ServerAddress;
use klamm_protocol::ErrorCode;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::{Admin, PartitionDescription};
use crate::ClientError;
use crate::error::PartitionError;
use crate::types::TopicPartition;
use run::{Decided, Run};

/// The maximum number of partitions in one ElectLeaders request.
///
/// Apache Kafka's controller rejects an operation that produces more than 10,000 records. Half of
/// that leaves room for records that accompany an election.
pub const MAX_ELECTIONS_PER_REQUEST: usize = 5_000;

/// The type of a leader election (KIP-460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ElectionType {
    /// Elects the preferred leader, the first replica of the assignment, if it is in sync.
    Preferred,
    /// Elects any live replica if no in-sync replica is live. Records that the new leader lacks are
    /// lost.
    Unclean,
}

impl ElectionType {
    fn wire(self) -> i8 {
        match self {
            Self::Preferred => 0,
            Self::Unclean => 1,
        }
    }

    /// Whether the partition needs an election of this type.
    fn applies_to(self, partition: &PartitionDescription) -> bool {
        match self {
            Self::Preferred => partition.leader != partition.preferred_leader(),
            Self::Unclean => partition.leader.is_none(),
        }
    }
}

impl fmt::Display for ElectionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Preferred => "preferred",
            Self::Unclean => "unclean",
        })
    }
}

/// The partitions to elect leaders for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElectionScope {
    /// Every partition of the cluster. Those that need no election are left out of the result.
    All,
    /// The listed partitions. Duplicates are ignored.
    Partitions(Vec<TopicPartition>),
}

/// Options of [`Admin::elect_leaders`].
#[derive(Clone, Debug, Default)]
pub struct ElectLeadersOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
}

/// Why an election failed, as a whole or for one partition.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ElectLeadersError {
    /// The client lacks the ALTER permission on the cluster. No leader was elected.
    #[error(
        "{server}: not authorized to elect leaders ({code}); \
         the ALTER permission on the cluster is required"
    )]
    NotAuthorized {
        /// The server that rejected the request.
        server: ServerAddress,
        /// The authorization error code, CLUSTER_AUTHORIZATION_FAILED.
        code: ErrorCode,
    },
    /// A cluster-wide election exceeds the controller's record limit. The client cannot split it,
    /// because it is connected to controllers, which do not list topics. No leader was elected.
    #[error(
        "{server}: too many partitions for one cluster-wide election; \
         connect to a broker, or list the partitions"
    )]
    TooManyPartitions {
        /// The controller that rejected the request.
        server: ServerAddress,
    },
    /// One partition's election failed.
    #[error("{partition}: {error}")]
    Partition {
        /// The partition whose election failed.
        partition: TopicPartition,
        /// The error that the server returned.
        error: PartitionError,
    },
    /// The election returned no result for this partition. With [`ElectionScope::All`], this means
    /// that the partition needs no election or does not exist.
    #[error("{0} is not in the result: it was not requested, needs no election, or does not exist")]
    NotInResult(TopicPartition),
    /// A whole request failed, for example with a timeout or a top-level error code.
    #[error("{cause}{}", decided_text(.decided))]
    Call {
        /// Why the request failed.
        cause: ClientError,
        /// The results received before the failure. These elections remain in effect.
        decided: BTreeMap<TopicPartition, Result<(), PartitionError>>,
    },
}

impl ElectLeadersError {
    /// Whether partitions without a result may have been elected nevertheless.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(
            self,
            Self::Call {
                cause: ClientError::Server {
                    code: ErrorCode::REQUEST_TIMED_OUT,
                    ..
                } | ClientError::GaveUp {
                    outcome_unknown: true,
                    ..
                } | ClientError::OutcomeUnknown { .. }
                    | ClientError::Stopped,
                ..
            }
        )
    }
}

impl ElectLeadersError {
    /// Whether the error is ELECTION_NOT_NEEDED: the partition already has the desired leader.
    pub fn is_election_not_needed(&self) -> bool {
        matches!(self, Self::Partition { error, .. } if error.is_election_not_needed())
    }
}

fn decided_text(decided: &BTreeMap<TopicPartition, Result<(), PartitionError>>) -> String {
    match decided.len() {
        0 => String::new(),
        1 => "; 1 partition had already been processed".to_owned(),
        count => format!("; {count} partitions had already been processed"),
    }
}

/// A handle to a running or completed [`Admin::elect_leaders`] call. Dropping it does not cancel
/// the election.
///
/// Awaiting the handle returns [`Self::partitions`], so `Ok` can contain failed partitions.
/// [`Self::all`] returns the first of them as an error. Both methods can be called repeatedly.
#[derive(Clone, Debug)]
#[must_use = "the election runs in the background, and only this handle reports its errors"]
pub struct ElectLeadersResult {
    outcome: watch::Receiver<Option<Arc<Outcome>>>,
    decided: Decided,
    task: AbortHandle,
}

#[derive(Debug)]
struct Outcome(Result<BTreeMap<TopicPartition, Result<(), PartitionError>>, ElectLeadersError>);

impl ElectLeadersResult {
    /// Waits for one partition's election.
    pub async fn partition(&self, partition: &TopicPartition) -> Result<(), ElectLeadersError> {
        match self
            .outcome()
            .await?
            .0
            .as_ref()
            .map_err(Clone::clone)?
            .get(partition)
        {
            None => Err(ElectLeadersError::NotInResult(partition.clone())),
            Some(result) => one(partition, result),
        }
    }

    /// Waits for all partitions, and returns the first error in partition order.
    /// ELECTION_NOT_NEEDED counts as an error.
    pub async fn all(&self) -> Result<(), ElectLeadersError> {
        let outcome = self.outcome().await?;
        let results = outcome.0.as_ref().map_err(Clone::clone)?;
        results
            .iter()
            .try_for_each(|(partition, result)| one(partition, result))
    }

    /// Waits for all partitions, and returns the result of each. With [`ElectionScope::All`],
    /// partitions that need no election are omitted.
    pub async fn partitions(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Result<(), PartitionError>>, ElectLeadersError> {
        self.outcome().await?.0.clone()
    }

    /// Waits for all partitions, without copying their results.
    #[cfg(feature = "leadership")]
    pub(crate) async fn finished(&self) -> Result<(), ElectLeadersError> {
        let outcome = self.outcome().await?;
        outcome.0.as_ref().map(drop).map_err(Clone::clone)
    }

    /// Cancels the remaining ElectLeaders requests, and returns the results received so far.
    ///
    /// The request in flight may still take effect. An explicit partition list is sent in order,
    /// one request at a time. That request therefore covers at most the first
    /// [`MAX_ELECTIONS_PER_REQUEST`] partitions that have no result.
    pub fn stop(&self) -> BTreeMap<TopicPartition, Result<(), PartitionError>> {
        self.task.abort();
        self.decided.lock().clone()
    }

    async fn outcome(&self) -> Result<Arc<Outcome>, ElectLeadersError> {
        let mut outcome = self.outcome.clone();
        let stopped = || ElectLeadersError::Call {
            cause: ClientError::Stopped,
            decided: self.decided.lock().clone(),
        };
        let outcome = outcome
            .wait_for(Option::is_some)
            .await
            .map_err(|_| stopped())?;
        outcome.clone().ok_or_else(stopped)
    }
}

impl IntoFuture for ElectLeadersResult {
    type Output = Result<BTreeMap<TopicPartition, Result<(), PartitionError>>, ElectLeadersError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.partitions().await })
    }
}

fn one(
    partition: &TopicPartition,
    result: &Result<(), PartitionError>,
) -> Result<(), ElectLeadersError> {
    result
        .clone()
        .map_err(|error| ElectLeadersError::Partition {
            partition: partition.clone(),
            error,
        })
}

impl Admin {
    /// Elects leaders (KIP-183, KIP-460). The election starts immediately, so this must be called
    /// within a tokio runtime.
    ///
    /// Transient failures are retried until the deadline. If a response is lost, the retry reports
    /// ELECTION_NOT_NEEDED for partitions that were already elected. More than
    /// [`MAX_ELECTIONS_PER_REQUEST`] partitions are split into sequential requests. If the server
    /// rejects a cluster-wide election as too large, the client finds the partitions in metadata
    /// and lists them explicitly.
    ///
    /// An unclean election is never sent to a server that supports only version 0, which would run
    /// a preferred election instead.
    pub fn elect_leaders(
        &self,
        election: ElectionType,
        scope: ElectionScope,
        options: ElectLeadersOptions,
    ) -> ElectLeadersResult {
        let (sender, outcome) = watch::channel(None);
        let decided = Decided::default();
        let run = Run::new(
            self.client.clone(),
            election,
            self.deadline(options.timeout),
            decided.clone(),
        );
        let task = tokio::spawn(async move {
            // The caller may have dropped the result.
            let _ = sender.send(Some(Arc::new(Outcome(run.all(scope).await))));
        });
        ElectLeadersResult {
            outcome,
            decided,
            task: task.abort_handle(),
        }
    }
}
