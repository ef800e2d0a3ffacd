//! The second half of a drain that has a [deadline](crate::leadership::Drain::deadline).
//!
//! The broker will stop anyway, and Kafka's shutdown then elects without a comparison, a trial or
//! pacing. So the run gives those up too, but accepts no evidence of harm that it already has.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_plan::policy::Evidence;
use klamm_plan::{Move, Obstacle, Unfit, Unverified};
use tokio::time::timeout_at;

use super::passes::MAX_PASSES;
use super::{ExecuteOptions, Executor, id};
use crate::BrokerId;
use crate::leadership::admission::followers::unfit_of;
use crate::leadership::admission::is_in_outage;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::Stage;
use crate::leadership::moves::paced::PacedWork;
use crate::leadership::moves::screening::{
    is_screened, missing_successor, objections_of, require_admitted, ruled_out, skip_changes,
};
use crate::leadership::read::view::Scope;
use crate::leadership::request::abandon_connections;
use crate::leadership::{Deferral, DrainDeadline, LeadershipError, PlanFile};

impl Executor<'_> {
    pub(super) fn deadline(&self) -> Option<DrainDeadline> {
        self.drain.as_ref()?.deadline
    }

    /// Moves the remaining leaders at once. `result` is that of the ordinary run, unless it was
    /// cancelled at half of the time.
    pub(super) async fn meet_deadline(
        &mut self,
        result: Option<Result<(), LeadershipError>>,
        deadline: DrainDeadline,
        options: &ExecuteOptions,
        file: &mut Option<&mut PlanFile>,
    ) -> Result<(), LeadershipError> {
        if result.is_none() {
            abandon_connections(self.admin);
        }
        let has_leaders_left = !self.view.leaderships(&self.drained()).is_empty();
        if !has_leaders_left && let Some(result) = result {
            return result;
        }

        if let (Some(Err(LeadershipError::NotServing { broker, .. })), Some(drain)) =
            (&result, &mut self.drain)
        {
            drain.avoided.insert(*broker);
        }

        let known = self.view.unverified.len();
        let hurry = Box::pin(self.hurry(options, file));
        let hurried = timeout_at(deadline.end(), hurry).await;
        result.transpose()?;
        hurried.map_err(|_| LeadershipError::DeadlinePassed)??;
        require_admitted(&self.admissions)?;

        let verified = timeout_at(deadline.end(), self.verify_result(options.strict)).await;
        if verified.is_err() {
            let subject = "that the new leaders commit records";
            let reason = "the deadline left no time for that";
            self.view
                .unverified
                .push(Unverified::new(None, subject, reason));
        }
        verified.unwrap_or(Ok(()))?;

        match self.view.unverified.get(known) {
            Some(item) if options.strict => Err(LeadershipError::Unverified(item.clone())),
            _ => Ok(()),
        }
    }

    async fn hurry(
        &mut self,
        options: &ExecuteOptions,
        file: &mut Option<&mut PlanFile>,
    ) -> Result<(), LeadershipError> {
        // The ordinary run may have been cancelled before it began.
        self.forced.clone_from(&options.overrides.brokers);
        self.is_verified = true;
        self.awaits_postcondition = true;

        let mut elected = self.abandon_trials();
        let proven = &(&self.proven | &self.tested()) - &elected;

        for pass in 0..=MAX_PASSES {
            self.read_without_waiting().await?;
            if pass == MAX_PASSES {
                break;
            }

            self.plan_rest(&proven)?;
            self.save(file)?;

            let plan = Arc::clone(&self.plan);
            let wave = self.unrefused(plan.moves());
            if wave.is_empty() {
                break;
            }

            let elections = wave.iter().filter(|change| self.elects(change));
            let successors: Vec<_> = elections.map(|change| self.preferred(change)).collect();
            elected.extend(successors);
            self.apply(&wave).await?;
        }

        if !elected.is_empty() {
            self.name_omissions(&elected, &proven);
        }
        Ok(())
    }

    /// Forgets the trials that have no result. Returns their brokers, which keep those partitions.
    fn abandon_trials(&mut self) -> BTreeSet<BrokerId> {
        self.admissions
            .extract_if(.., |found| found.deferral == Some(Deferral::Unfinished))
            .map(|unfinished| unfinished.broker)
            .collect()
    }

    /// Reads the metadata. A new sample of the replication would take time, so the view keeps the
    /// lags and the stalled links that the run has seen.
    pub(super) async fn read_without_waiting(&mut self) -> Result<(), LeadershipError> {
        let earlier = self.view.clone();
        self.observe(Stage::Final, &Scope::Everything.into())
            .await?;

        let mut view = self.view.clone();
        view.stalled_links = earlier.stalled_links;
        for (id, state) in earlier.brokers {
            if let Some(latest) = view.brokers.get_mut(&id) {
                latest.lagging_replicas = state.lagging_replicas;
            }
        }
        self.view = view.for_moves();
        Ok(())
    }

    fn plan_rest(&mut self, proven: &BTreeSet<BrokerId>) -> Result<(), LeadershipError> {
        let previous = self.previous_plan()?;
        let drain = self.drain.as_mut().expect("only a drain has a deadline");
        drain.avoided.extend(&self.rivals);

        let cluster = &self.view.cluster;
        let plan = drain.plan_at_deadline(cluster, &previous, proven.clone(), &self.admissions)?;
        self.replace_plan(plan, &previous)
    }

    /// Returns the open `moves` that no evidence refuses, and records the others as skipped.
    fn unrefused<'m>(&mut self, moves: &'m [Move]) -> Vec<&'m Move> {
        let mut open: Vec<_> = moves.iter().collect();
        open.retain(|change| self.next_change(change).is_some());
        skip_changes(self, &mut open, missing_successor);

        // The planner has chosen an unfit successor only for lack of another one.
        for change in &open {
            let successor = self.preferred(change);
            let refusal = self.followers.iter().find(|result| {
                result
                    .unfit
                    .contains(&change.topic, change.partition, successor)
                    && result.obstacle(&self.view, &id(change)).is_some()
            });
            if let Some(refusal) = refusal.filter(|_| is_screened(self, change))
                && !self.admissions.contains(refusal)
            {
                refusal.clone().merge_into(&mut self.admissions);
            }
        }

        let objections = objections_of(&self.admissions);
        skip_changes(self, &mut open, |work, change| {
            ruled_out(work, &objections, change)
        });

        let mut unfit = unfit_of(&self.followers);
        unfit.add(&unfit_of(&self.admissions));
        skip_changes(self, &mut open, |work, change| {
            work.unexcused(&unfit, change)
        });

        open.retain(|change| self.hold(change).is_none());
        open
    }

    /// Returns the obstacle of an unfit successor whose partition has a working leader. Its
    /// comparison has only warned if that partition had none then, as before a failover.
    fn unexcused(&self, unfit: &Unfit, change: &Move) -> Option<Obstacle> {
        let successor = self.preferred(change);
        let evidence = unfit.evidence(&change.topic, change.partition, successor)?;
        if is_in_outage(&self.view, &id(change)) || !is_screened(self, change) {
            return None;
        }

        Some(match evidence {
            Evidence::Gap => Obstacle::Gap(successor),
            _ => Obstacle::NotAdmitted(successor),
        })
    }

    /// Warns of what the run has skipped for the `elected` brokers.
    fn name_omissions(&mut self, elected: &BTreeSet<BrokerId>, proven: &BTreeSet<BrokerId>) {
        let drain = self.drain.as_ref().expect("only a drain has a deadline");

        let mut skipped = vec!["the pacing of the last elections".to_owned()];
        for &id in elected {
            if !drain.is_compared(id) {
                skipped.push(format!("the comparison of broker {id}"));
            }
            if !proven.contains(&id) {
                skipped.push(format!("the trial of broker {id}"));
            }
        }

        let reason = format!(
            "to meet its deadline, the drain skipped {}",
            skipped.join(", ")
        );
        self.view
            .unverified
            .push(Unverified::new(None, "all new leaders", reason));
    }
}
