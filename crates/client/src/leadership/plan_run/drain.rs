//! Plans a drain, with or without a deadline.

use std::collections::BTreeSet;

use klamm_plan::{PlanError, drained_by_order, matches_glob};

use super::planner::{Origin, Planner};
use super::report::Criteria;
use super::scope::Scope;
use super::{Activity, DrainRequest, Engine, LogDirError, Notice, PlanRunError, StoreError};
use crate::leadership::{Drain, LeadershipError, boxed};
use crate::{Admin, BrokerId, DescribeClusterOptions};

/// Returns the brokers in `rack`. Fenced brokers count, so that a rack has the same members after
/// one of them fails.
pub async fn brokers_in_rack(
    admin: &Admin,
    rack: &str,
) -> Result<BTreeSet<BrokerId>, LeadershipError> {
    let options = DescribeClusterOptions {
        include_fenced: true,
        ..Default::default()
    };
    let brokers = admin.describe_cluster(options).await?.brokers;

    Ok(brokers
        .iter()
        .filter(|broker| broker.rack.as_deref() == Some(rack))
        .map(|broker| broker.id)
        .collect())
}

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    pub(super) async fn drain(mut self, request: DrainRequest) -> Result<Engine<'a>, PlanRunError> {
        let brokers = resolve_brokers(self.admin, &request).await?;
        if let Some(deadline) = request.deadline {
            let (drain, scope) = self.select(&request, brokers)?;
            return self.hand_over(&drain, scope, deadline, request.file.as_deref());
        }

        if request.lacks_file() {
            if !self.store.is_dry_run() {
                return Err(StoreError::FileRequired.into());
            }
        } else if request.file.is_none() {
            self.store
                .open_for_drain(&brokers, &self.view, &mut self.notify)?;
        }
        self.close_stale();

        let (mut drain, scope) = self.select(&request, brokers)?;
        let stored = self.store.stored();
        let options = self.store.add_files(&self.options);
        let planning = boxed(drain.plan(self.admin, &self.view, stored, &options));
        let mut plan = Activity::Reading.run(&mut self.notify, planning).await?;

        let criteria = Criteria {
            scope: Some(scope),
            last_resorts: drained_by_order(&self.view.cluster, stored),
            ..Default::default()
        };
        self.begin_new(&mut plan)?;
        Ok(self.into_run(plan, Origin::Drain(drain), criteria).await)
    }

    /// Returns the drain of `brokers` that `request` describes, and its partitions.
    fn select(
        &mut self,
        request: &DrainRequest,
        brokers: BTreeSet<BrokerId>,
    ) -> Result<(Drain<'static>, Scope), PlanRunError> {
        for pattern in &request.topics.included {
            let mut names = self.view.topic_names();
            if !names.any(|name| matches_glob(pattern, name)) {
                return Err(PlanRunError::NoTopic(pattern.clone()));
            }
        }
        self.review_exclusions(&request.topics);

        let mut scope = Scope::new(request.topics.clone());
        if !request.log_dirs.is_empty() {
            let only_broker = brokers.first().filter(|_| brokers.len() == 1);
            let &broker = only_broker.ok_or(LogDirError::SeveralBrokers)?;
            scope.limit_to_log_dirs(&self.view, broker, &request.log_dirs)?;
        }

        let selected = scope.clone();
        let is_selected = move |topic: &str, index| selected.contains(topic, index);
        let mut drain = Drain::of_selected(brokers, is_selected);
        drain.avoided.clone_from(&request.avoided);
        Ok((drain, scope))
    }
}

/// Returns the brokers that `request` names by id or by rack.
async fn resolve_brokers(
    admin: &Admin,
    request: &DrainRequest,
) -> Result<BTreeSet<BrokerId>, PlanRunError> {
    let mut brokers = request.brokers.clone();
    for rack in &request.racks {
        let members = brokers_in_rack(admin, rack).await?;
        if members.is_empty() {
            return Err(PlanError::UnknownRack(rack.clone()).into());
        }
        brokers.extend(members);
    }
    Ok(brokers)
}
