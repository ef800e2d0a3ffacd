//! Plans a drain. Every command that drains a broker does so through [`Drain`].

use std::collections::BTreeSet;
use std::fmt;

use klamm_plan::policy::Evidence;
use klamm_plan::{Cluster, Plan, PlanError, Refusal, Refusals, Unfit, View, drain_selected};
use tokio::time::Instant;

use crate::leadership::admission::Policy;
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::leadership::read::view::evidence_timeout;
use crate::leadership::{Admission, ExecuteOptions};
use crate::{Admin, BrokerId};

type Selection<'a> = Box<dyn Fn(&str, i32) -> bool + Send + Sync + 'a>;

/// The request to move all leadership off some brokers, and what its planning has found.
///
/// Most programs should use [`PlanRun`](crate::leadership::PlanRun), which also handles the default
/// files. Without it, a drain takes these steps:
///
/// ```no_run
/// use klamm_client::leadership::{self, Drain, ExecuteOptions, Executor, PlanFile};
/// use klamm_client::{Admin, BrokerId};
///
/// # async fn drain(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let mut file = PlanFile::open("drain-1.json")?;
/// let view = leadership::read_view(admin, Default::default()).await?.for_moves();
/// let read_at = std::time::Instant::now();
/// file.close_stale(&view.cluster);
///
/// let options = ExecuteOptions::default();
/// let mut drain = Drain::new([BrokerId(1)].into());
/// let mut plan = drain.plan(admin, &view, file.plan(), &options).await?;
/// if let Some(previous) = file.plan() {
///     plan.supersede(previous, &view.cluster)?;
/// }
/// plan.begin_apply(&view.cluster)?;
///
/// let mut executor = Executor::with_view(admin, plan, view, read_at).with_drain(drain);
/// let notify = |event| println!("{event:?}");
/// let result = executor.run_saving(options, Some(&mut file), notify).await;
/// let execution = executor.finish();
/// file.save(&execution.plan)?;
/// result?;
///
/// // A partition that could not move does not fail the run.
/// for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
///     if !execution.is_settled(change, outcome) {
///         eprintln!("{}-{}: {outcome:?}", change.topic, change.partition);
///     }
/// }
/// if !execution.is_complete(|_topic, _partition| true) {
///     return Err("broker 1 is not drained".into());
/// }
/// # Ok(())
/// # }
/// ```
pub struct Drain<'a> {
    brokers: BTreeSet<BrokerId>,
    is_selected: Selection<'a>,
    /// The brokers that take over only as a last resort.
    pub avoided: BTreeSet<BrokerId>,
    /// The results of the brokers that have unfit replicas.
    followers: Vec<Admission>,
    unfit: Unfit,
    /// Whether the planning has waited in vain for a broker, which may have failed since the view.
    pub(super) has_timed_out: bool,
}

impl<'a> Drain<'a> {
    /// Creates a drain of all partitions of `brokers`.
    pub fn new(brokers: BTreeSet<BrokerId>) -> Self {
        Self::of_selected(brokers, |_, _| true)
    }

    /// Creates a drain of the partitions whose topic name and index satisfy `is_selected`.
    pub fn of_selected(
        brokers: BTreeSet<BrokerId>,
        is_selected: impl Fn(&str, i32) -> bool + Send + Sync + 'a,
    ) -> Self {
        Self {
            brokers,
            is_selected: Box::new(is_selected),
            avoided: BTreeSet::new(),
            followers: Vec::new(),
            unfit: Unfit::default(),
            has_timed_out: false,
        }
    }

    /// Compares the followers of the brokers' partitions, and plans the drain. This changes nothing.
    /// `view` must be [for moves](View::for_moves), and `previous` is the plan that the result will
    /// [supersede](Plan::supersede).
    ///
    /// Each partition gets a fit successor if one is in sync, and its unfit replicas go last. The
    /// run refuses the successor of any other partition, which so keeps its order and its leader.
    pub async fn plan(
        &mut self,
        admin: &Admin,
        view: &View,
        previous: Option<&Plan>,
        options: &ExecuteOptions,
    ) -> Result<Plan, PlanError> {
        let refusals = previous.map(Plan::refusals).cloned().unwrap_or_default();
        let planning = self.plan_with(admin, view, previous, options.policy(), refusals);
        let mut plan = planning.await?;

        // The restore must also end another host's demotion, and so needs its evidence.
        let mut demoted = self.mark(&view.cluster).demoted_in_topics();
        demoted.retain(|id, _| self.brokers.contains(id));
        for result in &self.followers {
            // A failed trial stays in the file that has recorded it.
            let mut evidence = result.evidence();
            evidence.failed_trial = false;

            if let Some(topics) = demoted.remove(&result.broker)
                && evidence != Refusal::default()
            {
                plan.refusals_mut().record(result.broker, &evidence);
                plan.note_demoted_topics(topics);
            }
        }
        Ok(plan)
    }

