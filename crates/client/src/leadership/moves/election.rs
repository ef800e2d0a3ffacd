//! Runs an election as Apache Kafka's tool does: the controller decides each partition, so nothing
//! but ALTER on the cluster is required, and no metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    Cluster, Obstacle, Partition, Unverified, View, forecast_preferred, forecast_unclean,
};

use super::batched::{WaveOptions, Work, run_waves};
use super::find;
use super::health::{HealthCheck, Stage, keep_unverified, without_evidence};
use super::paced::{PacedWork, Pacer, has_working_leader, run_paced};
use super::request::{Outcome, elect};
use crate::leadership::read::metadata::observe;
use crate::leadership::read::view::read_broker_view;
use crate::leadership::{Event, LeadershipError, Poller};
use crate::{Admin, BrokerId, ClientError, ElectionType, TopicPartition, TopicSelection};

/// How long a report waits for one broker's metadata to show the new leaders.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A preferred or unclean election. Per-partition errors do not stop it. Dropping the future of a
/// run cancels it, and keeps the outcomes so far.
#[derive(Debug)]
pub struct Election<'a> {
    admin: &'a Admin,
    election_type: ElectionType,
    outcomes: BTreeMap<TopicPartition, Outcome>,
    /// The last view, if the run is paced or has a health check.
    view: Option<View>,
    /// Whether a faulty broker stops the run. Otherwise, only its partitions are skipped.
    stops_at_fault: bool,
}

impl<'a> Election<'a> {
    /// Creates an election without sending any request.
    pub fn new(admin: &'a Admin, election_type: ElectionType) -> Self {
        Self {
            admin,
            election_type,
            outcomes: BTreeMap::new(),
            view: None,
            stops_at_fault: false,
        }
    }

    /// Elects leaders for `partitions`, in sorted order. An empty list only checks authorization.
    pub async fn run(
        &mut self,
        partitions: &[TopicPartition],
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let sorted = Vec::from_iter(BTreeSet::from_iter(partitions));
        self.outcomes = sorted
            .iter()
            .map(|&id| (id.clone(), Outcome::Pending))
            .collect();
        self.view = None;
        if sorted.is_empty() {
            return self.apply(&[]).await.map(drop);
        }
        let empty = || options.strict.then(|| Cluster::new(""));
        let health = options.baseline.or_else(empty).map(|cluster| HealthCheck {
            baseline: without_evidence(cluster),
            ignored: BTreeSet::new(),
            strict: options.strict,
        });
        self.stops_at_fault = health.is_some();
        let waves = (options.batch_size, options.pause);
        if options.pace {
            run_paced(self, &sorted, waves, health, notify).await
        } else {
            run_waves(self, &sorted, waves, health, notify).await
        }
    }

    /// Elects leaders for the whole cluster at once, including topics that the user cannot
    /// describe. Partitions that need no election get no outcome. If the run does not complete, the
    /// partitions in `expected` get one nevertheless.
    pub async fn run_all(&mut self, expected: &[TopicPartition]) -> Result<(), LeadershipError> {
        self.outcomes.clear();
        let result = elect(
            self.admin,
            self.election_type,
            expected,
            true,
            &mut self.outcomes,
        )
        .await;
        if result.is_err() {
            for id in expected {
                self.outcomes.entry(id.clone()).or_insert(Outcome::Pending);
            }
        }
        Ok(result?)
    }

    /// Polls the metadata of `topics` until it shows the new leaders, for at most three seconds.
    /// `before` is the view from before the run, and is returned if nothing can have changed.
    pub async fn observe_result(
        &self,
        topics: &TopicSelection,
        before: &Cluster,
    ) -> Result<Cluster, ClientError> {
        let is_unchanged = |(id, outcome): (&TopicPartition, &Outcome)| {
            *outcome == Outcome::NotNeeded
                && find(before, id).is_some_and(Partition::is_led_by_preferred)
        };
        if self.outcomes.iter().all(is_unchanged) {
            return Ok(before.clone());
        }
        let mut poller = Poller::new(REPORT_TIMEOUT);
        loop {
            let after = observe(self.admin, topics).await?;
            if self.has_propagated(before, &after) || !poller.tick().await {
                return Ok(after);
            }
        }
    }

