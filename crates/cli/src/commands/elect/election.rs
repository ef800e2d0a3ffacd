use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::leadership::{Poller, Waves};
use klamm_client::{
    Admin, ClientError, ElectLeadersError, ElectLeadersOptions, ElectionScope, ErrorCode,
    MAX_ELECTIONS_PER_REQUEST, PartitionDescription, PartitionError, TopicPartition,
};
use tokio::time::timeout;

use crate::connect::cluster::Cluster;
use crate::connect::metadata::Elr;
use crate::connect::{Target, client_problem};
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::Output;
use crate::ui::progress::Progress;

use super::advice::{CHECK_CONTROLLER, advice_for_code};
use super::args::ElectionType;
use super::outcome::{Failure, Outcome};
use super::request::Request;
use super::run::describe;

/// How long to wait for the elections to appear in broker metadata.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for fetching the resulting leaders after a signal, such as Ctrl-C, has interrupted
/// the election.
const FINAL_METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends the ElectLeaders requests of one command and collects the per-partition results.
pub(super) struct Election<'a> {
    target: &'a Target,
    admin: &'a Admin,
    request: &'a Request,
    out: &'a Output,
    pub(super) results: BTreeMap<TopicPartition, Outcome>,
    /// The error that stopped the election early.
    pub(super) problem: Option<Problem>,
    pub(super) interrupted: Option<Interrupted>,
}

impl<'a> Election<'a> {
    /// Creates an election without sending any request. `admin` must be connected to `target`.
    pub(super) fn new(
        target: &'a Target,
        admin: &'a Admin,
        request: &'a Request,
        out: &'a Output,
    ) -> Self {
        Self {
            target,
            admin,
            request,
            out,
            results: BTreeMap::new(),
            problem: None,
            interrupted: None,
        }
    }

    /// Requests elections for the `planned` partitions, in batches if `--batch-size` is set.
    /// Without batches, a cluster-wide election sends a null partition list, which means all
    /// partitions. It may then also affect partitions outside `planned`.
    pub(super) async fn execute(&mut self, planned: &[TopicPartition], interrupt: &mut Interrupt) {
        if self.request.uses_null_list() {
            return self.wave(ElectionScope::All, planned, interrupt).await;
        }
        if planned.is_empty() {
            // An empty list is still sent, to check authorization. It must not become a null list,
            // which would elect the partitions of all hidden topics at once.
            return self
                .wave(ElectionScope::Partitions(Vec::new()), planned, interrupt)
                .await;
        }
        let size = self.request.batch_size.unwrap_or(NonZeroUsize::MAX);
        let mut progress = Progress::new(self.out);
        let mut waves = Waves::new(planned, size, self.request.pause, |event| {
            progress.update(event)
        });
        while let Some(next) = interrupt.race(waves.next()).await.transpose() {
            let wave = match next {
                Ok(wave) => wave,
                Err(interrupted) => {
                    self.interrupted = Some(interrupted);
                    break;
                }
            };
            self.wave(ElectionScope::Partitions(wave.to_vec()), wave, interrupt)
                .await;
            if self.interrupted.is_some() || self.problem.is_some() {
                break;
            }
            let failed = |tp: &&TopicPartition| {
                self.results
                    .get(*tp)
                    .is_some_and(|outcome| outcome.failure().is_some())
            };
            waves.finish(wave.iter().filter(failed).count());
        }
    }

    async fn wave(
        &mut self,
        scope: ElectionScope,
        requested: &[TopicPartition],
        interrupt: &mut Interrupt,
    ) {
        let election = match self.request.election {
            ElectionType::Preferred => klamm_client::ElectionType::Preferred,
            ElectionType::Unclean => klamm_client::ElectionType::Unclean,
        };
        let options = ElectLeadersOptions {
            timeout: Some(self.target.timeout()),
        };
        let by_name = matches!(scope, ElectionScope::Partitions(_));
        let result = self.admin.elect_leaders(election, scope, options);
        match interrupt.race(result.partitions()).await {
            Ok(Ok(decided)) => self.record(decided),
            Ok(Err(ElectLeadersError::Call { cause, decided })) => {
                self.record(decided);
                self.call_failed(&cause, requested);
            }
            Ok(Err(error)) => {
                let problem = Problem::failure(self.ended_early()).because(error.to_string());
                self.problem = Some(match error {
                    ElectLeadersError::NotAuthorized { code, .. } => {
                        problem.next(advice_for_code(code.0))
                    }
                    _ => problem,
                });
            }
            Err(interrupted) => {
                self.interrupted = Some(interrupted);
                self.record(result.stop());
                self.call_cancelled(requested, by_name);
            }
        }
    }

    /// Records outcomes after a signal has cancelled the election. A partition without a result is
    /// marked as unknown if its ElectLeaders request was in flight, and otherwise as not requested.
    ///
    /// `by_name` is true if the requests listed their partitions. If false, a single cluster-wide
    /// request was in flight for all partitions.
    fn call_cancelled(&mut self, requested: &[TopicPartition], by_name: bool) {
        let mut pending: Vec<_> = requested
            .iter()
            .filter(|tp| !self.is_known(tp))
            .cloned()
            .collect();
        pending.sort();
        pending.dedup();
        let in_request = if by_name {
            pending.len().min(MAX_ELECTIONS_PER_REQUEST)
        } else {
            pending.len()
        };
        let (unknown, not_requested) = pending.split_at(in_request);
        self.fail_remaining(unknown, &Failure::unknown());
        self.fail_remaining(not_requested, &Failure::not_requested());
    }