    /// Returns the results of the brokers that the planning has found to have unfit replicas.
    pub fn followers(&self) -> &[Admission] {
        &self.followers
    }

    /// Like [`Self::plan`], for a caller that has its own `policy` and `refusals`. The plan has the
    /// updated refusals.
    pub(crate) async fn plan_with(
        &mut self,
        admin: &Admin,
        view: &View,
        previous: Option<&Plan>,
        policy: Policy,
        mut refusals: Refusals,
    ) -> Result<Plan, PlanError> {
        let followers = followers(view, |topic, partition| {
            let is_hosted = partition
                .replicas
                .iter()
                .any(|id| self.brokers.contains(id));
            is_hosted && self.is_selected(topic, partition.index)
        });
        let started = Instant::now();
        let mut results = compare_followers(admin, view, &followers, &policy, &mut refusals).await;

        let mut compared: BTreeSet<_> = followers.keys().copied().collect();
        for result in results.iter().filter(|result| result.may_pass_later()) {
            compared.remove(&result.broker);
        }
        self.has_timed_out =
            compared.len() < followers.len() && started.elapsed() >= evidence_timeout(admin);

        // An unfinished comparison does not refute the one of an earlier pass.
        for earlier in std::mem::take(&mut self.followers) {
            if !compared.contains(&earlier.broker) {
                results.push(earlier);
            }
        }
        for result in &mut results {
            excuse_intact_follower(result, &view.cluster, &refusals);
        }
        results.retain(|result| !result.unfit.is_empty());
        self.unfit = unfit_of(&results);
        self.followers = results;

        // The comparison reads only the default files.
        let mut failed = previous.map(Plan::failed_leaders).unwrap_or_default();
        failed.retain(|&id| policy.rules.refuses(Evidence::FailedTrial, id));
        for broker in failed {
            for name in followers.get(&broker).into_iter().flatten() {
                let partition = (name.topic.clone(), name.partition.0);
                self.unfit.insert(partition, broker, Evidence::FailedTrial);
            }
        }

        let cluster = self.mark(&view.cluster);
        let avoided = self.last_resorts(&cluster, previous);
        let mut plan = drain_selected(
            &cluster,
            &self.brokers,
            &avoided,
            previous,
            &self.is_selected,
        )?;
        *plan.refusals_mut() = refusals;
        Ok(plan)
    }

    /// Returns the drained brokers.
    pub fn brokers(&self) -> &BTreeSet<BrokerId> {
        &self.brokers
    }

    pub(super) fn is_selected(&self, topic: &str, index: i32) -> bool {
        (self.is_selected)(topic, index)
    }

    pub(super) fn unfit(&self) -> &Unfit {
        &self.unfit
    }

    pub(super) fn mark(&self, cluster: &Cluster) -> Cluster {
        let mut cluster = cluster.clone();
        cluster.unfit.add(&self.unfit);
        cluster
    }

    /// Adds the other brokers that `previous` drains to the avoided ones. So it does with a broker
    /// whose settings harm one of the moving partitions, because it may be refused for all of them.
    fn last_resorts(&self, cluster: &Cluster, previous: Option<&Plan>) -> BTreeSet<BrokerId> {
        let mut drained = previous.map(Plan::drained).unwrap_or_default();
        drained.retain(|&id| previous.is_some_and(|plan| plan.holds_back(id)));
        let mut avoided = &drained & &cluster.broker_ids();

        for ((topic, index), broker, evidence) in cluster.unfit.iter() {
            let leader = cluster
                .partition(topic, *index)
                .and_then(|found| found.leader);
            let is_moving = leader.is_some_and(|id| self.brokers.contains(&id));
            if is_moving && evidence == Evidence::HarmfulSetting {
                avoided.insert(broker);
            }
        }
        &(&avoided - &self.brokers) | &self.avoided
    }
}

/// A leader with a recorded compaction has the wrong cleanup policy itself. A follower that differs
/// only in that setting has the records, and must take over before any replica is copied again.
pub(super) fn excuse_intact_follower(
    result: &mut Admission,
    cluster: &Cluster,
    refusals: &Refusals,
) {
    if *result.settings != ["log.cleanup.policy"] || refusals.may_be_compacted(result.broker) {
        return;
    }

    result.unfit.retain(|(topic, index), evidence| {
        let leader = cluster
            .partition(topic, *index)
            .and_then(|found| found.leader);
        let has_compacted_leader = leader.is_some_and(|id| refusals.may_be_compacted(id));
        evidence != Evidence::HarmfulSetting || !has_compacted_leader
    });
}

impl fmt::Debug for Drain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drain")
            .field("brokers", &self.brokers)
            .field("avoided", &self.avoided)
            .finish_non_exhaustive()
    }
}
