//! Decides whether a cluster is healthy, or whether nodes can stop, and can wait until that is so.
//!
//! Missing evidence is only a note, on which no verdict depends, if it concerns a coordinator that
//! is denied or still loading, the agreement of settings that the user may not read, or a listener
//! that this client cannot reach on the present leader either. So are a successor's settings and
//! logs if the broker is unverified anyway, if it is forced, or if the stop is the repair of a
//! leader that does not work.

mod racks;
mod successors;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use klamm_plan::policy::{Overrides, Rules};
use klamm_plan::{Assessment, Controllers, NodeProfile, Unverified, Verdict, View};
use tokio::time::{Instant, sleep};

use super::admission::{Policy, RETRY_PAUSE, find_short_retentions, retain_inherited};
use super::read::coordinators::{Coordinators, find_dead_coordinators};
use super::read::profile::survey;
use super::read::retention::TopicConfigs;
use super::read::view::compare_followers;
use super::read::view::{
    Query, Scope, evidence_timeout, forwarder, partitions_where, reread_brokers,
};
use super::read::voters::{refusing_voters, remaining_voters};
use super::{
    Admission, Event, LeadershipError, Poller, ShortRetention, ViewOptions, ViewPoller, boxed,
    observe_with_elr, report_download,
};
use crate::leadership::DrainFiles;
use crate::{Admin, BrokerId, ClientBuilder, ClientError, TopicSelection};

/// The pause between the checks of a cluster that is settling.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// A view is read again after a probe of the voters that took longer than this.
const MAX_PROBE_TIME: Duration = Duration::from_secs(1);

/// What a [`Check`] tests, and how long it waits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CheckOptions {
    /// The brokers and controllers that are to stop together. Without any, the cluster's health is
    /// checked.
    pub stop: BTreeSet<BrokerId>,
    /// Whether missing evidence fails the check.
    pub strict: bool,
    /// What a stop may accept about the brokers that take over, and about the remaining voters.
    pub overrides: Overrides,
    /// How long a failed check is repeated. A health check that waits also requires the
    /// [healthy reassignments](View::healthy_reassignments) to finish.
    pub wait: Option<Duration>,
    /// How long the check must pass after a failure, so that a flapping ISR fails it. The default
    /// is 10 seconds.
    pub settle: Duration,
    /// See [`ViewOptions::topic_configs`]. Without them, a stop is never verified.
    pub topic_configs: bool,
    /// Whether a stop and a strict check read the topic configs in ZooKeeper mode too, where each
    /// read blocks a request handler while ZooKeeper is down. Other checks never do. The default is
    /// true, and a scheduled check turns it off.
    pub zookeeper_topic_configs: bool,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials.
    pub drain_files: DrainFiles,
}

impl Default for CheckOptions {
    fn default() -> Self {
        Self {
            stop: BTreeSet::new(),
            strict: false,
            overrides: Overrides::default(),
            wait: None,
            settle: Duration::from_secs(10),
            topic_configs: true,
            zookeeper_topic_configs: true,
            drain_files: DrainFiles::default(),
        }
    }
}

impl CheckOptions {
    fn reads_zookeeper_topic_configs(&self) -> bool {
        let needs_them = self.strict || !self.stop.is_empty();
        self.topic_configs && self.zookeeper_topic_configs && needs_them
    }
}

/// The result of a [`Check`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CheckOutcome {
    /// Whether the check found no problem and, if it is strict, has all evidence.
    pub passed: bool,
    /// The problems and the missing evidence.
    pub assessment: Assessment,
    /// The view that was assessed. It has only the checked topics.
    pub view: View,
    /// The profiles that could be read, for [`View::change_risks`]. Only the final outcome of a
    /// health check has any.
    pub profiles: BTreeMap<BrokerId, NodeProfile>,
    /// The defaults under which a broker would delete records of a topic that it hosts. They fail a
    /// strict check. Only the final outcome of a health check has any.
    pub short_retentions: Vec<ShortRetention>,
    /// Missing evidence that does not change the verdict: the group coordinators that a health check
    /// could not test, inconclusive probes, and the reads that are ruled out during a repair.
    pub notes: Vec<Unverified>,
    /// The refusals and warnings about the brokers that would take over. Only the final outcome of
    /// a stop check has any, because comparing logs is too costly for every attempt.
    pub successors: Vec<Admission>,
    /// The further overrides with which a stop would have no problem, if there are any. Only the
    /// final outcome of a stop check has them.
    pub accepted_by: Option<Overrides>,
    unfiltered: Option<View>,
}

