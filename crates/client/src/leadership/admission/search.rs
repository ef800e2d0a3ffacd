//! Chooses the partitions of a trial. klamm writes no records, so it needs the applications'
//! traffic.
//!
//! The search reads the candidate's log ends until its [`State`] is known. Only a steady partition
//! can show that a leader rejects producers, and any producer can pause, for example after a leader
//! change. So if partitions are being written, the choice is repeated for up to [`STEADY_SEARCH`],
//! until it falls on a steady one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, View, has_internal_prefix};
use tokio::time::{Instant, sleep};

use super::activity::{Growth, Offsets, State, growth};
use super::sample::Replica;
use super::transactions::InspectedTopics;
use super::untested::{NoTrial, Untested};
use super::watch::PERIOD;
use super::{Candidate, TrafficWatch, find};
use crate::ReplicaOffsetKind::LogEnd;
use crate::client::Route;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::{Admin, BrokerId, TopicPartition, TopicSelection};

/// How a partition was written just before its election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Idle,
    Written,
    /// It was written without a pause, so silence after the election counts against the leader.
    Steady,
}

/// The longest time for which the search polls quickly for a write.
const MAX_POLLING: Duration = Duration::from_secs(3);

/// How long the search lasts if only partitions of a lower [`quality`] are being written.
const BETTER_SEARCH: Duration = Duration::from_secs(2);

/// How much longer the search lasts if it has found no steady partition. This covers the rest of a
/// pause, and the ten seconds after which a partition is steady again.
const STEADY_SEARCH: Duration = Duration::from_secs(20);

/// The time after which the search gives up on partitions whose state is unknown.
const MAX_UNKNOWN: Duration = Duration::from_secs(30);

/// How well a partition suits a trial. The fields are compared in this order, and the greatest rank
/// is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_written: bool,
    may_lead: bool,
    is_isr_complete: bool,
    is_conclusive_for_producers: bool,
    may_be_conclusive_for_producers: bool,
    is_conclusive_application_topic: bool,
    has_two_followers: bool,
    needs_no_election: bool,
    /// A failure on an internal topic would affect the most applications.
    is_application_topic: bool,
    traffic: Traffic,
    /// Whether the topic has a partition for a second trial.
    has_sibling: bool,
    growth: Option<i64>,
}

/// The partitions that can serve as a broker's trial.
pub(super) struct Search {
    pub(super) broker: Replica,
    suitable: BTreeMap<TopicPartition, Partition>,
    watch: TrafficWatch,
    /// See [`Candidate::min_silence`].
    min_silence: Duration,
    /// The partitions that were last seen to grow.
    written: Growth,
    /// The latest error of a partition.
    failure: Option<String>,
    topics: InspectedTopics,
    /// The log ends at the last call of [`Self::written_sibling`].
    sibling_ends: Offsets,
}

impl Search {
    /// Finds the partitions that suit a trial of `candidate`, or returns why there is none.
    pub(super) async fn start(
        admin: &Admin,
        view: &View,
        candidate: &mut Candidate,
    ) -> Result<Self, NoTrial> {
        let id = candidate.broker;
        let broker = Replica::new(admin, view, id).ok_or(Untested::Unreachable)?;
        let suitable: BTreeMap<_, _> = candidate
            .partitions
            .iter()
            .filter_map(|name| Some((name.clone(), find_suitable(view, id, name)?.clone())))
            .collect();
        if suitable.is_empty() {
            return Err(Untested::NoPartition.into());
        }

        let mut search = Self {
            broker,
            suitable,
            watch: std::mem::take(&mut candidate.traffic),
            min_silence: candidate.min_silence,
            written: Growth::new(),
            failure: None,
            topics: InspectedTopics::default(),
            sibling_ends: Offsets::new(),
        };
        search.find_written(admin).await?;
        Ok(search)
    }

    pub(super) fn has_traffic(&self) -> bool {
        !self.written.is_empty()
    }

    /// Chooses the first partition of the trial of `candidate`.
    pub(super) async fn choose(
        &mut self,
        admin: &Admin,
        view: &View,
        candidate: &Candidate,
    ) -> Result<(TopicPartition, Traffic), NoTrial> {
        let started = Instant::now();
        let mut deadline = None;
        let mut ends = Offsets::new();
        loop {
            // This can take ten seconds, so the state is decided afterwards.
            let steady = if candidate.tests_producers && matches!(self.state(), State::Written(_)) {
                self.find_steady(admin).await?
            } else {
                BTreeSet::new()
            };

            match self.state() {
                State::Idle(silence) if candidate.idle_test.is_none() => {
                    return Err(Untested::Idle(silence).into());
                }
                State::Idle(_) => {
                    self.written.clear();
                    return Ok(self.best(view, &BTreeSet::new()));
                }
                State::Written(written) => {
                    // Between two records of a light producer, an earlier write still allows a test
                    // of replication.
                    if !self.has_traffic() {
                        self.written = written;
                    }
                    self.inspect_topics(admin, view, &steady).await;
                    let choice = self.best(view, &steady);

                    let may_improve = candidate.tests_producers
                        && self.may_become_steady()
                        && !self.tests_producers(&choice);
                    let deadline = *deadline.get_or_insert(Instant::now() + STEADY_SEARCH);
                    if !may_improve || Instant::now() >= deadline {
                        return Ok(choice);
                    }
                }
                State::Unknown if started.elapsed() >= MAX_UNKNOWN => {
                    return Err(NoTrial::unread_offsets(self.failure.take()));
                }
                State::Unknown => deadline = None,
            }

            sleep(PERIOD).await;
            let previous = std::mem::replace(&mut ends, self.read(admin).await?);
            self.written = growth(&previous, &ends);
        }
    }

