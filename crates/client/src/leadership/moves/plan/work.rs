//! Lets the loops of `batched` and `paced` run a plan.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Effect, Move, Obstacle, PartitionId, Refusals, Step, View};

use super::Executor;
use crate::leadership::admission::Terms;
use crate::leadership::moves::batched::{Expiry, Work};
use crate::leadership::moves::health::{Stage, keep_lags, keep_unverified};
use crate::leadership::moves::name_of;
use crate::leadership::moves::paced::{PacedWork, Pacer};
use crate::leadership::read::view::{Focus, Reading, Scope};
use crate::leadership::request::Outcome;
use crate::leadership::{Admission, Event, LeadershipError, ViewOptions};
use crate::raw::Deadline;
use crate::{Admin, BrokerId, MAX_ELECTIONS_PER_REQUEST};

/// The age up to which the view that a plan was made with also serves its first wave.
const MAX_VIEW_AGE: Duration = Duration::from_millis(500);

impl Executor<'_> {
    /// Reads the metadata. A new sample of the replication would take time.
    pub(super) async fn read_without_waiting(&mut self) -> Result<(), LeadershipError> {
        let earlier = self.view.clone();
        self.observe(Stage::Final, &Scope::Everything.into())
            .await?;

        let mut view = self.view.clone();
        keep_lags(&mut view, &earlier);
        self.view = view.for_moves();
        Ok(())
    }
}

impl Work for Executor<'_> {
    type Change = Move;

    fn admin(&self) -> &Admin {
        self.admin
    }

    fn partition(change: &Move) -> PartitionId {
        (change.topic.clone(), change.partition)
    }

    async fn observe(&mut self, stage: Stage, focus: &Focus) -> Result<Reading, LeadershipError> {
        let is_fresh = self
            .read_at
            .take()
            .is_some_and(|read_at| read_at.elapsed() < MAX_VIEW_AGE);
        // In a large cluster, the metadata is old by the time that all offsets have been read.
        let took_long = self.refresher.is_large()
            && self
                .view
                .brokers
                .values()
                .any(|broker| broker.lag.is_some());
        if stage == Stage::BeforeWave && is_fresh && !took_long {
            return Ok(Reading::complete(self.view.clone()));
        }

        let options = ViewOptions {
            // In the end, only the goal of a drain depends on them: they show hidden partitions.
            log_dirs: stage == Stage::BeforeWave || !self.drained().is_empty(),
            replication: stage == Stage::BeforeWave,
            only_failed_log_dirs: stage == Stage::BeforeWave,
            ..Default::default()
        };
        let mut reading = self
            .refresher
            .read(self.admin, options, Some(&self.view), focus)
            .await?;
        keep_unverified(&mut reading.view, &self.view);
        self.adopt(reading).await
    }

    fn hold(&mut self, change: &Move, terms: &Terms) -> Option<Obstacle> {
        let is_forced = terms.forced.contains(&self.preferred(change));
        let applies = |obstacle: &Obstacle| match obstacle {
            _ if is_forced => false,
            Obstacle::BadAddress(id)
                if self.procedure.takes_back && self.view.brokers[id].is_timing_out =>
            {
                false
            }
            // A firewall explains a failed connection, but not a response from another server.
            Obstacle::BadAddress(id) if terms.firewalled.contains(id) => {
                self.view.brokers[id].is_misdirected
            }
            Obstacle::LinkStalled { .. } => !self.procedure.takes_back,
            _ => true,
        };
        let Some(obstacle) = self
            .plan
            .reason_to_wait(change, &self.view.cluster)
            .filter(applies)
        else {
            self.requested.remove(&name_of(change));
            return None;
        };

        self.skip(change, obstacle);
        Some(obstacle)
    }

    async fn apply(&mut self, wave: &[&Move]) -> Result<usize, LeadershipError> {
        let failed = self.apply_until(wave, Expiry(None)).await?;
        Ok(failed.expect("the wave has no expiry"))
    }

    async fn apply_until(
        &mut self,
        wave: &[&Move],
        expiry: Expiry,
    ) -> Result<Option<usize>, LeadershipError> {
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in wave.chunks(MAX_ELECTIONS_PER_REQUEST) {
            // A reorder is never abandoned, because the next attempt would repeat it.
            let elections = self.reorder(batch).await?;
            match expiry.race(self.complete(batch, &elections)).await {
                Some(result) => result?,
                None => return Ok(None),
            }
        }

        let failed = wave
            .iter()
            .filter(|change| self.step(change) != Step::Done)
            .filter(|change| !self.plan.is_unrelated(change, &self.view.cluster));
        Ok(Some(failed.count()))
    }
}

