//! Runs a [handover](klamm_plan::Plan::handover): the drain with a deadline.
//!
//! 1. It puts back the lists of an interrupted wave, and selects the partitions that its brokers
//!    lead and are preferred for.
//! 2. It compares the successors while it waits for three seconds. It then skips
//!    every list that has changed.
//! 3. Each wave elects the successors that are known by then, and puts the lists back.
//! 4. A second sweep takes the partitions that an election has returned.
//!
//! The broker will stop anyway, and Kafka then elects without a comparison or a trial. So the run
//! tests and demotes no broker, and no other fault of the cluster stops it.

mod comparison;
mod deadline;
mod lists;
mod open;
mod result;
mod wave;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Cluster, Move, Partition, Plan, PlanError, Successors, Unverified, View};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use self::comparison::{Comparison, Findings};
pub use self::deadline::DrainDeadline;
use self::lists::Lists;
use super::health::{keep_lags, keep_unverified};
use super::paced::Pacer;
use super::{find, name_of};
use crate::leadership::read::view::{Refresher, Scope};
use crate::leadership::request::{abandon_connections, elect};
use crate::leadership::{
    Drain, Event, ExecuteOptions, LeadershipError, Outcome, PlanFile, Poller, ViewOptions,
};
use crate::{Admin, BrokerId, ElectionType, TopicPartition};

/// Another host's handover puts its lists back within this time. Until then, a list that prefers a
/// drained broker may be such a temporary one.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How often a run that has no partition ready looks again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A drain for brokers that will stop anyway. It moves their leaders as Kafka's controlled shutdown
/// would, but paced, and leaves the replica orders as it found them.
#[derive(Debug)]
pub struct Handover<'a> {
    admin: &'a Admin,
    deadline: DrainDeadline,
    started: Instant,
    /// Only the partitions that this run has selected.
    plan: Plan,
    lists: Lists<'a>,
    before: Cluster,
    view: View,
    refresher: Refresher,
    findings: Findings,
    /// The number of sweeps that have taken each partition.
    attempts: BTreeMap<TopicPartition, usize>,
    /// The partitions that have been seen with another leader.
    handed_over: BTreeSet<TopicPartition>,
    /// The result of each partition's last request, or its obstacle.
    outcomes: BTreeMap<TopicPartition, Outcome>,
    /// The successors that have not served a new partition, each with the cause.
    failed: BTreeMap<BrokerId, String>,
}

impl<'a> Handover<'a> {
    /// Selects the partitions of `drain` in a `view` of all topics. This sends no request.
    ///
    /// A run records them in `file`, whose restore then elects the brokers again. It continues
    /// without that file if it [cannot use it](Self::file_error).
    pub fn new(
        admin: &'a Admin,
        drain: &Drain<'_>,
        deadline: DrainDeadline,
        view: View,
        file: Option<&'a mut PlanFile>,
    ) -> Result<Self, PlanError> {
        let mut view = view.for_moves();
        view.cluster.require_brokers(&drain.avoided)?;

        let mut lists = Lists::new(file, &view.cluster);
        lists.forecast(&mut view.cluster);

        let brokers = drain.brokers();
        let is_selected = |topic: &str, index| drain.is_selected(topic, index);
        let plan = Plan::handover(&view.cluster, brokers, is_selected)?;
        lists.record(&plan, &view.cluster);

        let mut successors = Successors::new(&view.cluster, brokers);
        successors.avoided.clone_from(&drain.avoided);

        let started = Instant::now();
        Ok(Self {
            admin,
            deadline,
            started,
            findings: Findings::new(successors, lists.refusals()),
            plan,
            lists,
            before: view.cluster.clone(),
            refresher: Refresher::after(&view, started),
            view,
            attempts: BTreeMap::new(),
            handed_over: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            failed: BTreeMap::new(),
        })
    }

    /// Hands the partitions over, and ends by the deadline. Per-partition errors do not stop the
    /// run; [`Self::finish`] reports them. A caller that drops the future should then call
    /// [`Self::put_back`].
    pub async fn run(
        &mut self,
        options: &ExecuteOptions,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let (comparison, findings) = self.comparison(options);
        let background = async {
            comparison.run().await;
            std::future::pending().await
        };

        let end_of_waves = self.deadline.end_of_waves;
        let sweeps = Box::pin(self.sweep(options, &findings, &mut notify));
        let result = tokio::select! {
            biased;
            never = Box::pin(background) => never,
            result = timeout_at(end_of_waves, sweeps) => result,
        };
        if result.is_err() {
            abandon_connections(self.admin);
        }

        let put_back = Box::pin(self.put_back()).await;
        result.unwrap_or(Err(LeadershipError::DeadlinePassed))?;
        put_back?;
        self.require_serving()?;
        if !options.strict {
            return Ok(());
        }

        let uncompared = self.find_unverified(&self.view);
        match self.view.unverified.iter().chain(&uncompared).next() {
            Some(item) => Err(LeadershipError::Unverified(item.clone())),
            None => Ok(()),
        }
    }

    /// Puts back the lists that an unfinished wave has changed, and updates the file.
    pub async fn put_back(&mut self) -> Result<(), LeadershipError> {
        let result = timeout_at(self.deadline.end(), self.put_back_and_confirm()).await;
        self.lists.save(&self.findings.refusals, []);
        result.unwrap_or(Err(LeadershipError::DeadlinePassed))
    }

    /// Returns why the file does not record this run, if it does not.
    pub fn file_error(&self) -> Option<&str> {
        self.lists.file_error()
    }

