//! Removes the old replicas of copied partitions.
//!
//! Each removal starts a leader epoch, and stalls the partition's producers as an election does.
//! Written partitions therefore take the same [`Rounds`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::Removal;
use klamm_plan::pacing::{PROBE_DELAY, Rounds};
use tokio::time::{Instant, sleep};

use super::{ReassignError, Reassigner};
use crate::leadership::moves::LeaderChange;
use crate::leadership::moves::epochs::wait_for_new_epochs;
use crate::leadership::moves::find;
use crate::leadership::read::view::wait_for_followers;
use crate::leadership::{Pacing, topic_partition};
use crate::raw::Deadline;

/// The removals of partitions without writes in one round.
const QUIET_ROUND: usize = 250;
/// The time after which a view is too old for another round of removals.
const MAX_VIEW_AGE: Duration = Duration::from_secs(3);

impl Reassigner<'_> {
    /// Removes old replicas in rounds, until the view is too old. The partitions without writes
    /// come first. Returns whether there were any `removals`.
    pub(super) async fn remove(&mut self, removals: Vec<Removal>) -> Result<bool, ReassignError> {
        let deadline = Deadline::after(MAX_VIEW_AGE);
        let is_paced = self.options.pace;
        let (written, quiet): (Vec<_>, Vec<_>) = removals
            .iter()
            .partition(|removal| is_paced && removal.is_written);

        let size = if is_paced { QUIET_ROUND } else { usize::MAX };
        for round in quiet.chunks(size.min(self.max_round())) {
            self.request_removals(round).await?;
            if deadline.is_over() {
                break;
            }
        }

        self.remove_written(&written, deadline).await?;
        Ok(!removals.is_empty())
    }

    async fn remove_written(
        &mut self,
        removals: &[&Removal],
        deadline: Deadline,
    ) -> Result<(), ReassignError> {
        let removals: BTreeMap<_, _> = removals
            .iter()
            .map(|&removal| (topic_partition(&removal.partition), removal))
            .collect();
        let mut open: Vec<_> = removals
            .keys()
            .map(|name| LeaderChange {
                name: name.clone(),
                from: None,
                to: find(&self.view.cluster, name).and_then(|partition| partition.leader),
            })
            .collect();
        let pacing = Pacing::of(&self.view);
        let mut rounds = Rounds::of_removals(self.max_round());

        while !open.is_empty() && !deadline.is_over() {
            let round = rounds.split_off(pacing, &mut open);
            let mut names: Vec<_> = round.iter().map(|change| change.name.clone()).collect();
            let lists: Vec<_> = names.iter().map(|name| removals[name]).collect();
            let started = Instant::now();
            self.request_removals(&lists).await?;

            if pacing.has_large_rounds() {
                // The followers must resume fetching before the producers can catch up.
                sleep(pacing.backoff).await;
                wait_for_followers(self.admin, &self.view, &names).await;
                sleep(pacing.backoff).await;
                continue;
            }

            let request_time = started.elapsed();
            let answered_at = Instant::now();
            sleep(PROBE_DELAY).await;
            // A mere reorder starts no epoch.
            names.retain(|name| {
                let old = find(&self.view.cluster, name);
                old.is_some_and(|partition| {
                    removals[name].replicas.len() < partition.replicas.len()
                })
            });
            let is_measured = wait_for_new_epochs(self.admin, &self.view, &names).await;

            let pause = rounds.pause_after_small(&round, request_time, answered_at.elapsed());
            if is_measured {
                rounds.adapt(pacing, &round, answered_at.elapsed());
            }
            sleep(pause).await;
        }
        Ok(())
    }

    fn max_round(&self) -> usize {
        self.options
            .batch_size
            .map_or(usize::MAX, NonZeroUsize::get)
    }

    async fn request_removals(&mut self, round: &[&Removal]) -> Result<(), ReassignError> {
        let lists = round
            .iter()
            .map(|removal| (removal.partition.clone(), removal.replicas.clone()))
            .collect();
        self.request(&lists).await
    }
}
