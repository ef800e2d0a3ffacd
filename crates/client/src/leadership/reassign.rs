//! Executes reassignments under a throttle, and restores the configs that they needed.
//!
//! 1. Validate the targets, and have the cluster validate the permissions and the config changes.
//! 2. Store the original configs in the journal.
//! 3. Set the throttles and min ISRs, and wait until the brokers report them.
//! 4. Start the reassignments.
//! 5. Until none of them runs, restore each config that is no longer needed, and only then remove
//!    it from the journal.
//!
//! Each step skips what the cluster already shows, so a second run continues an interrupted one.

pub(super) mod configs;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    ConfigUpdates, ConfigValues, PartitionId, PlacementObstacle, ReassignmentJournal,
    ReassignmentPlan, ReassignmentState, TemporaryConfig, UnrecordedMinIsr, View,
};
use thiserror::Error;
use tokio::time::Instant;

pub use report::ReassignReport;

use super::read::view::evidence_timeout;
use super::{
    LeadershipError, Poller, ReassignmentJournalFile, ViewOptions, read_min_isr, read_view,
    require_alter, topic_partition,
};
use crate::{Admin, BrokerId, ClientError, ConfigResource, ItemError, MAX_ELECTIONS_PER_REQUEST};

/// The minimum time between two views during the copy, and the pause after an error.
const VIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A view lists every replica, so the interval grows with the cluster.
const VIEW_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(1);
/// Keeps the download of the list of reassignments near 400 kB/s.
const PAUSE_PER_REASSIGNMENT: Duration = Duration::from_micros(100);

/// Executes reassignments. Requires ALTER on the cluster, and ALTER_CONFIGS on the cluster and the
/// topics.
///
/// ```no_run
/// use klamm_client::leadership::{Reassigner, ReassignmentJournalFile};
/// use klamm_client::{Admin, BrokerId};
///
/// # async fn reassign(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let journal = ReassignmentJournalFile::open("journal.json")?;
/// let mut reassigner = Reassigner::new(admin, journal).await?;
/// let targets = [(("audit".into(), 0), vec![BrokerId(1), BrokerId(2)])].into();
/// reassigner.prepare(&targets, None).await?;
/// reassigner.start().await?;
/// reassigner.wait(std::time::Duration::from_secs(3600), |_| {}).await?;
/// assert!(reassigner.report().is_complete());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Reassigner<'a> {
    admin: &'a Admin,
    file: ReassignmentJournalFile,
    view: View,
    plan: ReassignmentPlan,
    throttle: u64,
    /// The prepared config changes, and the journal to store before them.
    changes: Option<(ConfigUpdates, ReassignmentJournal)>,
    foreign_rates: ConfigValues,
    unrecorded: Vec<UnrecordedMinIsr>,
    /// The controller's error for each reassignment that it did not start.
    rejected: BTreeMap<PartitionId, String>,
    restored: ConfigUpdates,
}

/// Why a [`Reassigner`] stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReassignError {
    /// These partitions cannot be reassigned. Nothing was changed.
    #[error("some partitions cannot be reassigned")]
    Refused(BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>),
    /// The cluster rejected a config change.
    #[error("failed to change the configs of {0}: {1}")]
    Config(ConfigResource, ItemError),
    /// A request failed, or the journal cannot be used.
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
}

impl From<ClientError> for ReassignError {
    fn from(error: ClientError) -> Self {
        Self::Leadership(error.into())
    }
}

impl<'a> Reassigner<'a> {
    /// The default rate, in bytes per second for each broker.
    pub const DEFAULT_THROTTLE: u64 = 50_000_000;

    /// Reads the cluster. Fails if the journal belongs to another one.
    pub async fn new(
        admin: &'a Admin,
        file: ReassignmentJournalFile,
    ) -> Result<Self, LeadershipError> {
        let view = read_view(admin, Default::default()).await?;
        file.journal().require_cluster(&view.cluster)?;
        Ok(Self {
            admin,
            throttle: file.journal().throttle.unwrap_or(Self::DEFAULT_THROTTLE),
            file,
            view,
            plan: ReassignmentPlan::default(),
            changes: None,
            foreign_rates: ConfigValues::new(),
            unrecorded: Vec::new(),
            rejected: BTreeMap::new(),
            restored: ConfigUpdates::new(),
        })
    }

