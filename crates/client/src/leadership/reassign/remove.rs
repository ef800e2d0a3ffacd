//! Removes the old replicas of copied partitions.
//!
//! Each removal starts a leader epoch, and stalls the partition's producers as an election does.
//! Written partitions therefore take the same [`Rounds`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::Removal;
use klamm_protocol::LeaderEpoch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{ReassignError, Reassigner};
use crate::leadership::moves::find;
use crate::leadership::moves::pacing::{Activity, LeaderChange, MIN_GAP, ROUND_TIME, Rounds};
use crate::leadership::moves::request::without_late_retries;
use crate::leadership::read::view::{Brokers, wait_for_followers};
use crate::leadership::{Pacing, Poller, topic_partition};
use crate::retry::Deadline;
use crate::{Admin, BrokerId, ReplicaOffsetKind, TopicPartition};

/// The removals of partitions without writes in one round.
const QUIET_ROUND: usize = 250;
/// The time after which a view is too old for another round of removals.
const MAX_VIEW_AGE: Duration = Duration::from_secs(3);

impl Reassigner<'_> {
    /// Removes old replicas in rounds, until the view is too old. The partitions without writes
    /// come first. Returns whether there were any `removals`.
    pub(super) async fn remove(&mut self, removals: Vec<Removal>) -> Result<bool, ReassignError> {
        let (is_paced, deadline) = (self.options.pace, Deadline::after(MAX_VIEW_AGE));
        let (written, quiet): (Vec<_>, Vec<_>) =
            removals.iter().partition(|it| is_paced && it.is_written);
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
        let named = removals
            .iter()
            .map(|&it| (topic_partition(&it.partition), it));
        let removals = BTreeMap::from_iter(named);
        let mut open = Vec::from_iter(removals.keys().map(|name| LeaderChange {
            name: name.clone(),
            from: None,
            to: find(&self.view.cluster, name).and_then(|it| it.leader),
        }));
        let pacing = Pacing::of(&self.view);
        let mut rounds = Rounds::new(Activity::Written, open.len());
        while !open.is_empty() && !deadline.is_over() {
            let mut round = rounds.split_off(pacing, &mut open);
            open.extend(round.drain(round.len().min(self.max_round())..));
            let names = Vec::from_iter(round.iter().map(|it| it.name.clone()));
            let lists = Vec::from_iter(names.iter().map(|it| removals[it]));
            let started = Instant::now();
            self.request_removals(&lists).await?;
            if pacing.has_large_rounds() {
                // The followers must resume fetching before the producers can catch up.
                sleep(pacing.backoff).await;
                wait_for_followers(self.admin, &self.view, &names).await;
                sleep(pacing.backoff).await;
                continue;
            }
            // The request has already waited for the metadata of every broker.
            sleep_until(started + MIN_GAP).await;
            let is_measured = self.wait_for_new_epochs(&lists).await;
            let pause = rounds.pause_after_small(pacing, &round, started.elapsed());
            if is_measured {
                rounds.adapt(pacing, &round, started.elapsed());
            }
            sleep(pause).await;
        }
        Ok(())
    }

    fn max_round(&self) -> usize {
        (self.options.batch_size).map_or(usize::MAX, NonZeroUsize::get)
    }

    async fn request_removals(&mut self, round: &[&Removal]) -> Result<(), ReassignError> {
        let lists = round
            .iter()
            .map(|it| (it.partition.clone(), it.replicas.clone()));
        let (admin, lists) = (without_late_retries(self.admin), lists.collect());
        Ok(self.request(&admin, &lists).await?)
    }

    /// Waits briefly until the leaders have applied `round`. Returns whether all have responded.
    async fn wait_for_new_epochs(&self, round: &[&Removal]) -> bool {
        let mut led = BTreeMap::<_, BTreeMap<_, _>>::new();
        for removal in round {
            let name = topic_partition(&removal.partition);
            // A mere reorder starts no epoch.
            if let Some(old) = find(&self.view.cluster, &name)
                && removal.replicas.len() < old.replicas.len()
            {
                led.entry(old.leader)
                    .or_default()
                    .insert(name, old.leader_epoch);
            }
        }
        let mut leaders = Brokers::responding(self.admin, &self.view);
        (leaders.addresses).retain(|&id, _| led.contains_key(&Some(id)));
        let waits = leaders.spawn(|id, pinned| wait_for_leader(pinned, id, led[&Some(id)].clone()));
        let responses = waits.join_all().await;
        responses.iter().filter(|it| it.1).count() == led.len()
    }
}

/// Polls `leader` while it reports one of the `old` epochs. Returns whether it has responded.
async fn wait_for_leader(
    pinned: Admin,
    leader: BrokerId,
    old: BTreeMap<TopicPartition, Option<LeaderEpoch>>,
) -> bool {
    let (names, mut poller) = (Vec::from_iter(old.keys().cloned()), Poller::new(ROUND_TIME));
    let (kind, timeout) = (ReplicaOffsetKind::LogEnd, pinned.deadline(None).total());
    while let Ok(ends) = pinned.replica_offsets(leader, &names, kind, timeout).await {
        let is_behind = old.iter().any(|(name, epoch)| {
            epoch.is_some()
                && ends[name]
                    .as_ref()
                    .is_ok_and(|it| it.leader_epoch == *epoch)
        });
        if !is_behind || !poller.tick().await {
            return true;
        }
    }
    false
}
