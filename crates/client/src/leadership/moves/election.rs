//! Runs an election. The controller decides each partition, so nothing but ALTER on the cluster is
//! required. A new leader is compared and tested wherever the user may describe its partitions.

mod demoted;
mod hidden;
mod retention;
mod selection;
mod unclean;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    BrokerStatus, Cluster, Effect, Obstacle, Partition, PartitionId, Plan, Refusals, Unverified,
    View, forecast_preferred, forecast_unclean,
};
use klamm_protocol::SmallString;

use self::demoted::EarlierRefusals;
use self::selection::Listed;
pub use self::selection::{Selected, Selection, WholeCluster};
pub use self::unclean::ReplicaComparison;
use super::batched::{WaveOptions, Work, run_waves};
use super::find;
use super::health::{
    Gate, HealthCheck, LEADER_WAIT, RECOVERY_WAIT, Stage, keep_unverified, without_evidence,
};
use super::paced::{PacedWork, Pacer, Speed, run_paced};
use super::screening::require_admitted;
use crate::leadership::admission::{DrainRecord, Policy, Terms, incoming, screen};
use crate::leadership::read::metadata::observe;
use crate::leadership::read::view::{Focus, Reading, Refresher, read_view};
use crate::leadership::request::{Outcome, elect};
use crate::leadership::session;
use crate::leadership::{
    Admission, Event, LeadershipError, PlanFile, PlanStore, Poller, ViewOptions, postcondition,
};
use crate::{
    Admin, BrokerId, ClientError, ElectionType, ErrorCode, PartitionError, TopicPartition,
    TopicSelection,
};

/// How long a report waits for one broker's metadata to show the new leaders.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A preferred or unclean election. Per-partition errors do not stop it. Dropping the future of a
/// run cancels it, and keeps the outcomes so far.
///
/// ```no_run
/// use klamm_client::leadership::{Election, Outcome, WaveOptions, WholeCluster};
/// use klamm_client::{Admin, ElectionType};
///
/// # async fn elect(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let mut election = Election::new(admin, ElectionType::Preferred);
/// let options = WaveOptions::default();
/// let notify = |event| println!("{event:?}");
/// let is_complete = election.elect(&WholeCluster, options, notify).await?;
///
/// for (partition, outcome) in election.finish() {
///     if !matches!(outcome, Outcome::Changed | Outcome::NotNeeded) {
///         eprintln!("{partition}: {outcome:?}");
///     }
/// }
/// if !is_complete {
///     return Err("the election is incomplete".into());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Election<'a> {
    admin: &'a Admin,
    election_type: ElectionType,
    outcomes: BTreeMap<TopicPartition, Outcome>,
    /// The last view, if the run has read one.
    view: Option<View>,
    refresher: Refresher,
    /// Whether a faulty broker stops the run. Otherwise, only its partitions are skipped.
    stops_at_fault: bool,
    /// The brokers that the options of the current run force.
    forced: BTreeSet<BrokerId>,
    /// Whether an unclean election can compare the replicas, which it cannot through controllers.
    compares_replicas: bool,
    is_strict: bool,
    /// The missing evidence that no view has.
    unverified: Vec<Unverified>,
    lagging_leaders: BTreeSet<BrokerId>,
    admissions: Vec<Admission>,
    /// The [plan file](Self::with_plan_file), if the election has one.
    store: PlanStore,
    /// The policy of the current run.
    policy: Policy,
    /// Recorded at the start, because a timeout closes the connection that shows it.
    uses_zookeeper: bool,
}

impl<'a> Election<'a> {
    /// Creates an election without sending any request.
    pub fn new(admin: &'a Admin, election_type: ElectionType) -> Self {
        Self {
            admin,
            election_type,
            outcomes: BTreeMap::new(),
            view: None,
            refresher: Refresher::default(),
            stops_at_fault: false,
            forced: BTreeSet::new(),
            compares_replicas: false,
            is_strict: false,
            unverified: Vec::new(),
            lagging_leaders: BTreeSet::new(),
            admissions: Vec::new(),
            store: PlanStore::default(),
            policy: WaveOptions::default().policy(),
            uses_zookeeper: admin.client.pool().has_zookeeper_broker(),
        }
    }

