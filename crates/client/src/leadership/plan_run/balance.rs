//! Measures the partitions of a balance, and plans it.

use std::collections::BTreeSet;

use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{
    Balance, BalanceOptions, Cluster, Goal, LoadSample, Move, Plan, State, matches_glob,
    plan_balance,
};
use klamm_protocol::SmallString;

use super::planner::{Origin, Planner};
use super::report::Criteria;
use super::{
    Activity, BalanceRequest, BalanceWeight, Engine, Notice, PlanRunError, StoreError, TopicFilter,
};
use crate::BrokerId;
use crate::leadership::{
    LeadershipError, boxed, find_unfit, read_view, require_readable_logs, sample_traffic,
    weigh_by_size,
};

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    pub(super) async fn balance(
        mut self,
        request: BalanceRequest,
    ) -> Result<Engine<'a>, PlanRunError> {
        self.close_stale();

        // A mistyped id or an unusable plan file must not cost a sample.
        self.view.require_nodes(&request.excluded_brokers)?;
        self.review_plan_file()?;

        let mut options = options_of(&request);
        let mut selected = select(&self.view.cluster, &request.topics)?;
        self.review_exclusions(&request.topics);
        if matches!(request.weight, BalanceWeight::Traffic { .. }) {
            let names = selected.topics.keys();
            let excluded = names.filter(|name| request.topics.excludes(name));
            options.fixed_topics = excluded.cloned().collect();
        } else {
            selected
                .topics
                .retain(|name, _| !request.topics.excludes(name));
        }

        self.review_reassignment();
        options.fix_unfinished_topics(&self.view);

        let weighing = self.weigh(request.weight, &mut selected, &options.fixed_topics);
        let sample = weighing.await?;

        // Leaders may have changed during the sample.
        if sample.is_some() {
            let newer = boxed(read_view(self.admin, Default::default())).await?;
            self.view = newer.for_moves();
            selected = select_again(&self.view.cluster, &selected);

            if options.fix_unfinished_topics(&self.view) {
                self.review_reassignment();
            }
        }
        self.mark_unfit(&mut selected, &request.topics).await;

        let (mut plan, drained) = self.choose_leaders(&selected, sample.as_ref(), options)?;
        self.begin_new(&mut plan)?;
        self.review_refills(&plan, &drained);

        let criteria = Criteria {
            drained_before: drained,
            ..Default::default()
        };
        Ok(self.into_run(plan, Origin::New, criteria).await)
    }

    /// Reports a reassignment that may be unfinished.
    pub(super) fn review_reassignment(&mut self) {
        if let Some(traces) = ReassignmentTraces::find(&self.view) {
            (self.notify)(Notice::UnfinishedReassignment(&traces));
        } else if ReassignmentTraces::are_unknown(&self.view) {
            (self.notify)(Notice::UnknownReassignment);
        }
    }

    /// Reports each of the `drained` brokers that `balance` is about to give leadership.
    pub(super) fn review_refills(&mut self, balance: &Plan, drained: &BTreeSet<BrokerId>) {
        for (broker, partitions) in balance.takeovers(&self.view.cluster) {
            if drained.contains(&broker) {
                (self.notify)(Notice::Refill { broker, partitions });
            }
        }
    }

    /// Fails if the stored plan rules out a new balance in its file, and reports if they will merge.
    fn review_plan_file(&mut self) -> Result<(), StoreError> {
        let Some((path, stored)) = self.store.path().zip(self.store.stored()) else {
            return Ok(());
        };

        let joins = stored.joins_new_balance(&self.view.cluster);
        let joins = joins.map_err(|source| StoreError::Overwrite {
            path: path.to_owned(),
            source,
        })?;
        if joins {
            (self.notify)(Notice::JoinsBalance(path));
        }
        Ok(())
    }

    /// Measures the `selected` partitions. Returns their rates, or sets their weights to their
    /// sizes. Only the partitions of the `fixed_topics` may stay unmeasured.
    async fn weigh(
        &mut self,
        weight: BalanceWeight,
        selected: &mut Cluster,
        fixed_topics: &BTreeSet<SmallString>,
    ) -> Result<Option<LoadSample>, LeadershipError> {
        let sample = match weight {
            BalanceWeight::Count | BalanceWeight::TotalCount => return Ok(None),
            BalanceWeight::Size => {
                require_readable_logs(&self.view, selected)?;
                boxed(weigh_by_size(self.admin, selected)).await?;
                None
            }
            BalanceWeight::Traffic {
                unit,
                sample: duration,
            } => {
                let mut movable = selected.clone();
                movable
                    .topics
                    .retain(|name, _| !fixed_topics.contains(name));
                require_readable_logs(&self.view, &movable)?;

                let sampling = sample_traffic(self.admin, &self.view, selected, unit, duration);
                let activity = Activity::Sampling { unit, duration };
                let sample = activity.run(&mut self.notify, boxed(sampling)).await?;
                (self.notify)(Notice::Sampled(&sample));

                sample.require_measured(&movable)?;
                Some(sample)
            }
        };

        (self.notify)(Notice::Weighed {
            cluster: selected,
            sample: sample.as_ref(),
        });
        Ok(sample.map(|sample| sample.load))
    }

    /// Compares the followers of the partitions that may move, and marks the unfit ones.
    async fn mark_unfit(&mut self, selected: &mut Cluster, topics: &TopicFilter) {
        // A balance has a choice, so it avoids even a forced broker's incomplete replicas.
        let mut options = self.store.add_files(&self.options);
        options.overrides.brokers.clear();

        let may_move =
            |topic: &str, _: &_| selected.topics.contains_key(topic) && !topics.excludes(topic);
        let comparison = boxed(find_unfit(self.admin, &self.view, &options, may_move));
        let results = Activity::Reading.run(&mut self.notify, comparison).await;

        for result in results {
            (self.notify)(Notice::Avoided(&result));
            selected.unfit.add(&result.unfit);
        }
    }

    /// Returns a new plan, or the interrupted one if that is worth finishing. Also returns the
    /// brokers that appear drained.
    fn choose_leaders(
        &mut self,
        selected: &Cluster,
        sample: Option<&LoadSample>,
        mut options: BalanceOptions,
    ) -> Result<(Plan, BTreeSet<BrokerId>), PlanRunError> {
        let cluster = &self.view.cluster;
        options.keep_drains(cluster, options.goal == Goal::Weight);

        let stored = self.store.stored();
        let interrupted = stored.filter(|plan| plan.state() == State::Applying);
        let spent = interrupted.map_or(0, |plan| completed_moves(plan, cluster));
        options.max_moves = options.max_moves.map(|limit| limit.saturating_sub(spent));
        let continued = interrupted.filter(|plan| {
            sample.is_some_and(|sample| plan.is_worth_finishing(selected, sample, &options))
        });

        let balance = plan_balance(selected, sample, &options)?;
        (self.notify)(match continued {
            Some(_) => Notice::ContinuesBalance,
            None => Notice::Balanced(&balance),
        });

        let brokers = &kept_below_share(&balance, cluster, selected);
        if !brokers.is_empty() {
            (self.notify)(Notice::KeptDrains { brokers, cluster });
        }
        Ok((continued.cloned().unwrap_or(balance.plan), balance.drained))
    }
}