impl CheckOutcome {
    /// Returns the view with all topics. Only the checked ones have their min ISRs.
    pub fn unfiltered(&self) -> &View {
        self.unfiltered.as_ref().unwrap_or(&self.view)
    }
}

/// A progress notification of a [`Check`].
#[derive(Debug)]
#[non_exhaustive]
pub enum CheckEvent<'a> {
    /// A large cluster is being read.
    Progress(Event),
    /// The check has failed, and will be repeated.
    Failed(&'a CheckOutcome),
    /// The cluster could not be read, and will be read again.
    Unreadable(LeadershipError),
}

/// A check of a cluster's health, or of a stop. It only reads.
///
/// ```no_run
/// use klamm_client::leadership::{Check, CheckOptions, LeadershipError};
/// use klamm_client::{Admin, BrokerId};
///
/// # async fn can_stop(admin: &Admin) -> Result<bool, LeadershipError> {
/// let mut options = CheckOptions::default();
/// options.stop.insert(BrokerId(1));
/// options.wait = Some(std::time::Duration::from_secs(600));
/// let outcome = Check::new(options).run(admin, |_| {}).await?;
/// # Ok(outcome.passed)
/// # }
/// ```
pub struct Check<'a> {
    options: CheckOptions,
    is_checked: Box<dyn Fn(&str) -> bool + Send + Sync + 'a>,
    gives_up: Box<dyn Fn(&CheckOutcome) -> bool + Send + Sync + 'a>,
    views: ViewPoller,
    /// Paces the attempts until the wait expires.
    retries: Poller,
    has_failed: bool,
    coordinators: Coordinators,
}

/// How an attempt reads the cluster.
#[derive(Clone, Copy)]
enum Attempt {
    Poll,
    /// The last poll would have ended the check, but was partial.
    Confirm,
}

impl<'a> Check<'a> {
    /// Creates a check of all topics. Its wait begins now.
    pub fn new(options: CheckOptions) -> Self {
        Self {
            is_checked: Box::new(|_| true),
            gives_up: Box::new(|_| false),
            views: ViewPoller::new(ViewOptions {
                topic_configs: options.topic_configs,
                zookeeper_topic_configs: options.reads_zookeeper_topic_configs(),
                for_changes: false,
                ..ViewOptions::HEALTH
            }),
            retries: Poller::new(options.wait.unwrap_or_default()),
            has_failed: false,
            coordinators: Coordinators::default(),
            options,
        }
    }

    /// Checks only the topics for which `is_checked` returns true.
    #[must_use]
    pub fn with_topics(mut self, is_checked: impl Fn(&str) -> bool + Send + Sync + 'a) -> Self {
        self.is_checked = Box::new(is_checked);
        self
    }

    /// Ends the wait at a failure for which `gives_up` returns true, such as one that shows a topic
    /// name to be mistyped.
    #[must_use]
    pub fn giving_up_if(
        mut self,
        gives_up: impl Fn(&CheckOutcome) -> bool + Send + Sync + 'a,
    ) -> Self {
        self.gives_up = Box::new(gives_up);
        self
    }

    /// Connects within the check's wait, because the bootstrap server may be the node that is
    /// restarting. `notify` receives each error that is retried.
    pub async fn connect(
        &mut self,
        client: &ClientBuilder,
        mut notify: impl FnMut(&ClientError),
    ) -> Result<Admin, ClientError> {
        loop {
            match client.admin().await {
                Err(error) if self.wait_for_retry().await => notify(&error),
                result => return result,
            }
        }
    }