    /// Saves the demotion or the drain of a refused broker in `file`, instead of its
    /// [default file](WaveOptions::drain_files). While the file holds the broker, runs fail.
    #[must_use]
    pub fn with_plan_file(mut self, file: PlanFile) -> Self {
        self.store = PlanStore::of_named(file);
        self
    }

    /// Runs [`Self::select`], [`Self::run_with_hidden`] and [`Self::conclude`], and returns
    /// [`Self::is_complete`]. A failed partition yields `Ok(false)`, so check the value.
    ///
    /// A failure of [`Self::conclude`] is ignored, so the result then has the outcomes that the
    /// controller has reported.
    pub async fn elect(
        &mut self,
        selection: &impl Selection,
        options: WaveOptions,
        mut notify: impl FnMut(Event),
    ) -> Result<bool, LeadershipError> {
        let selected = self.select(selection, &options, &mut notify).await?;

        let Selected {
            cluster,
            partitions,
            ..
        } = &selected;
        self.run_with_hidden(selection, partitions, cluster, options, notify)
            .await?;

        // The controller has already decided each outcome, so a failed read does not fail the run.
        let _ = self.conclude(selection, cluster).await;
        Ok(self.is_complete())
    }

    /// Runs [`Self::run_selected`], and then [`Self::elect_hidden`] if the `selection` includes the
    /// hidden topics and the run is not strict. `before` is the metadata from before the election.
    ///
    /// Returns whether the whole cluster was covered, or `None` if the hidden topics were left out.
    pub async fn run_with_hidden(
        &mut self,
        selection: &impl Selection,
        partitions: &[TopicPartition],
        before: &Cluster,
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<Option<bool>, LeadershipError> {
        let includes_hidden = selection.includes_hidden_topics() && !options.strict;
        self.run_selected(selection, partitions, options, notify)
            .await?;

        if !includes_hidden {
            return Ok(None);
        }
        self.elect_hidden(before).await.map(Some)
    }

    /// Reads the view on which a run would act. Unlike
    /// [`read_view`], this needs no permission.
    pub async fn read_view(&self) -> Result<View, LeadershipError> {
        read_view(self.admin, ViewOptions::unprivileged(true)).await
    }

    /// Compares the preferred leaders of `partitions` with the present ones, and returns the
    /// refusals and warnings of a run with `options`. This changes nothing.
    pub async fn compare_leaders(
        &self,
        view: &View,
        partitions: &[TopicPartition],
        options: &WaveOptions,
    ) -> Vec<Admission> {
        let elections = partitions.iter().filter_map(|id| {
            let winner = forecast_preferred(&view.cluster, find(&view.cluster, id)?);
            Some((id.clone(), winner.ok()?))
        });
        let incoming = incoming(view, elections);
        let policy = self.policy_for(options);

        // Responses are ordered, so a cancelled comparison must not share the election's
        // connections.
        let client = session::with_own_pool(&self.admin.client);
        screen(
            &Admin { client },
            view,
            &incoming,
            &policy,
            &mut self.refusals(),
        )
        .await
    }

    /// Elects leaders for `partitions`, in sorted order. An empty list checks authorization.
    ///
    /// A preferred election fails if a partition that it or its plan has elected cannot commit in the end,
    /// or has a dead group coordinator. For a strict run, that holds for every selected partition,
    /// and no faulty broker may lead one. An unclean election skips a partition without
    /// [proof](Self::compare_replicas), and fails if an elected one stays below its min ISR.
    ///
    /// A preferred election puts a broker last if lasting evidence refuses it.
    pub async fn run(
        &mut self,
        partitions: &[TopicPartition],
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.run_selected(&Listed(partitions), partitions, options, notify)
            .await
    }

    /// Like [`Self::run`], for the `partitions` of a `selection`. This first restores a demoted
    /// broker in the selected partitions, if `options` accept the evidence against it, or if
    /// it had only gaps and does not appear drained.
    pub async fn run_selected(
        &mut self,
        selection: &impl Selection,
        partitions: &[TopicPartition],
        options: WaveOptions,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let sorted = self.begin(partitions, &options);
        let is_preferred = self.election_type == ElectionType::Preferred;
        let is_strict = options.strict;
        let is_whole_cluster = !options.checks_only_selected;
        let counts_all = is_strict && is_whole_cluster;

        let review = Box::pin(self.review_records(selection, &options, &mut notify));
        let EarlierRefusals { drained, demoted } = review.await?;
        self.admissions = drained;

        let result = if sorted.is_empty() {
            self.apply(&[]).await.map(drop)
        } else if is_preferred {
            Box::pin(self.elect_preferred(&sorted, options, notify)).await
        } else {
            self.compares_replicas = true;
            let waves = (options.batch_size, options.pause);
            let gate = Gate::new(self.health_check(&options), None);
            run_waves(self, &sorted, waves, gate, &Terms::default(), notify).await
        };
        self.report_demoted(demoted);
        result?;
        require_admitted(&self.admissions)?;

        if !is_preferred {
            Box::pin(self.verify_unclean(is_whole_cluster)).await?;
        }

        let has_elections = !sorted.is_empty() || self.plan().is_some();
        if is_strict || (is_preferred && has_elections) {
            self.verify_result(is_strict, counts_all).await?;
        }
        self.note_hidden_partitions();
        Ok(())
    }

    /// Like [`Self::run`], but only sends the elections, in the waves of `options`. This is for a
    /// client of the controllers, which serve no metadata with which a broker could be compared.
    /// An unclean election therefore needs a [forced](WaveOptions::overrides) broker.
    pub async fn run_unchecked(
        &mut self,
        partitions: &[TopicPartition],
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let sorted = self.begin(partitions, &options);
        if sorted.is_empty() {
            return self.apply(&[]).await.map(drop);
        }

        let waves = (options.batch_size, options.pause);
        run_waves(
            self,
            &sorted,
            waves,
            Gate::new(None, None),
            &Terms::default(),
            notify,
        )
        .await
    }

    /// Forgets the previous run, and returns `partitions` in the order of their elections.
    fn begin<'p>(
        &mut self,
        partitions: &'p [TopicPartition],
        options: &WaveOptions,
    ) -> Vec<&'p TopicPartition> {
        self.outcomes = partitions
            .iter()
            .map(|id| (id.clone(), Outcome::Pending))
            .collect();
        self.view = None;
        self.forced.clone_from(&options.overrides.brokers);
        self.compares_replicas = false;
        self.is_strict = options.strict;
        self.policy = self.policy_for(options);
        self.unverified.clear();
        self.lagging_leaders.clear();
        self.admissions.clear();