    fn state(&self) -> State {
        self.watch.activity().state(&self.names(), self.min_silence)
    }

    fn names(&self) -> Vec<TopicPartition> {
        self.suitable.keys().cloned().collect()
    }

    /// Waits until the steady partitions are known.
    async fn find_steady(&mut self, admin: &Admin) -> Result<BTreeSet<TopicPartition>, NoTrial> {
        let Some(mut steady) = self.watch.steady().await else {
            return Err(NoTrial::unread_offsets(None));
        };

        // A producer that has finished since the last sample would fail a healthy broker.
        if !steady.is_empty() {
            self.find_written(admin).await?;
            if !self.has_traffic() {
                steady.clear();
            }
        }
        Ok(steady)
    }

    /// Whether a write has been seen on a partition that the broker does not lead yet.
    fn may_become_steady(&self) -> bool {
        let grown = self.watch.activity().grown();
        let needs_election = |name| self.suitable.contains_key(name) && !self.is_leader(name);
        grown.iter().any(needs_election)
    }

    /// Whether the trial of a partition would show if the broker accepts the producers' records.
    fn tests_producers(&self, (name, traffic): &(TopicPartition, Traffic)) -> bool {
        if self.topics.is_pending(&name.topic) {
            return false;
        }

        // Offset commits and transaction markers continue while a producer pauses, and a broker
        // that rejects its records still accepts those.
        let may_show_producers = |name: &TopicPartition| self.topics.may_be_plain(&name.topic);
        if !may_show_producers(name) && self.suitable.keys().any(may_show_producers) {
            return false;
        }

        match traffic {
            Traffic::Idle => false,
            Traffic::Written => self.is_leader(name),
            Traffic::Steady => true,
        }
    }

    fn is_leader(&self, name: &TopicPartition) -> bool {
        self.suitable[name].leader == Some(self.broker.id)
    }

    /// Returns the partition with the greatest [`Rank`], and its traffic.
    fn best(&self, view: &View, steady: &BTreeSet<TopicPartition>) -> (TopicPartition, Traffic) {
        let traffic = |name| {
            if steady.contains(name) {
                Traffic::Steady
            } else if self.written.contains_key(name) {
                Traffic::Written
            } else {
                Traffic::Idle
            }
        };
        let (name, _) = self
            .suitable
            .iter()
            .max_by_key(|&(name, partition)| self.rank(view, name, partition, traffic(name)))
            .expect("a partition is suitable");

        // A broker that already leads the partition has just accepted those writes.
        let limit = if self.is_leader(name) {
            Traffic::Written
        } else {
            Traffic::Steady
        };
        (name.clone(), traffic(name).min(limit))
    }

    fn rank(
        &self,
        view: &View,
        name: &TopicPartition,
        partition: &Partition,
        traffic: Traffic,
    ) -> Rank {
        let id = self.broker.id;
        let (is_isr_complete, has_two_followers) = quality(partition);
        let is_conclusive = has_two_followers || traffic == Traffic::Steady;
        let is_application_topic = !has_internal_prefix(&name.topic);
        Rank {
            is_written: traffic > Traffic::Idle,
            may_lead: view.may_lead(&name.topic, partition, id).is_ok(),
            is_isr_complete,
            is_conclusive_for_producers: is_conclusive && self.shows_producers(name),
            may_be_conclusive_for_producers: is_conclusive && self.topics.may_be_plain(&name.topic),
            is_conclusive_application_topic: is_conclusive && is_application_topic,
            has_two_followers,
            needs_no_election: partition.leader == Some(id),
            is_application_topic,
            traffic,
            has_sibling: self.siblings(name).next().is_some(),
            growth: self.written.get(name).copied(),
        }
    }

    /// Whether the growth of a partition shows that its leader accepts the applications' records.
    pub(super) fn shows_producers(&self, name: &TopicPartition) -> bool {
        self.topics.is_plain(&name.topic)
    }

