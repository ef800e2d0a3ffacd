//! ElectLeaders calls whose results survive a cancellation.

use std::collections::BTreeMap;

use klamm_plan::Obstacle;

use crate::{
    Admin, ClientError, ElectLeadersError, ElectLeadersResult, ElectionScope, ElectionType,
    ErrorCode, MAX_ELECTIONS_PER_REQUEST, PartitionError, TopicPartition,
};

/// The result of a planned change or an election for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The partition reached the planned state.
    Changed,
    /// The partition was already in the planned state.
    NotNeeded,
    /// The partition cannot reach the planned state.
    Skipped(Obstacle),
    /// The controller rejected the change.
    Failed(PartitionError),
    /// A request was sent, but its effect was not observed.
    Unknown,
    /// No request was sent for this partition.
    Pending,
}

impl Outcome {
    /// Converts a controller's result. ELECTION_NOT_NEEDED is not a failure.
    pub(crate) fn of(result: Result<(), PartitionError>) -> Self {
        match result {
            Ok(()) => Self::Changed,
            Err(error) if error.is_election_not_needed() => Self::NotNeeded,
            Err(error) => Self::Failed(error),
        }
    }

    /// Whether an election has failed because the preferred replica is down, out of sync or
    /// incomplete.
    pub fn is_unavailable(&self) -> bool {
        match self {
            Self::Failed(error) => error.code == ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            other => matches!(other, Self::Skipped(Obstacle::Gap(_))),
        }
    }

    /// Says why the change was skipped or rejected, if it was.
    pub(crate) fn cause(&self) -> Option<String> {
        match self {
            Self::Skipped(obstacle) => Some(obstacle.to_string()),
            Self::Failed(error) => Some(error.to_string()),
            _ => None,
        }
    }
}

/// Closes the connections after an abandoned request. Responses are ordered, so its broker would
/// otherwise appear silent for as long as the controller does not respond.
pub(crate) fn abandon_connections(admin: &Admin) {
    let pool = admin.client.pool();
    for server in pool.connected() {
        pool.disconnect(&server);
    }
}

/// Calls ElectLeaders and records the results in `outcomes`, even if the call fails or the future
/// is dropped. `partitions` must be sorted. With `cluster_wide`, a null list is sent instead, and
/// `partitions` are only those that are expected to need the election.
pub(crate) async fn elect(
    admin: &Admin,
    election: ElectionType,
    partitions: &[TopicPartition],
    cluster_wide: bool,
    outcomes: &mut BTreeMap<TopicPartition, Outcome>,
) -> Result<(), ElectLeadersError> {
    let (scope, in_flight) = if cluster_wide {
        (ElectionScope::All, usize::MAX)
    } else {
        let scope = ElectionScope::Partitions(partitions.to_vec());
        (scope, MAX_ELECTIONS_PER_REQUEST)
    };
    let mut call = Call {
        handle: admin.elect_leaders(election, scope, Default::default()),
        partitions,
        outcomes,
        undecided: Some((Outcome::Unknown, in_flight)),
    };

    let result = call.handle.finished().await;
    call.undecided = match &result {
        Err(error) if error.may_have_taken_effect() => Some((undecided_by(error), usize::MAX)),
        _ => None,
    };
    result
}

/// Returns the outcome of the partitions that a failed call may have elected.
fn undecided_by(error: &ElectLeadersError) -> Outcome {
    match error {
        ElectLeadersError::Call {
            cause: ClientError::Server { code, message, .. },
            ..
        } => Outcome::Failed(PartitionError {
            code: *code,
            message: message.clone(),
        }),
        _ => Outcome::Unknown,
    }
}

/// An ElectLeaders call. Dropping it stops the retries and records the results so far.
struct Call<'a> {
    handle: ElectLeadersResult,
    partitions: &'a [TopicPartition],
    outcomes: &'a mut BTreeMap<TopicPartition, Outcome>,
    /// The outcome for partitions that were requested but got no result, and their maximum number.
    undecided: Option<(Outcome, usize)>,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let decided = self.handle.stop().into_iter();
        self.outcomes
            .extend(decided.map(|(id, result)| (id, Outcome::of(result))));

        if let Some((outcome, count)) = &self.undecided {
            let is_open = |id: &&TopicPartition| {
                matches!(self.outcomes.get(*id), None | Some(Outcome::Pending))
            };
            let open: Vec<_> = self
                .partitions
                .iter()
                .filter(is_open)
                .take(*count)
                .collect();
            self.outcomes
                .extend(open.into_iter().map(|id| (id.clone(), outcome.clone())));
        }
    }
}