impl PacedWork for Executor<'_> {
    fn view(&self) -> &View {
        &self.view
    }

    fn view_mut(&mut self) -> &mut View {
        &mut self.view
    }

    fn admissions(&mut self) -> &mut Vec<Admission> {
        &mut self.admissions
    }

    fn skip(&mut self, change: &Move, obstacle: Obstacle) {
        self.requested
            .insert(name_of(change), Outcome::Skipped(obstacle));
    }

    fn has_failed(&self, change: &Move) -> bool {
        let outcome = self.requested.get(&name_of(change));
        matches!(outcome, Some(Outcome::Failed(_) | Outcome::Skipped(_)))
            && !self.plan.is_unrelated(change, &self.view.cluster)
    }

    fn refusals(&self) -> Refusals {
        self.plan.refusals().clone()
    }

    fn save_refusals(&mut self, refusals: Refusals) -> Result<(), LeadershipError> {
        *self.refusals_mut() = refusals;
        Ok(())
    }

    fn is_drain(&self) -> bool {
        !self.drained().is_empty()
    }

    fn is_held_back(&self, change: &Move, objection: &Admission) -> bool {
        self.is_held_back_by(objection, change)
    }

    fn effect(&self, change: &Move) -> Option<Effect> {
        self.plan.effect(change, &self.view.cluster)
    }

    fn must_wait(&self, change: &Move) -> bool {
        let partition = self.view.cluster.partition(&change.topic, change.partition);
        self.elects(change)
            && partition.is_some_and(|state| !self.view.needs_new_leader(state))
            && !self.plan.drains_failed_leader(change, &self.view.cluster)
    }

    fn elects(&self, change: &Move) -> bool {
        matches!(self.step(change), Step::Change { elect: true, .. })
    }

    fn new_leader(&self, change: &Move) -> Option<BrokerId> {
        Some(self.preferred(change))
    }

    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c Move],
        pacer: &mut Pacer,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c Move>, LeadershipError> {
        let timeout = Deadline::after(self.admin.client.config().request_timeout);
        let elections = self.reorder(wave).await?;
        let is_view_outdated = timeout.is_over();

        // The pacer finds the new preferred leaders in the view.
        self.confirm(wave, &BTreeSet::new()).await?;

        let mut wave = wave.to_vec();
        wave.retain(|change| {
            // If someone else has overwritten the order, an election would choose their replica.
            elections.contains(&name_of(change))
                && self
                    .next_change(change)
                    .is_some_and(|(reorder, _)| !reorder)
        });
        let partitions: Vec<_> = wave.iter().copied().map(name_of).collect();
        for id in &partitions {
            // Until its turn, a partition is pending rather than unknown.
            self.requested.remove(id);
        }
        if is_view_outdated {
            return Ok(wave);
        }

        let view = &mut self.view;
        let outcomes = &mut self.requested;
        let open = pacer
            .elect(self.admin, view, partitions, outcomes, notify)
            .await?;

        // Only the metadata can confirm the leaders that could not be probed.
        let mut unprobed = wave.clone();
        unprobed.retain(|change| {
            self.requested.get(&name_of(change)) == Some(&Outcome::Changed)
                && self.step(change) != Step::Done
        });
        self.confirm(&unprobed, &elections).await?;

        wave.retain(|change| open.contains(&name_of(change)));
        Ok(wave)
    }
}