    fn is_known(&self, partition: &TopicPartition) -> bool {
        self.results.contains_key(partition)
    }

    fn record(&mut self, decided: BTreeMap<TopicPartition, Result<(), PartitionError>>) {
        self.results
            .extend(decided.into_iter().map(|(tp, result)| (tp, result.into())));
    }

    /// Handles the failure of a whole ElectLeaders call, and stores the error to show the user.
    ///
    /// After some errors, the elections may still have taken effect. Each `requested` partition
    /// without a result is then marked as timed out or unknown.
    fn call_failed(&mut self, cause: &ClientError, requested: &[TopicPartition]) {
        let failure = match cause {
            ClientError::Server { code, message, .. } if *code == ErrorCode::REQUEST_TIMED_OUT => {
                Some(Failure::new(*code, message.as_deref()))
            }
            ClientError::GaveUp {
                outcome_unknown: true,
                ..
            }
            | ClientError::OutcomeUnknown { .. }
            | ClientError::Stopped => Some(Failure::unknown()),
            _ => None,
        };
        let what = match &failure {
            Some(_) => "the election results are incomplete",
            None => self.ended_early(),
        };
        let problem = client_problem(what, cause);
        self.problem = Some(match cause {
            ClientError::GaveUp {
                outcome_unknown: true,
                out_of_retries: false,
                ..
            } => problem.next(CHECK_CONTROLLER),
            // Otherwise the advice is printed with the failed partitions.
            ClientError::Server { code, .. } if failure.is_none() => {
                problem.next(advice_for_code(code.0))
            }
            _ => problem,
        });
        if let Some(failure) = failure {
            self.fail_remaining(requested, &failure);
        }
    }

    fn ended_early(&self) -> &'static str {
        if self.results.is_empty() {
            "no leader was elected"
        } else {
            "the election ended early"
        }
    }

    /// Assigns `failure` to the partitions that have no result yet.
    fn fail_remaining(&mut self, requested: &[TopicPartition], failure: &Failure) {
        for tp in requested {
            self.results
                .entry(tp.clone())
                .or_insert_with(|| Outcome::Failed(failure.clone()));
        }
    }

    /// Marks the remaining `planned` partitions as "not requested". Does nothing unless a signal or
    /// an error stopped the election partway.
    pub(super) fn mark_unrequested(&mut self, planned: &[TopicPartition]) {
        if !self.results.is_empty() && (self.interrupted.is_some() || self.problem.is_some()) {
            self.fail_remaining(planned, &Failure::not_requested());
        }
    }

    /// Polls metadata until it reflects the elections or `PROPAGATION_TIMEOUT` expires. Fetches
    /// only once if the election was interrupted. Returns `None` if a fetch fails or is
    /// interrupted.
    pub(super) async fn describe_after(
        &self,
        before: &Cluster,
        interrupt: &mut Interrupt,
    ) -> Option<Cluster> {
        if self.interrupted.is_some() {
            // Responses are ordered, so the old connection is blocked behind the election.
            let refresh = async {
                let admin = self.target.connect().await.ok()?;
                describe(&admin, &self.request.scope, Elr::NotWanted)
                    .await
                    .ok()
            };
            return timeout(FINAL_METADATA_TIMEOUT, refresh)
                .await
                .ok()
                .flatten();
        }
        if self.changed_nothing(before) {
            return Some(before.clone());
        }
        let mut poller = Poller::new(PROPAGATION_TIMEOUT);
        loop {
            let refresh = interrupt
                .race(describe(self.admin, &self.request.scope, Elr::NotWanted))
                .await;
            let after = match refresh {
                Err(_) => return None,
                Ok(Ok(after)) => after,
                Ok(Err(error)) => {
                    let problem =
                        client_problem("failed to fetch metadata after the election", &error);
                    self.out.problem(&problem);
                    return None;
                }
            };
            if self.has_propagated(before, &after)
                || interrupt.race(poller.tick()).await != Ok(true)
            {
                return Some(after);
            }
        }
    }

    /// Whether the election is known to have changed no leader. Every partition must have returned
    /// ELECTION_NOT_NEEDED. Each must also have its preferred leader in `before`, the metadata
    /// fetched before the election.
    fn changed_nothing(&self, before: &Cluster) -> bool {
        self.results.iter().all(|(tp, outcome)| {
            *outcome == Outcome::NotNeeded
                && before
                    .partitions
                    .get(tp)
                    .is_some_and(PartitionDescription::is_led_by_preferred)
        })
    }

    /// Whether metadata shows every election that was carried out.
    fn has_propagated(&self, before: &Cluster, after: &Cluster) -> bool {
        let elected = self
            .results
            .iter()
            .filter(|(_, outcome)| **outcome == Outcome::Elected);
        elected.into_iter().all(|(tp, _)| {
            match (before.partitions.get(tp), after.partitions.get(tp)) {
                (Some(before), Some(after)) => match (before.leader_epoch, after.leader_epoch) {
                    (Some(old), Some(new)) => new > old,
                    _ => before.leader != after.leader,
                },
                _ => true,
            }
        })
    }
}
