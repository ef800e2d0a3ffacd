//! The steps that plans and elections share: the loop over waves, the health check between them,
//! and ElectLeaders calls whose results survive a cancellation.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{Cluster, Obstacle, Partition, View};
use klamm_protocol::{BrokerId, ErrorCode};

use super::{Event, LeadershipError, Waves};
use crate::{
    Admin, ClientError, ElectLeadersError, ElectLeadersResult, ElectionScope, ElectionType,
    MAX_ELECTIONS_PER_REQUEST, PartitionError, TopicPartition,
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

/// How changes are divided into waves. The default is a single wave, without a health check.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WaveOptions {
    /// The number of partitions in a wave.
    pub batch_size: NonZeroUsize,
    /// The pause between waves.
    pub pause: Duration,
    /// If set, the verified view is read before each wave and after the last. The run fails with
    /// [`LeadershipError::Degraded`] if the cluster is worse than this snapshot or than at the
    /// previous wave, or if the next wave would elect a faulty broker.
    pub baseline: Option<Cluster>,
    /// Whether missing evidence before a wave fails the run with [`LeadershipError::Unverified`].
    /// An election then has the health check even without a baseline.
    pub strict: bool,
    /// Whether to pace preferred elections, as with
    /// [`ExecuteOptions::pace`](super::ExecuteOptions::pace). This reads the brokers' metadata, and
    /// never elects a faulty broker. Leaderless partitions do not wait, so neither an unclean
    /// election nor a recovery has anything to pace.
    pub pace: bool,
}

impl Default for WaveOptions {
    fn default() -> Self {
        Self {
            batch_size: NonZeroUsize::MAX,
            pause: Duration::ZERO,
            baseline: None,
            strict: false,
            pace: false,
        }
    }
}

impl Outcome {
    /// Converts a controller's result. ELECTION_NOT_NEEDED is not a failure.
    pub(super) fn of(result: Result<(), PartitionError>) -> Self {
        match result {
            Ok(()) => Self::Changed,
            Err(error) if error.is_election_not_needed() => Self::NotNeeded,
            Err(error) => Self::Failed(error),
        }
    }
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

/// When a health check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    BeforeWave,
    /// After the last wave. Followers back off after an election, so this view does not wait for
    /// replication.
    Final,
}

/// Stops a run when the cluster gets worse.
pub(super) struct HealthCheck {
    /// The view at the previous check.
    pub(super) baseline: View,
    /// The brokers whose failure does not stop the run, because it is draining them.
    pub(super) ignored: BTreeSet<BrokerId>,
    pub(super) strict: bool,
}

impl HealthCheck {
    pub(super) async fn run(
        &mut self,
        work: &mut impl Work,
        stage: Stage,
    ) -> Result<(), LeadershipError> {
        self.check(work.observe(stage).await?)
    }

    pub(super) fn check(&mut self, view: View) -> Result<(), LeadershipError> {
        if let Some(finding) = view.regression(&self.baseline, &self.ignored) {
            return Err(LeadershipError::Degraded(finding));
        }
        if let Some(item) = view.unverified.first().filter(|_| self.strict) {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        self.baseline = view;
        Ok(())
    }
}

/// Adds the evidence that `previous` lacked to that which `view` lacks, because the earlier waves
/// were made without it.
pub(super) fn keep_unverified(view: &mut View, previous: &View) {
    for old in &previous.unverified {
        if view.unverified.iter().all(|new| new.subject != old.subject) {
            view.unverified.push(old.clone());
        }
    }
}

/// Wraps a snapshot in a view that has no evidence for or against any broker.
pub(super) fn without_evidence(cluster: Cluster) -> View {
    let mut view = View::new(cluster);
    view.brokers.clear();
    view
}

pub(super) fn find<'a>(cluster: &'a Cluster, id: &TopicPartition) -> Option<&'a Partition> {
    cluster.partition(&id.topic, id.partition.0)
}

/// The changes that [`run_waves`] makes.
pub(super) trait Work {
    /// The change to one partition.
    type Change;

    /// Reads the view for the health check.
    async fn observe(&mut self, stage: Stage) -> Result<View, LeadershipError>;

    /// Makes one wave of changes, and returns how many of them failed.
    async fn apply(&mut self, wave: &[&Self::Change]) -> Result<usize, LeadershipError>;
}

/// Makes `changes` in waves, with the `health` check before each wave and after the last.
pub(super) async fn run_waves<W: Work>(
    work: &mut W,
    changes: &[&W::Change],
    (batch_size, pause): (NonZeroUsize, Duration),
    mut health: Option<HealthCheck>,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut waves = Waves::new(changes, batch_size, pause, notify);
    while let Some(wave) = waves.next().await {
        if let Some(health) = &mut health {
            health.run(work, Stage::BeforeWave).await?;
        }
        let failed = work.apply(wave).await?;
        waves.finish(failed);
    }
    match &mut health {
        Some(health) => health.run(work, Stage::Final).await,
        None => Ok(()),
    }
}

/// Calls ElectLeaders and records the results in `outcomes`, even if the call fails or the future
/// is dropped. `partitions` must be sorted. With `cluster_wide`, a null list is sent instead, and
/// `partitions` are only those that are expected to need the election.
pub(super) async fn elect(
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