    /// Plans the reassignments to `targets`, at `throttle` bytes per second for each broker, and
    /// changes nothing. Without targets, it continues the reassignments in the journal's topics.
    /// Without a `throttle`, it keeps that of an unfinished run.
    pub async fn prepare(
        &mut self,
        targets: &BTreeMap<PartitionId, Vec<BrokerId>>,
        throttle: Option<u64>,
    ) -> Result<(), ReassignError> {
        let mut journal = self.file.journal().clone();
        let targets = match targets.is_empty() {
            true => &journal.running_targets(&self.view),
            false => targets,
        };
        let topics = BTreeSet::from_iter(targets.keys().map(|(name, _)| name));
        let mut cluster = self.view.cluster.clone();
        cluster.topics.retain(|name, _| topics.contains(name));
        cluster.brokers.retain(|&id, _| self.view.is_usable(id));
        read_min_isr(self.admin, &mut cluster).await?;
        self.view.cluster.topics.extend(cluster.topics);
        self.view.cluster.uncapped_min_isr = cluster.uncapped_min_isr;
        let plan = ReassignmentPlan::new(&self.view, targets).map_err(ReassignError::Refused)?;

        configs::require_visible_rates(self.admin).await?;
        if !plan.pending.is_empty() {
            require_alter(self.admin).await?;
        }
        self.throttle = throttle.unwrap_or(self.throttle);
        journal.throttle = Some(self.throttle);
        let needed = plan.configs(&self.view, self.throttle);
        let mut names = journal.inspected_configs(&self.view, &plan);
        names.extend(needed.keys().cloned());
        let mut current = configs::read(self.admin, &self.view, &Vec::from_iter(names)).await?;
        self.unrecorded = journal.unrecorded_min_isrs(&current);
        let updates = journal.record(&self.view.cluster, &needed, &current);
        configs::validate(self.admin, &updates).await?;
        let own = BTreeSet::from_iter(journal.configs());
        current.retain(|config, value| {
            let is_own = own.contains(config) && needed.get(config) == Some(value);
            config.broker().is_some() && !is_own && !updates.contains_key(config)
        });
        self.plan = plan;
        self.foreign_rates = current;
        self.changes = Some((updates, journal));
        Ok(())
    }

    /// Returns the latest view. After [`Self::prepare`], it has the min ISRs of the plan's topics.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the prepared plan.
    pub fn plan(&self) -> &ReassignmentPlan {
        &self.plan
    }

    /// Returns the prepared rate, in bytes per second for each broker.
    pub fn throttle(&self) -> u64 {
        self.throttle
    }

    /// Returns the rates that another tool has set, and that apply instead of the throttle.
    pub fn foreign_rates(&self) -> &ConfigValues {
        &self.foreign_rates
    }

