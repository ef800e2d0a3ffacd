//! Chooses the partitions of a trial. klamm writes no records, so it needs the applications'
//! traffic.
//!
//! Only a steady partition can show that a leader rejects producers, and any producer can pause,
//! for example after a leader change. So once a write has been seen, the choice is repeated for up
//! to [`STEADY_SEARCH`], until it falls on a steady partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, View};
use klamm_protocol::SmallString;
use tokio::time::{Instant, sleep_until};

use super::sample::Replica;
use super::transactions::TransactionalTopics;
use super::{Candidate, POLL_INTERVAL, TrafficWatch};
use crate::ReplicaOffsetKind::LogEnd;
use crate::{Admin, BrokerId, ClientError, ReplicaOffset, TopicPartition};

/// How a partition was written just before its election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Idle,
    Written,
    /// It was written without a pause, so silence after the election counts against the leader.
    Steady,
}

/// Why a trial does not begin.
pub(super) enum NoTrial {
    /// It could have no result, for this reason.
    Untestable(&'static str),
    /// The broker has stopped reporting its log end offsets, so its traffic is unknown.
    Interrupted,
}

/// How long the search lasts if only partitions of a lower [`quality`] are being written.
const BETTER_SEARCH: Duration = Duration::from_secs(2);

/// How much longer the search lasts if it has found no steady partition. This covers the rest of a
/// pause, and the ten seconds after which a partition is steady again.
const STEADY_SEARCH: Duration = Duration::from_secs(20);

/// The number of written topics in which the search looks for transactions at a time.
const MAX_INSPECTED_TOPICS: usize = 50;

type LogEnds = BTreeMap<TopicPartition, ReplicaOffset>;

/// The number of new offsets of each partition that has grown.
pub(super) type Growth = BTreeMap<TopicPartition, i64>;

/// How well a partition suits a trial. The fields are compared in this order, and the greatest rank
/// is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_written: bool,
    may_lead: bool,
    is_isr_complete: bool,
    is_conclusive_for_producers: bool,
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
    /// The time after which they count as idle.
    timeout: Duration,
    written: Growth,
    /// See [`Candidate::expects_traffic`].
    expects_traffic: bool,
    transactions: TransactionalTopics,
    /// The inspected topics that only the records of applications make grow.
    plain_topics: BTreeSet<SmallString>,
    /// The log ends at the last call of [`Self::written_sibling`].
    sibling_ends: LogEnds,
}

impl Search {
    /// Finds the partitions that suit a trial of `candidate`, or returns why there is none.
    pub(super) async fn start(
        admin: &Admin,
        view: &View,
        candidate: &Candidate,
    ) -> Result<Self, NoTrial> {
        let id = candidate.broker;
        let broker = Replica::new(admin, view, id)
            .ok_or(NoTrial::Untestable("klamm cannot connect to it"))?;
        let suitable: BTreeMap<_, _> = candidate
            .partitions
            .iter()
            .filter_map(|name| Some((name.clone(), find_suitable(view, id, name)?.clone())))
            .collect();
        if suitable.is_empty() {
            return Err(NoTrial::Untestable(
                "it has no replicated partition to lead",
            ));
        }

        let mut search = Self {
            broker,
            suitable,
            timeout: candidate.search_time,
            written: Growth::new(),
            expects_traffic: candidate.expects_traffic,
            transactions: TransactionalTopics::default(),
            plain_topics: BTreeSet::new(),
            sibling_ends: LogEnds::new(),
        };
        search.written = search.find_written().await?;
        Ok(search)
    }

    pub(super) fn has_traffic(&self) -> bool {
        !self.written.is_empty()
    }

    /// Chooses the first partition. It waits for the `watch` only if a write has been seen.
    pub(super) async fn choose(
        &mut self,
        admin: &Admin,
        view: &View,
        watch: Option<TrafficWatch>,
    ) -> Result<(TopicPartition, Traffic), NoTrial> {
        let mut steady = BTreeSet::new();
        let Some(mut watch) = watch else {
            return Ok(self.best(admin, view, &steady, &[]).await);
        };

        if self.has_traffic() {
            steady = watch.steady().await;
        }
        if !steady.is_empty() {
            // The watch may have taken ten seconds.
            self.written = self.find_written().await?;
        }
        let mut choice = self.best(admin, view, &steady, &watch.grown()).await;
        if !self.may_become_steady(&watch) {
            return Ok(choice);
        }

        let deadline = Instant::now() + STEADY_SEARCH;
        while !self.tests_producers(&choice) && Instant::now() < deadline {
            let steady = watch.next_steady(deadline).await;
            if watch.has_failed() {
                return Err(NoTrial::Interrupted);
            }
            let written = self.find_written().await?;

            // Between two records of a light producer, the earlier choice still tests replication.
            if !written.is_empty() {
                self.written = written;
                choice = self.best(admin, view, &steady, &watch.grown()).await;
            }
        }
        Ok(choice)
    }