fn options_of(request: &BalanceRequest) -> BalanceOptions {
    let mut options = BalanceOptions::default();
    options.goal = match request.weight {
        BalanceWeight::Count => Goal::BrokersThenTopics,
        BalanceWeight::TotalCount => Goal::Brokers,
        BalanceWeight::Size | BalanceWeight::Traffic { .. } => Goal::Weight,
    };
    options.max_moves = request.max_moves;
    options.excluded.clone_from(&request.excluded_brokers);
    options.preferred_racks.clone_from(&request.preferred_racks);
    options
}

/// Returns `cluster` with only the included topics. Fails if a name or a pattern matches none.
fn select(cluster: &Cluster, topics: &TopicFilter) -> Result<Cluster, PlanRunError> {
    for pattern in &topics.included {
        let mut names = cluster.topics.keys();
        if !names.any(|name| matches_glob(pattern, name)) {
            return Err(PlanRunError::NoTopic(pattern.clone()));
        }
    }

    let mut selected = cluster.clone();
    selected.topics.retain(|name, _| topics.includes(name));
    Ok(selected)
}

/// Returns `cluster` with only the partitions of an `earlier` selection.
fn select_again(cluster: &Cluster, earlier: &Cluster) -> Cluster {
    let mut selected = cluster.clone();
    selected.topics.retain(|name, topic| {
        let partitions = &mut topic.partitions;
        partitions.retain(|partition| earlier.partition(name, partition.index).is_some());
        !partitions.is_empty()
    });
    selected
}

/// Counts the plan's leader changes that have already taken effect in `cluster`.
fn completed_moves(plan: &Plan, cluster: &Cluster) -> usize {
    let is_complete = |change: &&Move| {
        let partition = cluster.partition(&change.topic, change.partition);
        change.elect
            && partition.is_some_and(|partition| partition.leader.as_ref() == change.target.first())
    };
    plan.moves().iter().filter(is_complete).count()
}

/// Returns the brokers that `balance` keeps drained, and that a restore would give leaders.
fn kept_below_share(
    balance: &Balance,
    cluster: &Cluster,
    selected: &Cluster,
) -> BTreeSet<BrokerId> {
    if balance.kept_drains.is_empty() {
        return BTreeSet::new();
    }

    let mut lacking = cluster.drained_below_share();
    lacking.extend(selected.demoted_in_topics().into_keys());
    &balance.kept_drains & &lacking
}