    /// Repeats the check until it passes or the wait expires. A check that passes when the wait
    /// expires still gets its time to settle. The outcome always rests on a view of the whole
    /// cluster.
    ///
    /// Fails if the last attempt could not read the cluster, and at once if a node to stop is
    /// unknown or the platform is not supported.
    pub async fn run(
        mut self,
        admin: &Admin,
        mut notify: impl FnMut(CheckEvent<'_>),
    ) -> Result<CheckOutcome, LeadershipError> {
        let mut passing_since = None;
        let mut next_attempt = Attempt::Poll;
        let mut is_repeated = false;

        loop {
            let started = Instant::now();
            let attempt = std::mem::replace(&mut next_attempt, Attempt::Poll);
            let progress = |event| notify(CheckEvent::Progress(event));
            let result = match report_download(admin, self.read(admin, attempt), progress).await {
                Ok(view) => Ok(self.assess(admin, view).await?),
                Err(error @ LeadershipError::Platform(_)) => return Err(error),
                Err(error) => Err(error),
            };

            if result.as_ref().is_ok_and(|outcome| outcome.passed) {
                let since = *passing_since.get_or_insert_with(Instant::now);
                if self.wait_to_settle(since).await {
                    continue;
                }
            } else {
                passing_since = None;
                let gives_up = result.as_ref().is_ok_and(&self.gives_up);
                if !gives_up && self.wait_for_retry().await {
                    match result {
                        Ok(outcome) => notify(CheckEvent::Failed(&outcome)),
                        Err(error) => notify(CheckEvent::Unreadable(error)),
                    }
                    continue;
                }
            }

            // The topics that a partial poll left out may have changed.
            if self.views.is_partial() {
                next_attempt = Attempt::Confirm;
                continue;
            }

            let mut outcome = result?;
            let had_passed = outcome.passed;
            let progress = |event| notify(CheckEvent::Progress(event));
            report_download(admin, self.complete(admin, &mut outcome), progress).await;

            let awaits_retention = !outcome.passed && !outcome.short_retentions.is_empty();
            if had_passed && (awaits_retention || successors::may_pass_later(&outcome)) {
                self.retries.postpone(RETRY_PAUSE);
                if self.retries.tick().await {
                    notify(CheckEvent::Failed(&outcome));
                    continue;
                }
            }

            // A stop must not be allowed on a view from before another broker's failure. One
            // repetition at most keeps the check from running forever.
            let stop = &self.options.stop;
            let allows_stop = outcome.passed && !stop.is_empty();
            if allows_stop && !is_repeated && is_outdated(admin, &outcome.view, stop, started).await
            {
                is_repeated = true;
                self.views.reset();
                continue;
            }

            return Ok(outcome);
        }
    }

    /// Adds the evidence that is too costly for every attempt. This can still fail the check.
    async fn complete(&self, admin: &Admin, outcome: &mut CheckOutcome) {
        read_elrs(admin, outcome).await;

        if self.options.stop.is_empty() {
            boxed(add_profiles(admin, outcome)).await;
            boxed(add_short_retentions(admin, &self.options, outcome)).await;
            boxed(racks::read_fenced(admin, outcome)).await;
        } else {
            boxed(successors::screen(admin, &self.options, outcome)).await;
        }
    }

    /// Sleeps until the attempt after a failure is due. Returns false if the wait has expired.
    async fn wait_for_retry(&mut self) -> bool {
        self.has_failed = true;
        self.retries.postpone(self.views.pause());
        self.retries.tick().await
    }

    /// Sleeps until the next attempt is due. Returns false if the check has passed for long enough.
    async fn wait_to_settle(&self, passing_since: Instant) -> bool {
        let left = self.options.settle.saturating_sub(passing_since.elapsed());
        if !self.has_failed || left.is_zero() {
            return false;
        }

        sleep(SETTLE_INTERVAL.max(self.views.pause()).min(left)).await;
        true
    }

    /// Reads the view. If a voter is to stop, adds the voters that may be unable to vote.
    async fn read(&mut self, admin: &Admin, attempt: Attempt) -> Result<View, LeadershipError> {
        let mut view = self.poll(admin, attempt).await?;

        let stop = &self.options.stop;
        let stops_voter = match &view.controllers {
            Controllers::Quorum(quorum) => !quorum.voters.is_disjoint(stop),
            _ => false,
        };
        if !stops_voter {
            return Ok(view);
        }

        let started = Instant::now();
        let excluded = &self.options.overrides.listeners;
        let is_checked = |name: &str| {
            !excluded
                .iter()
                .any(|other| other.eq_ignore_ascii_case(name))
        };
        let voters = remaining_voters(admin, stop, is_checked).await;

        // The verdict must not rest on a view from before a probe that waited for a firewall.
        if !self.views.is_partial() && started.elapsed() > MAX_PROBE_TIME {
            self.views.reset();
            view = self.poll(admin, Attempt::Poll).await?;
        }

        // These concern the whole quorum, even if the stop needs no replica on those nodes.
        for voter in voters.doubtful {
            let is_broken = voter
                .broker
                .is_some_and(|id| voters.broken.contains_key(&id));
            if !is_broken {
                let item = Unverified::new(None, voter.subject, voter.reason);
                view.unverified.push(item);
            }
        }
        view.broken_voters = voters.broken;
        Ok(view)
    }

    async fn poll(&mut self, admin: &Admin, attempt: Attempt) -> Result<View, LeadershipError> {
        let CheckOptions { stop, wait, .. } = &self.options;
        let query = Query {
            options: self.views.options,
            is_checked: &self.is_checked,
        };

        // A single read needs no poller, which would keep a copy of the view.
        if wait.is_none() && stop.is_empty() {
            return query.read(admin).await;
        }

        let view = match attempt {
            Attempt::Poll => self.views.poll_query(admin, query, stop).await,
            Attempt::Confirm => self.views.confirm_query(admin, query, stop).await,
        };
        view.cloned()
    }

    async fn assess(
        &mut self,
        admin: &Admin,
        mut view: View,
    ) -> Result<CheckOutcome, LeadershipError> {
        // Excluding a topic must not make a stopped broker, which hosts only that topic, unknown.
        view.require_nodes(&self.options.stop)?;

        let is_filtered = view.topic_names().any(|name| !(self.is_checked)(name));
        let unfiltered = is_filtered.then(|| view.clone());
        view.retain_topics(&self.is_checked);

        let assessment = if self.options.stop.is_empty() {
            self.assess_health(admin, &mut view).await
        } else {
            let mut assessment = view.check_stop(&self.options.stop);
            assessment.add_successors(&view, &self.options.stop, &self.options.overrides);
            assessment
        };
        let passed = match assessment.verdict() {
            Verdict::Safe => true,
            Verdict::Unverified => !self.options.strict,
            _ => false,
        };

        Ok(CheckOutcome {
            passed,
            assessment,
            view,
            profiles: BTreeMap::new(),
            short_retentions: Vec::new(),
            notes: self.coordinators.notes.clone(),
            successors: Vec::new(),
            accepted_by: None,
            unfiltered,
        })
    }

    /// Adds the slow followers, dead coordinators and broken voters to `view`, and checks its health.
    async fn assess_health(&mut self, admin: &Admin, view: &mut View) -> Assessment {
        if !self.views.is_partial() {
            compare_followers(admin, view).await;
        }

        if !self.coordinators.is_refused {
            let window = view.stall_window(evidence_timeout(admin));
            self.coordinators = find_dead_coordinators(admin, view, |_| true, window).await;
            view.dead_coordinators.clone_from(&self.coordinators.dead);
        }

        // With fewer voters, one that refuses connections leaves no majority that works.
        if matches!(&view.controllers, Controllers::Quorum(quorum) if quorum.caught_up.len() > 2) {
            match boxed(refusing_voters(admin)).await {
                Ok(broken) => view.broken_voters = broken,
                Err(item) => view.unverified.push(item),
            }
        }

        let mut assessment = if self.options.wait.is_some() {
            view.check_health()
        } else {
            view.check_health_allowing_reassignments()
        };
        assessment.add_broken_addresses(view);
        assessment
    }
}

/// Adds the nodes' profiles, and one note if the user may not read them.
async fn add_profiles(admin: &Admin, outcome: &mut CheckOutcome) {
    let mut is_denied = false;
    for (id, result) in survey(admin, &outcome.view).await {
        match result {
            Ok(profile) => outcome.profiles.extend([(id, profile)]),
            Err(error) => is_denied |= error.is_denied() && outcome.view.brokers.contains_key(&id),
        }
    }

    if is_denied {
        let subject = "that the brokers' settings agree";
        let reason = "the user lacks DESCRIBE_CONFIGS on the cluster";
        outcome.notes.push(Unverified::new(None, subject, reason));
    }
}

/// Adds the short retentions that a hosted topic inherits. A roll that changes a retention looks the
/// same as a mistake, so they fail only a strict check.
async fn add_short_retentions(admin: &Admin, options: &CheckOptions, outcome: &mut CheckOutcome) {
    let view = &outcome.view;
    let may_read =
        options.reads_zookeeper_topic_configs() || (options.topic_configs && !view.uses_zookeeper);
    let topic_configs = if may_read {
        TopicConfigs::Always
    } else {
        TopicConfigs::Never
    };

    let policy = Policy::new(Rules::default(), topic_configs);
    let mut found = find_short_retentions(view, &outcome.profiles, &policy);
    retain_inherited(
        admin,
        view,
        &mut found,
        topic_configs,
        |broker, partition| partition.replicas.contains(&broker),
    )
    .await;

    if options.strict {
        for short in &found {
            let subject = format!("that the retention of broker {} is intended", short.broker);
            let item = Unverified::new(Some(short.broker), subject, short);
            outcome.assessment.unverified.push(item);
            outcome.passed = false;
        }
    }
    outcome.short_retentions = found;
}

/// Adds the ELRs and last known leaders on which the advice depends. Without them, it assumes the
/// worst.
async fn read_elrs(admin: &Admin, outcome: &mut CheckOutcome) {
    let view = outcome.unfiltered();
    let mut names: Vec<_> = view
        .cluster
        .partitions()
        .filter(|(.., partition)| view.needs_elr(partition))
        .map(|(name, ..)| name.clone())
        .collect();
    names.dedup();
    if names.is_empty() {
        return;
    }

    let topics = TopicSelection::Named(names);
    let Ok(latest) = observe_with_elr(&forwarder(admin), &topics).await else {
        return;
    };

    for view in outcome.unfiltered.iter_mut().chain([&mut outcome.view]) {
        for (name, _, described) in latest.partitions() {
            if let Some(partition) = view.cluster.partition_mut(name, described.index)
                && partition.leader_epoch == described.leader_epoch
                && partition.isr == described.isr
            {
                partition.elr.clone_from(&described.elr);
                partition
                    .last_known_elr
                    .clone_from(&described.last_known_elr);
            }
        }
    }
}

/// Whether a broker has failed, or a partition of the nodes to `stop` has lost an in-sync replica,
/// while the read of `view` waited for another node.
async fn is_outdated(
    admin: &Admin,
    view: &View,
    stop: &BTreeSet<BrokerId>,
    read_at: Instant,
) -> bool {
    if read_at.elapsed() < evidence_timeout(admin) {
        return false;
    }

    let hosted = partitions_where(&view.cluster, |_, partition| {
        partition.replicas.iter().any(|id| stop.contains(id))
    });
    match reread_brokers(admin, &Scope::Partitions(hosted), view).await {
        Ok(latest) => latest.regression(view, &BTreeSet::new()).is_some(),
        Err(_) => true,
    }
}

impl fmt::Debug for Check<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
