//! Validates a run before it changes anything.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{
    BrokerStatus, PartitionId, ReassignmentPlan, ReassignmentSchedule, ScheduleOptions, Unverified,
    UnverifiedSet, View,
};
use klamm_protocol::SmallString;
use tokio::time::Instant;

use super::{ReassignError, ReassignOptions, Reassigner, configs, differences};
use crate::leadership::{LeadershipError, read_min_isr, require_alter};
use crate::{Admin, BrokerId};

impl Reassigner<'_> {
    /// Plans the reassignments to `targets`, and changes nothing in the cluster. Without targets,
    /// it continues the reassignments in the journal's topics.
    ///
    /// A failover can elect any replica, so each broker that gets one must have the present
    /// leader's retention, limits and listeners. No partition may lose a rack. The
    /// [unfit](klamm_plan::Unfit) followers go last in the targets.
    pub async fn prepare(
        &mut self,
        targets: &BTreeMap<PartitionId, Vec<BrokerId>>,
        mut options: ReassignOptions,
    ) -> Result<(), ReassignError> {
        options.throttle = options.throttle.or(self.options.throttle);
        self.options = options;

        let journal = self.file.journal();
        let targets = if targets.is_empty() {
            journal.running_targets(&self.view)
        } else {
            targets.clone()
        };
        let (recreated, mut targets): (BTreeMap<_, _>, _) = targets
            .into_iter()
            .partition(|((name, _), _)| self.is_recreated(name));
        for (id, target) in &mut targets {
            if self.options.keep_order.contains(id) {
                self.view.adopt_order(id, target);
            }
        }
        let topics = targets.keys().map(|(name, _)| name).collect();
        read_min_isrs(self.admin, &mut self.view, &topics).await?;

        self.warnings.clear();
        self.rate_warnings = Default::default();
        self.unverified.clear();
        Box::pin(self.sort_unfit(&mut targets)).await?;

        let scheduled_at = Instant::now();
        let journal = self.file.journal();
        let (mut plan, mut schedule) =
            ReassignmentSchedule::new(&self.view, journal, &targets, self.schedule_options())
                .map_err(ReassignError::Refused)?;
        schedule.add_deleted(recreated.into_keys());
        schedule.force(&self.view, self.options.overrides.brokers.clone());
        schedule
            .add_dirs(&self.view, journal, &self.options.log_dirs)
            .map_err(ReassignError::LogDirs)?;
        schedule.keep_in_place(&self.view, &self.options.keep_order);
        plan.dir_moves = schedule.unfinished_dir_moves(&self.view);
        plan.cancelled_dir_moves = schedule.dir_cancellations(&self.view);

        let rack_losses = plan.rack_losses(&self.view);
        if !rack_losses.is_empty() && !self.options.overrides.keys.covers_key(Self::RACK_KEY) {
            return Err(ReassignError::FewerRacks(rack_losses));
        }

        configs::require_visible_rates(self.admin).await?;
        let has_more_than_running_copies = schedule.open_count() > schedule.copying().count();
        if has_more_than_running_copies {
            require_alter(self.admin).await?;
        }

        Box::pin(self.check_move_support(&plan, &mut schedule)).await?;

        let names: Vec<_> = schedule.follower_lists(&self.view).into_iter().collect();
        let lists = configs::read(self.admin, &self.view, &names).await?;
        schedule.find_limited_followers(&self.view, &lists);
        self.check_configs(&plan, &schedule).await?;
        schedule.set_foreign_rates(&self.foreign_rates);

        self.inconclusive = schedule.unverified_trials(&self.view);
        self.unverified
            .extend(schedule.unverified_disks(&self.view));
        self.add_unverified(schedule.unverified_hand_overs(&self.view));

        let incoming = schedule.incoming(&self.view);
        let partitions = incoming.values().flatten();
        let uncompared = partitions.filter(|id| !has_responding_leader(&self.view, id));
        self.uncompared = uncompared.cloned().collect();
        self.compare_brokers(&plan, incoming).await?;
        self.cordoned = cordoned_brokers(&self.view);

        let new_brokers = &schedule.new_brokers(&self.view) | &self.options.goal.add_brokers;
        self.differences = differences::read(self.admin, &self.view, &new_brokers).await;

        self.plan = plan;
        self.schedule = schedule;
        self.scheduled_at = scheduled_at;
        Ok(())
    }

    /// Fails if the cluster would reject the run's config changes. Records the min ISRs and the
    /// rates that another run or tool has set.
    async fn check_configs(
        &mut self,
        plan: &ReassignmentPlan,
        schedule: &ReassignmentSchedule,
    ) -> Result<(), ReassignError> {
        // This copy only serves to derive the updates, and is never stored.
        let mut journal = self.file.journal().clone();
        let needed = schedule.sample_configs(&self.view);

        let mut names = journal.inspected_configs(&self.view, plan);
        names.extend(needed.keys().cloned());
        let names: Vec<_> = names.into_iter().collect();
        let mut current = configs::read(self.admin, &self.view, &names).await?;
        self.unrecorded = journal.unrecorded_min_isrs(&current);

        let updates = journal.record(&self.view.cluster, &needed, &current);
        configs::validate(self.admin, &updates).await?;

        let recorded: BTreeSet<_> = journal.configs().collect();
        current.retain(|config, value| {
            let is_rate = config.broker().is_some();
            let is_own = recorded.contains(config) && needed.get(config) == Some(value);
            is_rate && !is_own && !updates.contains_key(config)
        });
        self.foreign_rates = current;
        Ok(())
    }

    /// Compares the new replicas of the partitions whose leaders have begun to respond.
    pub(super) async fn complete_comparison(&mut self) -> Result<(), ReassignError> {
        let mut due = self.uncompared.clone();
        due.retain(|id| has_responding_leader(&self.view, id));
        if due.is_empty() {
            return Ok(());
        }

        let mut incoming = self.schedule.incoming(&self.view);
        incoming.retain(|_, partitions| {
            partitions.retain(|id| due.contains(id));
            !partitions.is_empty()
        });
        self.compare_brokers(&self.plan.clone(), incoming).await?;

        self.uncompared.retain(|id| !due.contains(id));
        Ok(())
    }

    /// Compares the replicas that a new cordon makes leaders, and records the hand-overs that it
    /// rules out. A strict run stops at those.
    pub(super) async fn check_cordons(&mut self) -> Result<(), ReassignError> {
        let cordoned = cordoned_brokers(&self.view);
        if !cordoned.is_subset(&self.cordoned) {
            let incoming = self.schedule.incoming(&self.view);
            self.compare_brokers(&self.plan.clone(), incoming).await?;
            self.cordoned.extend(cordoned);
        }

        let items = self.schedule.unverified_hand_overs(&self.view);
        if self.options.strict
            && let Some(item) = items.first()
        {
            return Err(LeadershipError::Unverified(item.clone()).into());
        }
        self.add_unverified(items);
        Ok(())
    }

    /// Whether a topic has another id than when the targets were chosen.
    fn is_recreated(&self, name: &str) -> bool {
        let present_id = self
            .view
            .cluster
            .topics
            .get(name)
            .and_then(|topic| topic.id);
        match (present_id, self.options.topic_ids.get(name)) {
            (Some(present_id), Some(planned_id)) => present_id.to_string() != *planned_id,
            _ => false,
        }
    }

    pub(super) fn add_unverified(&mut self, items: Vec<Unverified>) {
        let mut known: UnverifiedSet = self
            .view
            .unverified
            .iter()
            .chain(&self.unverified)
            .collect();
        for item in items {
            if known.insert(&item) {
                self.unverified.push(item);
            }
        }
    }

    pub(super) fn schedule_options(&self) -> ScheduleOptions {
        let mut options = ScheduleOptions::default();
        options.throttle = self.throttle();
        options.pace = self.options.pace;
        options.skip_deleted = self.options.skip_deleted;
        options.batch_size = self.options.batch_size;
        options
    }
}

fn cordoned_brokers(view: &View) -> BTreeSet<BrokerId> {
    view.brokers
        .keys()
        .copied()
        .filter(|&id| view.is_cordoned(id))
        .collect()
}

/// Adds the min ISRs of `topics` to `view`.
pub(super) async fn read_min_isrs(
    admin: &Admin,
    view: &mut View,
    topics: &BTreeSet<&SmallString>,
) -> Result<(), LeadershipError> {
    let mut cluster = view.cluster.clone();
    cluster.topics.retain(|name, _| topics.contains(name));
    cluster.brokers.retain(|&id, _| view.is_usable(id));
    read_min_isr(admin, &mut cluster).await?;
    view.cluster.topics.extend(cluster.topics);
    view.cluster.uncapped_min_isr = cluster.uncapped_min_isr;
    Ok(())
}

fn has_responding_leader(view: &View, (name, index): &PartitionId) -> bool {
    let partition = view.cluster.partition(name, *index);
    let status = partition.and_then(|partition| view.status(partition.leader?));
    status.is_some_and(BrokerStatus::responds)
}