    /// Inspects the topics of the partitions that have grown, beginning with the likeliest choices.
    async fn inspect_topics(
        &mut self,
        admin: &Admin,
        view: &View,
        steady: &BTreeSet<TopicPartition>,
    ) {
        let grown = self.watch.activity().grown();
        let names = steady.iter().chain(self.written.keys()).chain(&grown);
        self.topics.inspect(admin, view, &self.broker, names).await;
    }

    /// Returns another partition of the topic of `first` that has grown since the last call.
    pub(super) async fn written_sibling(
        &mut self,
        first: &TopicPartition,
    ) -> Option<TopicPartition> {
        let names: Vec<_> = self.siblings(first).cloned().collect();
        if names.is_empty() {
            return None;
        }

        let latest = self.broker.offsets(&names, LogEnd).await.ok()?;
        let previous = std::mem::replace(&mut self.sibling_ends, latest);
        let written = growth(&previous, &self.sibling_ends).into_iter();
        written
            .max_by_key(|&(_, count)| count)
            .map(|(name, _)| name)
    }

    fn siblings(&self, name: &TopicPartition) -> impl Iterator<Item = &TopicPartition> {
        let first = TopicPartition::new(name.topic.clone(), 0);
        self.suitable
            .range(first..)
            .map(|(other, _)| other)
            .take_while(|other| other.topic == name.topic)
            .filter(move |other| *other != name)
    }

    /// Reads the log ends of the suitable partitions. A failed request ends the search, because the
    /// broker may have restarted.
    async fn read(&mut self, admin: &Admin) -> Result<Offsets, NoTrial> {
        let result = self.watch.read(&self.broker, &self.names()).await;
        let mut ends = result.map_err(NoTrial::failed_request)?;

        let mut failed = Vec::new();
        for (name, end) in &ends {
            if let Err(error) = end {
                self.failure = Some(format!("ListOffsets for {name} failed with {error}"));
                failed.push(name.clone());
            }
        }
        for name in removed_replicas(admin, self.broker.id, failed).await {
            self.suitable.remove(&name);
            ends.remove(&name);
        }

        if self.suitable.is_empty() {
            return Err(Untested::NoPartition.into());
        }
        Ok(ends)
    }

    /// Polls until a partition has grown, or all are idle. The first one that grows may be a poor
    /// test, so a better one gets a little more time.
    async fn find_written(&mut self, admin: &Admin) -> Result<(), NoTrial> {
        let first = self.read(admin).await?;

        let timeout = self.min_silence.min(MAX_POLLING);
        let best_quality = self.suitable.values().map(quality).max();
        let time_limit = |written: &Growth| {
            let grown = written.keys().filter_map(|name| self.suitable.get(name));
            match grown.map(quality).max() {
                None if !matches!(self.state(), State::Idle(_)) => timeout,
                Some(found) if Some(found) < best_quality => BETTER_SEARCH.min(timeout),
                _ => Duration::ZERO,
            }
        };
        let written = self.watch.poll_growth(&self.broker, &first, time_limit);
        self.written = written.await.map_err(NoTrial::failed_request)?;
        Ok(())
    }
}

/// Returns those of `names` that broker `id` no longer hosts, as after the deletion of their topic.
/// Its own error does not prove that, so another broker's metadata decides.
async fn removed_replicas(
    admin: &Admin,
    id: BrokerId,
    mut names: Vec<TopicPartition>,
) -> Vec<TopicPartition> {
    if names.is_empty() {
        return names;
    }

    let topics: BTreeSet<_> = names.iter().map(|name| name.topic.clone()).collect();
    let topics = TopicSelection::named(topics);
    let Ok(cluster) = read_metadata(&forwarder(admin), Route::Avoiding(id), &topics).await else {
        return Vec::new();
    };
    names.retain(|name| {
        find(&cluster, name).is_none_or(|partition| !partition.replicas.contains(&id))
    });
    names
}

/// Ranks a partition by how conclusive its trial would be.
fn quality(partition: &Partition) -> (bool, bool) {
    // An election's view lacks the min ISRs and reassignments, and a complete ISR rules out both.
    let is_complete = partition.isr.len() == partition.replicas.len();

    // The stall of a sole follower may be its own fault.
    (is_complete, partition.isr.len() > 2)
}

/// Returns a partition if its high watermark should advance while broker `id` leads it.
fn find_suitable<'v>(view: &'v View, id: BrokerId, name: &TopicPartition) -> Option<&'v Partition> {
    let cluster = &view.cluster;
    let partition = cluster.partition(&name.topic, name.partition.0)?;
    let min_isr = cluster.min_isr(&cluster.topics[&name.topic], partition, Some(id));
    let is_suitable = !partition.reassigning
        && partition.isr.contains(&id)
        && partition.isr.len() >= min_isr.max(2);
    is_suitable.then_some(partition)
}