    /// Whether a write has been seen on a partition that the broker does not lead yet.
    fn may_become_steady(&self, watch: &TrafficWatch) -> bool {
        let grown = watch.grown();
        let needs_election = |name| self.suitable.contains_key(name) && !self.is_leader(name);
        self.expects_traffic || grown.iter().chain(self.written.keys()).any(needs_election)
    }

    /// Whether the trial of a partition would show if the broker accepts the producers' records.
    fn tests_producers(&self, (name, traffic): &(TopicPartition, Traffic)) -> bool {
        // Offset commits and transaction markers continue while a producer pauses, and a broker
        // that rejects its records still accepts those.
        let mut others = self.suitable.keys();
        if !self.shows_producers(name) && others.any(|other| self.shows_producers(other)) {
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
    async fn best(
        &mut self,
        admin: &Admin,
        view: &View,
        steady: &BTreeSet<TopicPartition>,
        grown: &[TopicPartition],
    ) -> (TopicPartition, Traffic) {
        self.plain_topics = self.find_plain_topics(admin, view, steady, grown).await;

        let traffic = |name| {
            if self.has_traffic() && steady.contains(name) {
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
        let is_application_topic = !name.topic.starts_with("__");
        Rank {
            is_written: traffic > Traffic::Idle,
            may_lead: view.may_lead(&name.topic, partition, id).is_ok(),
            is_isr_complete,
            is_conclusive_for_producers: is_conclusive && self.shows_producers(name),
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
        self.plain_topics.contains(&name.topic)
    }

    /// Returns the written topics that are neither internal nor known to be transactional. They
    /// include those of the partitions that have only `grown` earlier.
    async fn find_plain_topics(
        &mut self,
        admin: &Admin,
        view: &View,
        steady: &BTreeSet<TopicPartition>,
        grown: &[TopicPartition],
    ) -> BTreeSet<SmallString> {
        let mut topics = BTreeSet::new();
        let mut samples = Vec::new();
        for name in steady.iter().chain(self.written.keys()).chain(grown) {
            if samples.len() < MAX_INSPECTED_TOPICS
                && !name.topic.starts_with("__")
                && topics.insert(name.topic.clone())
            {
                samples.push(name.clone());
            }
        }

        let transactional = self.transactions.find(admin, view, &self.broker, samples);
        &topics - &transactional.await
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

        let latest = self.broker.log_ends(&names).await;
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

    /// Reads the log ends of the suitable partitions.
    async fn log_ends(&self) -> Result<LogEnds, NoTrial> {
        let names: Vec<_> = self.suitable.keys().cloned().collect();
        match self.broker.try_offsets(&names, LogEnd).await {
            Ok(ends) if !ends.is_empty() => Ok(ends),
            // The broker has rejected the read, so another attempt would not help.
            Ok(_) | Err(ClientError::Unsupported { .. }) if !self.has_traffic() => {
                Err(NoTrial::Untestable("its log end offsets could not be read"))
            }
            _ => Err(NoTrial::Interrupted),
        }
    }

    /// Returns once a partition has grown, or after the timeout. The first one that grows may be a
    /// poor test, so a better one gets a little more time.
    async fn find_written(&self) -> Result<Growth, NoTrial> {
        let timeout = self.timeout;
        let first = self.log_ends().await?;

        let best_quality = self.suitable.values().map(quality).max();
        let time_limit = |written: &Growth| {
            let grown = written.keys().filter_map(|name| self.suitable.get(name));
            match grown.map(quality).max() {
                None => timeout,
                found if found < best_quality => BETTER_SEARCH.min(timeout),
                _ => Duration::ZERO,
            }
        };
        let written = watch_growth(&self.broker, &first, time_limit).await;
        written.ok_or(NoTrial::Interrupted)
    }
}

/// Polls the logs that had the `first` ends on `broker`, until the time limit for their growth so
/// far has passed. Returns `None` if they could not be read.
pub(super) async fn watch_growth(
    broker: &Replica,
    first: &LogEnds,
    time_limit: impl Fn(&Growth) -> Duration,
) -> Option<Growth> {
    let names: Vec<_> = first.keys().cloned().collect();
    let started = Instant::now();
    let mut grown = Growth::new();
    let mut waited = Duration::ZERO;
    while waited < time_limit(&grown) {
        // A broker can have thousands of partitions, so the polls become less frequent.
        waited = (2 * waited).max(POLL_INTERVAL).min(time_limit(&grown));
        sleep_until(started + waited).await;
        let latest = broker.log_ends(&names).await;
        if latest.is_empty() {
            return None;
        }
        grown = growth(first, &latest);
    }
    Some(grown)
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

pub(super) fn growth(before: &LogEnds, after: &LogEnds) -> Growth {
    let grown = after.iter().filter_map(|(name, end)| {
        let count = end.offset.0.saturating_sub(before.get(name)?.offset.0);
        (count > 0).then(|| (name.clone(), count))
    });
    grown.collect()
}