        let mut sorted: Vec<_> = partitions.iter().collect();
        sorted.sort();
        sorted.dedup();
        sorted
    }

    /// Tests the postcondition on the partitions that this run or its plan has elected. A strict
    /// run counts all selected partitions, and with `counts_all` the whole cluster.
    async fn verify_result(
        &mut self,
        is_strict: bool,
        counts_all: bool,
    ) -> Result<(), LeadershipError> {
        if self.view.is_none() {
            self.view = Some(self.read_view().await?);
        }
        if is_strict {
            self.require_working_leaders()?;
        }

        let mut counted = match self.plan() {
            Some(plan) => plan.elected(&self.view().cluster),
            None => BTreeSet::new(),
        };
        for id in self.outcomes.keys() {
            if is_strict || self.is_elected(id) {
                counted.insert(Self::partition(id));
            }
        }

        let counts = |topic: &SmallString, partition: &Partition| {
            counts_all || counted.contains(&(topic.clone(), partition.index))
        };
        let warnings = postcondition::verify(self.admin, self.view(), counts).await?;
        self.view_mut().unverified.extend(warnings);
        Ok(())
    }

    /// An earlier run may have failed just after it elected a leader, so all of them are checked.
    fn require_working_leaders(&self) -> Result<(), LeadershipError> {
        let view = self.view();
        let mut leaders = view.cluster.leader_counts();
        leaders.retain(|_, count| *count > 0);
        if let Some(finding) = leaders.keys().find_map(|&id| view.fault(id)) {
            return Err(LeadershipError::Degraded(finding));
        }
        if let Some(item) = view.unverified.first() {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        Ok(())
    }

    async fn elect_preferred(
        &mut self,
        partitions: &[&TopicPartition],
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let wait = options.leader_wait.unwrap_or(LEADER_WAIT);
        let gate = Gate::new(self.health_check(&options), Some(wait));
        let speed = Speed {
            is_paced: options.pace,
            batch_size: options.batch_size,
            pause: options.pause,
        };
        let mut terms = Terms {
            policy: Some(self.policy.clone()),
            forced: self.forced.clone(),
            ..Default::default()
        };
        run_paced(self, partitions, speed, gate, &mut terms, notify).await
    }

    /// A strict election has the health check even without a baseline.
    fn health_check(&mut self, options: &WaveOptions) -> Option<HealthCheck> {
        self.stops_at_fault = options.strict || options.baseline.is_some();
        self.stops_at_fault.then(|| HealthCheck {
            baseline: without_evidence(options.baseline.clone().unwrap_or(Cluster::new(""))),
            ignored: BTreeSet::new(),
            strict: options.strict,
            recovery_wait: RECOVERY_WAIT,
        })
    }

    /// Elects leaders for the whole cluster at once, including topics that the user cannot
    /// describe. This compares no broker. Partitions that need no election get no outcome. An
    /// unclean election needs a comparison, and therefore fails.
    pub async fn run_all(&mut self) -> Result<(), LeadershipError> {
        if self.election_type == ElectionType::Unclean {
            let reason = "an unclean election needs a list of partitions to compare";
            let item = Unverified::new(None, "that the best logs win", reason);
            return Err(LeadershipError::Unverified(item));
        }

        let outcomes = &mut self.outcomes;
        Ok(elect(self.admin, self.election_type, &[], true, outcomes).await?)
    }

    /// Polls the metadata of `topics` until it shows the new leaders, for at most three seconds.
    /// `before` is the view from before the run, and is returned if nothing can have changed.
    async fn observe_result(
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

    /// Whether every partition has its leader, and no broker is refused or demoted. The election has
    /// succeeded if this holds, and the run returned no error.
    pub fn is_complete(&self) -> bool {
        self.has_succeeded(false)
    }

    /// Like [`Self::is_complete`]. With `skips_unavailable`, this accepts the partitions whose
    /// preferred replicas are [unavailable](Outcome::is_unavailable).
    pub fn has_succeeded(&self, skips_unavailable: bool) -> bool {
        let is_accepted = |outcome: &Outcome| match outcome {
            Outcome::Changed | Outcome::NotNeeded => true,
            failure => skips_unavailable && failure.is_unavailable(),
        };
        self.outcomes.values().all(is_accepted) && self.objections(skips_unavailable).is_empty()
    }

    /// Returns the admissions that fail the election. With `skips_unavailable`, the gaps or the
    /// demotion of an admitted broker do not fail it.
    pub fn objections(&self, skips_unavailable: bool) -> Vec<&Admission> {
        self.admissions
            .iter()
            .filter(|admission| admission.has_objection())
            .filter(|admission| !admission.is_admitted() || !skips_unavailable)
            .collect()
    }

    /// Returns the decisions of a run about the brokers that were not known to work as
    /// leaders.
    pub fn admissions(&self) -> &[Admission] {
        &self.admissions
    }

    /// Returns the brokers that work as leaders of partitions that this run has not selected.
    pub fn other_leaders(&self) -> BTreeSet<BrokerId> {
        let Some(view) = &self.view else {
            return BTreeSet::new();
        };

        view.proven_leaders(|topic, partition| {
            let id = TopicPartition::new(topic.clone(), partition.index);
            !self.outcomes.contains_key(&id)
        })
    }

    /// Returns the content of the [plan file](Self::with_plan_file).
    pub fn plan(&self) -> Option<&Plan> {
        self.store.stored()
    }

    /// Returns the brokers whose drain in the [plan file](Self::with_plan_file) awaits its restore.
    pub fn drained(&self) -> BTreeSet<BrokerId> {
        self.plan().map(Plan::drained).unwrap_or_default()
    }

    /// Returns the evidence that the run could not collect.
    pub fn unverified(&self) -> Vec<Unverified> {
        let of_view = self.view.iter().flat_map(|view| &view.unverified);
        of_view.chain(&self.unverified).cloned().collect()
    }

    /// Returns the brokers whose election was requested although the run's health check found them
    /// more than a second behind.
    pub fn lagging_leaders(&self) -> &BTreeSet<BrokerId> {
        &self.lagging_leaders
    }

    /// Whether an election in ZooKeeper mode has timed out. The controller's connection is blocked
    /// meanwhile, so that broker can appear silent.
    pub fn may_await_zookeeper(&self) -> bool {
        let has_timed_out = |outcome: &Outcome| match outcome {
            Outcome::Failed(error) => error.code == ErrorCode::REQUEST_TIMED_OUT,
            other => *other == Outcome::Unknown,
        };
        self.uses_zookeeper && self.outcomes.values().any(has_timed_out)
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

    /// Returns the partitions of `wave` whose election the last view does not rule out.
    fn electable(
        &mut self,
        wave: &[&TopicPartition],
    ) -> Result<Vec<TopicPartition>, LeadershipError> {
        let mut kept = Vec::new();
        for &id in wave {
            if self.is_elected(id) {
                continue;
            }

            let outcome = match self.obstacle(id) {
                Some(obstacle @ Obstacle::Faulty(broker, _)) => {
                    let fault = self.view.as_ref().and_then(|view| view.fault(broker));
                    if self.stops_at_fault
                        && let Some(finding) = fault
                    {
                        return Err(LeadershipError::Degraded(finding));
                    }
                    Outcome::Skipped(obstacle)
                }
                // This is the controller's response too, unless the broker has joined the ISR since
                // the view. A request would then elect it without any check.
                Some(Obstacle::NotInSync(_)) => Outcome::Failed(PartitionError {
                    code: ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                    message: None,
                }),
                overridden => {
                    if let Some(Obstacle::Lagging(broker)) = overridden {
                        self.lagging_leaders.insert(broker);
                    }
                    kept.push(id.clone());
                    continue;
                }
            };
            self.outcomes.insert(id.clone(), outcome);
        }
        Ok(kept)
    }

    /// Whether this run has elected a leader, in a wave that it may since have abandoned.
    fn is_elected(&self, id: &TopicPartition) -> bool {
        self.outcomes.get(id) == Some(&Outcome::Changed)
    }

    /// Returns what the last view shows against the broker that the election would choose.
    fn obstacle(&self, id: &TopicPartition) -> Option<Obstacle> {
        let view = self.view.as_ref()?;
        let partition = find(&view.cluster, id)?;

        let forecast = match self.election_type {
            ElectionType::Preferred => forecast_preferred,
            ElectionType::Unclean => forecast_unclean,
        };
        let obstacle = match forecast(&view.cluster, partition) {
            Ok(winner) => stale_replica(view, partition)
                .or(view.may_lead(&id.topic, partition, winner).err())?,
            Err(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE) => {
                Obstacle::NotInSync(partition.preferred_leader()?)
            }
            Err(_) => return None,
        };

        // A leaderless partition can get its leader from outside the ISR, so only a fault counts.
        let applies = partition.leader.is_some() || matches!(obstacle, Obstacle::Faulty(..));
        applies.then_some(obstacle)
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

/// A stale broker would not learn of the election. It would block `acks=all` writes until it leaves
/// the ISR, so a partition that works keeps its leader.
fn stale_replica(view: &View, partition: &Partition) -> Option<Obstacle> {
    let is_stale = |id: &&BrokerId| view.status(**id) == Some(BrokerStatus::Stale);
    let &stale = partition.isr.iter().find(is_stale)?;
    let obstacle = Obstacle::Faulty(stale, BrokerStatus::Stale);
    (!view.needs_new_leader(partition)).then_some(obstacle)
}

impl Work for Election<'_> {
    type Change = TopicPartition;

    fn admin(&self) -> &Admin {
        self.admin
    }

    fn partition(id: &TopicPartition) -> PartitionId {
        (id.topic.clone(), id.partition.0)
    }

    async fn observe(&mut self, stage: Stage, focus: &Focus) -> Result<Reading, LeadershipError> {
        let options = ViewOptions::unprivileged(stage == Stage::BeforeWave);
        let mut reading = self
            .refresher
            .read(self.admin, options, self.view.as_ref(), focus)
            .await?;
        match &mut self.view {
            Some(view) => {
                keep_unverified(&mut reading.view, view);
                reading.clone().apply_to(view);
            }
            None => self.view = Some(reading.view.clone()),
        }
        Ok(reading)
    }

    fn hold(&mut self, id: &TopicPartition, terms: &Terms) -> Option<Obstacle> {
        if self.is_elected(id) {
            return None;
        }
        let is_forced = self
            .new_leader(id)
            .is_some_and(|id| terms.forced.contains(&id));
        let obstacle = self
            .obstacle(id)
            .filter(|obstacle| obstacle.is_overridable() && !is_forced);
        let outcome = obstacle.map_or(Outcome::Pending, Outcome::Skipped);

        // The request of an abandoned wave may have taken effect.
        if self.outcomes.get(id) != Some(&Outcome::Unknown) {
            self.outcomes.insert(id.clone(), outcome);
        }
        obstacle
    }

    async fn apply(&mut self, wave: &[&TopicPartition]) -> Result<usize, LeadershipError> {
        let mut partitions = self.electable(wave)?;
        let is_unclean = self.election_type == ElectionType::Unclean;
        if is_unclean {
            Box::pin(self.retain_proven(&mut partitions)).await?;
        }

        // An empty request checks the authorization.
        if wave.is_empty() || is_unclean || !partitions.is_empty() {
            // A repeated request could arrive after its proof has expired.
            let once =
                (is_unclean && !partitions.is_empty()).then(|| session::sending_once(self.admin));
            let admin = once.as_ref().unwrap_or(self.admin);
            let outcomes = &mut self.outcomes;
            elect(admin, self.election_type, &partitions, false, outcomes).await?;
        }

        Ok(wave.iter().filter(|id| self.has_failed(id)).count())
    }
}

impl PacedWork for Election<'_> {
    fn view(&self) -> &View {
        self.view.as_ref().expect("the view has been read")
    }

    fn view_mut(&mut self) -> &mut View {
        self.view.as_mut().expect("the view has been read")
    }

    fn admissions(&mut self) -> &mut Vec<Admission> {
        &mut self.admissions
    }

    fn skip(&mut self, id: &TopicPartition, obstacle: Obstacle) {
        self.outcomes.insert(id.clone(), Outcome::Skipped(obstacle));
    }

    fn has_failed(&self, id: &TopicPartition) -> bool {
        let outcome = self.outcomes.get(id);
        matches!(outcome, Some(Outcome::Failed(_) | Outcome::Skipped(_)))
    }

    async fn demote(&mut self, broker: BrokerId) {
        self.demote_refused(broker).await;
    }

    async fn complete_drains(&mut self) {
        for broker in self.find_interrupted_drains() {
            self.demote_refused(broker).await;
        }
    }

    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        self.store.file_mut().map(DrainRecord::File)
    }

    fn refusals(&self) -> Refusals {
        self.plan().map(Plan::refusals).cloned().unwrap_or_default()
    }

    fn save_refusals(&mut self, refusals: Refusals) -> Result<(), LeadershipError> {
        match (self.store.file_mut(), &self.view) {
            (Some(file), Some(view)) => {
                DrainRecord::File(file).save_refusals(refusals, &view.cluster)
            }
            // The comparison has saved them in the default files.
            _ => Ok(()),
        }
    }

    fn effect(&self, id: &TopicPartition) -> Option<Effect> {
        (self.view.is_some() && self.elects(id)).then_some(Effect::Promotes)
    }

    fn is_blocked(&self, id: &TopicPartition) -> bool {
        self.obstacle(id)
            .is_some_and(|obstacle| !obstacle.is_overridable())
    }

    fn must_wait(&self, id: &TopicPartition) -> bool {
        let Some(view) = &self.view else { return true };
        self.elects(id)
            && find(&view.cluster, id).is_none_or(|partition| !view.needs_new_leader(partition))
    }

    fn elects(&self, id: &TopicPartition) -> bool {
        self.election_type == ElectionType::Preferred
            && !find(&self.view().cluster, id).is_some_and(Partition::is_led_by_preferred)
    }

    fn new_leader(&self, id: &TopicPartition) -> Option<BrokerId> {
        find(&self.view.as_ref()?.cluster, id)?.preferred_leader()
    }

    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c TopicPartition],
        pacer: &mut Pacer,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c TopicPartition>, LeadershipError> {
        let partitions = self.electable(wave)?;
        let view = self.view.as_mut().expect("a paced run reads the view");
        let open = pacer
            .elect(self.admin, view, partitions, &mut self.outcomes, notify)
            .await?;
        Ok(wave
            .iter()
            .copied()
            .filter(|id| open.contains(id))
            .collect())
    }
}