    /// Consumes the election and returns each partition's outcome in the last run.
    pub fn finish(self) -> BTreeMap<TopicPartition, Outcome> {
        self.outcomes
    }

    /// Returns the evidence that the run's health checks or its pacing could not collect.
    pub fn unverified(&self) -> &[Unverified] {
        self.view.as_ref().map_or(&[], |view| &view.unverified)
    }

    /// Whether any partition's election has not been requested.
    pub fn has_pending(&self) -> bool {
        self.outcomes
            .values()
            .any(|outcome| *outcome == Outcome::Pending)
    }

    /// Whether any partition has an outcome other than [`Outcome::Pending`].
    pub fn has_results(&self) -> bool {
        self.outcomes
            .values()
            .any(|outcome| *outcome != Outcome::Pending)
    }

    /// Returns the partitions of `wave` whose election would not choose a broker that the last view
    /// shows to be faulty.
    fn without_faulty_winners(
        &mut self,
        wave: &[&TopicPartition],
    ) -> Result<Vec<TopicPartition>, LeadershipError> {
        let mut kept = Vec::new();
        for &id in wave {
            if let Some(view) = &self.view
                && let Some(winner) = self.forecast(&view.cluster, id)
                && let Some(finding) = view.fault(winner)
            {
                if self.stops_at_fault {
                    return Err(LeadershipError::Degraded(finding));
                }
                let obstacle = Obstacle::Faulty(winner, view.brokers[&winner].status);
                self.outcomes.insert(id.clone(), Outcome::Skipped(obstacle));
            } else {
                kept.push(id.clone());
            }
        }
        Ok(kept)
    }

    fn forecast(&self, cluster: &Cluster, id: &TopicPartition) -> Option<BrokerId> {
        let forecast = match self.election_type {
            ElectionType::Preferred => forecast_preferred,
            ElectionType::Unclean => forecast_unclean,
        };
        forecast(cluster, find(cluster, id)?).ok()
    }

    fn has_propagated(&self, before: &Cluster, after: &Cluster) -> bool {
        let changed = self
            .outcomes
            .iter()
            .filter(|(_, outcome)| **outcome == Outcome::Changed);
        changed
            .filter_map(|(id, _)| find(before, id).zip(find(after, id)))
            .all(|(old, new)| match (old.leader_epoch, new.leader_epoch) {
                (Some(old), Some(new)) => new > old,
                _ => old.leader != new.leader,
            })
    }
}

impl Work for Election<'_> {
    type Change = TopicPartition;

    async fn observe(&mut self, stage: Stage) -> Result<View, LeadershipError> {
        let mut view =
            read_broker_view(self.admin, stage == Stage::BeforeWave, self.view.as_ref()).await?;
        if let Some(previous) = &self.view {
            keep_unverified(&mut view, previous);
        }
        Ok(self.view.insert(view).clone())
    }

    async fn apply(&mut self, wave: &[&TopicPartition]) -> Result<usize, LeadershipError> {
        let wave = self.without_faulty_winners(wave)?;
        elect(
            self.admin,
            self.election_type,
            &wave,
            false,
            &mut self.outcomes,
        )
        .await?;
        let outcomes = wave.iter().filter_map(|id| self.outcomes.get(id));
        Ok(outcomes
            .filter(|outcome| matches!(outcome, Outcome::Failed(_)))
            .count())
    }
}

impl PacedWork for Election<'_> {
    fn must_wait(&self, id: &TopicPartition) -> bool {
        let view = self.view.as_ref().expect("a paced run reads the view");
        let moves = |it: &Partition| !it.is_led_by_preferred() && has_working_leader(view, it);
        self.election_type == ElectionType::Preferred && find(&view.cluster, id).is_none_or(moves)
    }

    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c TopicPartition],
        pacer: &mut Pacer<impl FnMut(Event)>,
    ) -> Result<Vec<&'c TopicPartition>, LeadershipError> {
        let partitions = self.without_faulty_winners(wave)?;
        let view = self.view.as_mut().expect("a paced run reads the view");
        let open = pacer
            .elect(self.admin, view, partitions, &mut self.outcomes)
            .await?;
        Ok(wave
            .iter()
            .copied()
            .filter(|id| open.contains(id))
            .collect())
    }
}
