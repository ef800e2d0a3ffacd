//! Runs one wave of a handover. The file records the wave, but only one round at a time has its
//! temporary orders. They are put back as soon as the controller has elected, while the round still
//! waits for its new leaders.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, TemporaryOrder};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Handover;
use super::open::Open;
use crate::leadership::moves::find;
use crate::leadership::moves::paced::Pacer;
use crate::leadership::pacing::{Activity, LeaderChange};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::leadership::{Event, ExecuteOptions, LeadershipError, Outcome};
use crate::raw::Route;
use crate::{Admin, MAX_ELECTIONS_PER_REQUEST, TopicPartition, TopicSelection};

type Orders = BTreeMap<TopicPartition, TemporaryOrder>;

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
            let round = pacer.split_round(&mut wave);
            let needs_view = self.run_round(round, &orders, pacer).await?;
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

    /// Returns whether the next round needs a new view.
    async fn run_round(
        &mut self,
        mut round: Vec<LeaderChange>,
        orders: &Orders,
        pacer: &mut Pacer,
    ) -> Result<bool, LeadershipError> {
        // A list that is sent long after its read could overwrite another command's change.
        let latest = read_topics(self.admin, &round).await?;
        let is_as_planned = |change: &LeaderChange| {
            find(&latest, &change.name).is_some_and(|found| {
                found.replicas == orders[&change.name].original
                    && change.to.is_some_and(|id| found.isr.contains(&id))
            })
        };
        let planned = round.len();
        round.retain(is_as_planned);
        if round.is_empty() {
            return Ok(true);
        }

        let mut requested = Orders::new();
        for LeaderChange { name, .. } in &round {
            *self.attempts.entry(name.clone()).or_default() += 1;
            requested.insert(name.clone(), orders[name].clone());
        }
        let set = self.lists.set(self.admin, &requested, &mut self.outcomes);
        set.await?;

        // After a rejected reorder, an election would choose the drained broker.
        round.retain(|change| self.outcomes[&change.name] == Outcome::Changed);
        if round.is_empty() {
            return Ok(true);
        }

        let needs_view = self.elect_and_put_back(&round, orders, pacer).await?;
        Ok(needs_view || round.len() < planned)
    }

    async fn elect_and_put_back(
        &mut self,
        round: &[LeaderChange],
        orders: &Orders,
        pacer: &mut Pacer,
    ) -> Result<bool, LeadershipError> {
        let admin = self.admin;
        let requested_at = pacer.request_round(admin, round, &mut self.outcomes).await;
        let requested_at = match requested_at {
            Ok(Some(requested_at)) => requested_at,
            unfinished => {
                self.lists.put_back(admin, None).await?;
                return unfinished.map(|_| true);
            }
        };

        // The pacer probes the preferred leaders of its view.
        for LeaderChange { name, .. } in round {
            let cluster = &mut self.view.cluster;
            if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
                partition.replicas.clone_from(&orders[name].temporary);
            }
        }

        let end = match pacer.is_paced {
            true => self.deadline.end_of_pacing,
            false => self.deadline.last_wave,
        };
        let (view, outcomes) = (&mut self.view, &mut self.outcomes);
        let served = pacer.await_round(admin, view, round, requested_at, outcomes);
        let put_back = async {
            let latest = read_topics(admin, round).await.ok();
            self.lists.put_back(admin, latest.as_ref()).await
        };
        let (put_back, served) = tokio::join!(put_back, timeout_at(end, served));

        self.lists.forecast(&mut self.view.cluster);
        self.note_handed_over();
        put_back?;

        match served {
            Ok(Err(LeadershipError::NotServing { broker, cause })) => {
                self.failed.insert(broker, cause);
                Ok(true)
            }
            served => served.unwrap_or(Ok(true)),
        }
    }
}

/// Reads one broker's metadata of the topics of a `round`.
async fn read_topics(admin: &Admin, round: &[LeaderChange]) -> Result<Cluster, LeadershipError> {
    let names: BTreeSet<_> = round.iter().map(|change| &change.name.topic).collect();
    let topics = TopicSelection::named(names.into_iter().cloned());
    read_metadata(&forwarder(admin), Route::Discovery, &topics).await
}
