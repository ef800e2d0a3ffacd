//! Runs one wave of a handover. The file records the wave, but only one *group* of its rounds at a
//! time has temporary orders. They are put back as soon as the controller has elected the group's last
//! round, which then still waits for its new leaders.
//!
//! Every broker applies each reorder, so small rounds share theirs. Any other round is a group
//! of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use klamm_plan::pacing::Activity;
use klamm_plan::{Cluster, TemporaryOrder};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Handover;
use super::open::Open;
use crate::leadership::moves::LeaderChange;
use crate::leadership::moves::find;
use crate::leadership::moves::paced::Pacer;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::leadership::{Event, ExecuteOptions, LeadershipError, Outcome};
use crate::raw::Route;
use crate::{Admin, MAX_ELECTIONS_PER_REQUEST, TopicPartition, TopicSelection};

type Orders = BTreeMap<TopicPartition, TemporaryOrder>;

/// The number of partitions at which a group of small rounds is full.
const GROUP_SIZE: usize = 16;

/// How long a group may elect. Its lists must be back well within the time for which another host's
/// handover [waits](super::SETTLE_TIME).
const GROUP_TIME: Duration = Duration::from_millis(1_200);

impl Handover<'_> {
    /// Hands over the first of the `open` partitions. The written ones precede the quiet ones.
    pub(super) async fn run_wave(
        &mut self,
        open: Open,
        pacer: &mut Pacer,
        options: &ExecuteOptions,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let is_written = |change: &LeaderChange| pacer.activity(&change.name) == Activity::Written;
        let mut wave = open.ready.clone();
        if pacer.is_paced && wave.iter().any(is_written) {
            wave.retain(is_written);
        }

        let activity = pacer.activity(&wave[0].name);
        let length = pacer.arrange_rounds(activity, &mut wave, |change| change.to);
        let max_length = options.batch_size.get().min(MAX_ELECTIONS_PER_REQUEST);
        wave.truncate(length.min(max_length));

        let orders: Orders = wave
            .iter()
            .filter_map(|change| {
                let original = &find(&self.view.cluster, &change.name)?.replicas;
                let order = TemporaryOrder::new(original, change.to?);
                Some((change.name.clone(), order))
            })
            .collect();
        self.lists.save(&self.findings.refusals, orders.clone());

        let is_last = wave.len() == open.ready.len() + open.waiting.len();
        pacer.begin(activity, &[open.ready, open.waiting].concat());
        pacer.report(notify);
        while !wave.is_empty() {
            let mut group = pacer.split_round(&mut wave);
            while pacer.has_small_rounds() && group.len() < GROUP_SIZE && !wave.is_empty() {
                group.extend(pacer.split_round(&mut wave));
            }

            let needs_view = self.run_group(group, &orders, pacer).await?;
            pacer.report(notify);

            if needs_view || Instant::now() >= self.deadline.end_of_pacing {
                break;
            }
        }

        if !is_last && !options.pause.is_zero() {
            notify(Event::Pausing(options.pause));
            let paused_until = Instant::now() + options.pause;
            sleep_until(paused_until.min(self.deadline.end_of_pacing)).await;
        }
        Ok(())
    }

    /// Returns whether the next group needs a new view.
    async fn run_group(
        &mut self,
        mut group: Vec<LeaderChange>,
        orders: &Orders,
        pacer: &mut Pacer,
    ) -> Result<bool, LeadershipError> {
        // A list that is sent long after its read could overwrite another command's change.
        let latest = read_topics(self.admin, &group).await?;
        let is_as_planned = |change: &LeaderChange| {
            find(&latest, &change.name).is_some_and(|found| {
                found.replicas == orders[&change.name].original
                    && change.to.is_some_and(|id| found.isr.contains(&id))
            })
        };
        let planned = group.len();
        group.retain(is_as_planned);
        if group.is_empty() {
            return Ok(true);
        }

        let mut requested = Orders::new();
        for LeaderChange { name, .. } in &group {
            *self.attempts.entry(name.clone()).or_default() += 1;
            requested.insert(name.clone(), orders[name].clone());
        }
        let set = self.lists.set(self.admin, &requested, &mut self.outcomes);
        set.await?;

        // After a rejected reorder, an election would choose the drained broker.
        group.retain(|change| self.outcomes[&change.name] == Outcome::Changed);

        // The pacer probes the preferred leaders of its view.
        for LeaderChange { name, .. } in &group {
            let cluster = &mut self.view.cluster;
            if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
                partition.replicas.clone_from(&orders[name].temporary);
            }
        }

        let mut open = group.clone();
        let result = self.elect_and_put_back(&group, &mut open, pacer).await;
        self.lists.forecast(&mut self.view.cluster);
        self.note_handed_over();

        // These have had no election, so their sweep is still to come.
        for LeaderChange { name, .. } in &open {
            self.attempts
                .entry(name.clone())
                .and_modify(|count| *count -= 1);
            self.outcomes.insert(name.clone(), Outcome::Pending);
        }

        match result {
            Err(LeadershipError::NotServing { broker, cause }) => {
                self.failed.insert(broker, cause);
                Ok(true)
            }
            needs_view => Ok(needs_view? || !open.is_empty() || group.len() < planned),
        }
    }

    /// Elects the `open` partitions of `group` in rounds, for as long as it may keep its orders.
    async fn elect_and_put_back(
        &mut self,
        group: &[LeaderChange],
        open: &mut Vec<LeaderChange>,
        pacer: &mut Pacer,
    ) -> Result<bool, LeadershipError> {
        let admin = self.admin;
        let end_of_group = Instant::now() + GROUP_TIME;
        let end_of_wait = if pacer.is_paced {
            self.deadline.end_of_pacing
        } else {
            self.deadline.last_wave
        };

        while !open.is_empty() {
            let round = if pacer.has_small_rounds() {
                pacer.split_round(open)
            } else {
                std::mem::take(open)
            };
            let requested = pacer.request_round(admin, &round, &mut self.outcomes);
            let requested_at = match requested.await {
                Ok(Some(requested_at)) => requested_at,
                unfinished => {
                    self.lists.put_back(admin, None).await?;
                    return unfinished.map(|_| true);
                }
            };

            let (view, outcomes) = (&mut self.view, &mut self.outcomes);
            let served = pacer.await_round(admin, view, &round, requested_at, outcomes);
            let served = async { timeout_at(end_of_wait, served).await.unwrap_or(Ok(true)) };
            let mut served = pin!(served);

            let mut result = None;
            if !open.is_empty() {
                result = timeout_at(end_of_group, &mut served).await.ok();
                if matches!(result, Some(Ok(false))) {
                    continue;
                }
            }

            let put_back = async {
                let latest = read_topics(admin, group).await.ok();
                self.lists.put_back(admin, latest.as_ref()).await
            };
            let rest_of_round = async {
                match result {
                    Some(result) => result,
                    None => served.await,
                }
            };
            let (put_back, needs_view) = tokio::join!(put_back, rest_of_round);
            put_back?;
            return needs_view;
        }
        Ok(true)
    }
}

/// Reads one broker's metadata of the topics of a `group`.
async fn read_topics(admin: &Admin, group: &[LeaderChange]) -> Result<Cluster, LeadershipError> {
    let names: BTreeSet<_> = group.iter().map(|change| &change.name.topic).collect();
    let topics = TopicSelection::named(names.into_iter().cloned());
    read_metadata(&forwarder(admin), Route::Discovery, &topics).await
}