    /// Changes the configs, and starts the prepared reassignments. The [report](Self::report) has
    /// those that the controller rejected.
    ///
    /// After an error, the configs stay changed, because a request that timed out may still take
    /// effect.
    pub async fn start(&mut self) -> Result<(), ReassignError> {
        if let Some((updates, journal)) = self.changes.clone() {
            self.file.save(journal).map_err(LeadershipError::Journal)?;
            configs::write(self.admin, &self.view, &updates).await?;
        }
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in self.plan.pending.chunks(MAX_ELECTIONS_PER_REQUEST) {
            let mut targets = BTreeMap::new();
            for assignment in batch {
                let id = topic_partition(&assignment.partition);
                targets.insert(id, Some(assignment.replicas.clone()));
            }
            let call = (self.admin).alter_partition_reassignments(&targets, Default::default());
            match call.await {
                Ok(results) => {
                    for (id, result) in results {
                        if let Err(error) = result {
                            let id = (id.topic, id.partition.0);
                            self.rejected.insert(id, error.to_string());
                        }
                    }
                }
                Err(error @ ClientError::NotAuthorized { .. }) => {
                    for assignment in batch {
                        let id = assignment.partition.clone();
                        self.rejected.insert(id, error.to_string());
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Waits up to `timeout` for the reassignments, and restores the configs.
    ///
    /// A copy can outlast an outage of the cluster, so errors during it do not end the wait. They
    /// go to `on_progress`, as does a report every few seconds.
    pub async fn wait(
        &mut self,
        timeout: Duration,
        mut on_progress: impl FnMut(Result<ReassignReport, ReassignError>),
    ) -> Result<(), ReassignError> {
        let partitions = self.view.cluster.partitions().count();
        let interval = VIEW_INTERVAL.max(VIEW_INTERVAL_PER_PARTITION.mul_f64(partitions as f64));
        let mut next_view = Instant::now() + Duration::from_secs(1);
        let mut poller = Poller::new(timeout);
        while poller.tick().await {
            match self.is_running(&mut poller).await {
                Ok(false) => break,
                Ok(true) if Instant::now() < next_view => {}
                Ok(true) => {
                    on_progress(self.try_restore().await.map(|()| self.report()));
                    next_view = Instant::now() + interval;
                }
                Err(error) => {
                    on_progress(Err(error.into()));
                    poller.postpone(VIEW_INTERVAL);
                }
            }
        }
        self.restore_configs().await
    }

    /// Reads the cluster again, and restores the journal's configs that are no longer needed.
    pub async fn restore_configs(&mut self) -> Result<(), ReassignError> {
        let mut result = self.try_restore().await;
        // The brokers' metadata can trail the controller's list.
        let mut poller = Poller::new(evidence_timeout(self.admin));
        while (result.is_err() || self.has_unexplained_failure() || self.has_leftover_min_isr())
            && poller.tick().await
        {
            result = self.try_restore().await;
        }
        result
    }

    /// Whether a min ISR is still lowered, although no reassignment of its topic is running.
    pub fn has_leftover_min_isr(&self) -> bool {
        let running = BTreeSet::from_iter(self.view.reassignments.keys().map(|id| id.0.as_str()));
        let lowered = self.file.journal().configs().filter(|it| it.is_min_isr());
        lowered
            .filter_map(TemporaryConfig::topic)
            .any(|name| !running.contains(name))
    }

    async fn try_restore(&mut self) -> Result<(), ReassignError> {
        let options = ViewOptions {
            replication: false,
            ..Default::default()
        };
        self.view = read_view(self.admin, options).await?;
        let mut journal = self.file.journal().clone();
        (journal.require_cluster(&self.view.cluster)).map_err(LeadershipError::Plan)?;
        let mut due = Vec::from_iter(journal.configs().cloned());
        due.retain(|config| journal.obstacle(&self.view, config).is_none());
        if due.is_empty() {
            return Ok(());
        }
        let current = configs::read(self.admin, &self.view, &due).await?;
        let updates = journal.restore(&self.view, &due, &current);
        configs::write(self.admin, &self.view, &updates).await?;
        self.restored.extend(updates);
        Ok(self.file.save(journal).map_err(LeadershipError::Journal)?)
    }

    /// Whether the controller lists one of the plan's partitions. A long list postpones `poller`.
    async fn is_running(&self, poller: &mut Poller) -> Result<bool, ClientError> {
        let running = (self.admin)
            .list_partition_reassignments(None, Default::default())
            .await?;
        poller.postpone(PAUSE_PER_REASSIGNMENT.mul_f64(running.len() as f64));
        Ok((self.plan.assignments())
            .any(|it| running.contains_key(&topic_partition(&it.partition))))
    }

    fn has_unexplained_failure(&self) -> bool {
        (self.plan.assignments())
            .filter(|it| !self.rejected.contains_key(&it.partition))
            .any(|it| matches!(it.state(&self.view), ReassignmentState::Failed(_)))
    }
}