    fn comparison(&mut self, options: &ExecuteOptions) -> (Comparison, watch::Receiver<Findings>) {
        self.findings.successors.forced = options.overrides.brokers.clone();
        let findings = self.findings.clone();
        Comparison::new(self.admin, &self.view, &self.plan, options, findings)
    }

    async fn sweep(
        &mut self,
        options: &ExecuteOptions,
        findings: &watch::Receiver<Findings>,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.lists.save(&self.findings.refusals, []);
        self.lists.put_back(self.admin, None).await?;
        if self.plan.moves().is_empty() {
            return Ok(());
        }

        // A denial must not wait for the lookups.
        let no_outcomes = &mut BTreeMap::new();
        elect(self.admin, ElectionType::Preferred, &[], false, no_outcomes).await?;

        let mut pacer = Pacer::new(options.pace);
        let selected = self.find_open(options);
        let selected = [selected.ready, selected.waiting].concat();
        tokio::join!(
            pacer.sample(self.admin, &self.view, &selected),
            sleep_until(self.started + SETTLE_TIME)
        );

        let mut findings = findings.clone();
        let mut has_failed = false;
        loop {
            let began = Instant::now();
            let is_paced = pacer.is_paced && began < self.deadline.end_of_pacing;
            self.read(is_paced).await?;
            pacer.adapt(&self.view, began.elapsed());
            self.findings.clone_from(&findings.borrow_and_update());
            self.findings.successors.failed.extend(self.failed.keys());

            let open = self.find_open(options);
            if open.ready.is_empty() && open.waiting.is_empty() {
                return Ok(());
            }
            if Instant::now() >= self.deadline.last_wave {
                return Err(LeadershipError::DeadlinePassed);
            }
            if open.ready.is_empty() {
                notify(self.describe_wait(&open.waiting));
                let news = async {
                    if findings.changed().await.is_err() {
                        std::future::pending().await
                    }
                };
                let _ = timeout(POLL_INTERVAL, news).await;
                continue;
            }

            // A request fails if its forwarder is stopping too, so only a second failure counts.
            pacer.is_paced = is_paced && !open.is_urgent;
            let wave = self.run_wave(open, &mut pacer, options, notify);
            match Box::pin(wave).await {
                Err(error) if has_failed => return Err(error),
                result => has_failed = result.is_err(),
            }
        }
    }

    /// Reads the selected partitions, and puts back any list that a failed request has left.
    async fn read(&mut self, measures_lag: bool) -> Result<(), LeadershipError> {
        let options = ViewOptions {
            replication: measures_lag,
            ..ViewOptions::METADATA
        };
        let selected = self.plan.moves().iter().map(Move::id).collect();
        self.update_view(options, Scope::Partitions(selected))
            .await?;

        let cluster = &self.view.cluster;
        self.lists.put_back(self.admin, Some(cluster)).await?;
        self.lists.forecast(&mut self.view.cluster);
        Ok(())
    }

    async fn update_view(
        &mut self,
        options: ViewOptions,
        scope: Scope,
    ) -> Result<(), LeadershipError> {
        let previous = &self.view;
        let focus = scope.into();
        let read = self
            .refresher
            .read(self.admin, options, Some(previous), &focus);
        let mut reading = read.await?;
        self.plan.verify_cluster(&reading.view.cluster)?;

        keep_unverified(&mut reading.view, previous);
        if !options.replication {
            keep_lags(&mut reading.view, previous);
        }
        reading.view = reading.view.for_moves();
        reading.apply_to(&mut self.view);
        self.note_handed_over();
        Ok(())
    }

    async fn put_back_and_confirm(&mut self) -> Result<(), LeadershipError> {
        if self.lists.is_untouched() {
            return Ok(());
        }

        // This does not wait for a read, and the loop repeats it after a failure.
        let _ = self.lists.put_back(self.admin, None).await;

        let mut poller = Poller::new(SETTLE_TIME);
        loop {
            self.update_view(ViewOptions::METADATA, Scope::Everything)
                .await?;
            let cluster = &self.view.cluster;
            let result = self.lists.put_back(self.admin, Some(cluster)).await;

            if !self.lists.is_any_visible(cluster) || !poller.tick().await {
                result?;
                break;
            }
        }

        let Some(name) = self.lists.first_changed() else {
            return Ok(());
        };
        let subject = format!("that {name} has its replica list back");
        let item = Unverified::new(None, subject, "the controller has not accepted that list");
        Err(LeadershipError::Unverified(item))
    }

    /// Fails if a successor that has not served its new partitions still leads one. It does not if it
    /// was only stopping too.
    fn require_serving(&self) -> Result<(), LeadershipError> {
        for name in self.attempts.keys() {
            let leader = find(&self.view.cluster, name).and_then(|found| found.leader);
            if let Some((&broker, cause)) = leader.and_then(|id| self.failed.get_key_value(&id)) {
                let cause = cause.clone();
                return Err(LeadershipError::NotServing { broker, cause });
            }
        }
        Ok(())
    }

    fn note_handed_over(&mut self) {
        let drained = self.plan.drained();
        for change in self.plan.moves() {
            let name = name_of(change);
            let leader = find(&self.view.cluster, &name).and_then(|found| found.leader);
            if leader.is_some_and(|id| !drained.contains(&id)) {
                self.handed_over.insert(name);
            }
        }
    }

    /// Returns the partition of `change`, unless someone else has changed its list.
    fn find_unchanged(&self, change: &Move) -> Option<&Partition> {
        let partition = self.view.cluster.partition(&change.topic, change.partition);
        partition.filter(|found| found.replicas == change.original && !found.reassigning)
    }

    fn attempts(&self, name: &TopicPartition) -> usize {
        self.attempts.get(name).copied().unwrap_or_default()
    }
}
