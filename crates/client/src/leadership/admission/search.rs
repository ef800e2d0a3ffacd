//! Chooses the partitions of a trial. klamm writes no records, so it needs the applications'
//! traffic.
//!
//! The search reads the candidate's log ends until its [`State`] is known. The first partition is
//! one that has just grown. Only an application's topic without transactions shows that a leader
//! accepts producers, so the search waits while such a topic may only be pausing. The second
//! partition must be [steady](klamm_plan::admission::SteadyProof).
//!
//! A failed read is repeated, and a partition is chosen only after 20 s without an error. One that
//! was deleted or reassigned meanwhile is ignored. After 30 s, or without contact to the broker,
//! the admission begins again: once in a move, and until `--wait` expires in a roll. It then defers
//! the broker. If the search for a steady partition fails that long, the first one is taken back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, View, has_internal_prefix};
use tokio::time::{Instant, sleep};

use super::activity::{Growth, Offsets, State, growth};
use super::sample::Replica;
use super::transactions::InspectedTopics;
use super::untested::{NoTrial, Untested};
use super::{Candidate, MAX_GAP, SteadyProof, Traffic, TrafficWatch, find};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::raw::Route;
use crate::{Admin, BrokerId, TopicPartition, TopicSelection};

/// The time between two readings of the log ends, after the first quick ones.
pub(super) const PERIOD: Duration = Duration::from_secs(1);

/// The longest time for which the search polls quickly for a write.
const MAX_POLLING: Duration = Duration::from_secs(3);

/// How long the search lasts if only partitions of a lower [`quality`] are being written.
const BETTER_SEARCH: Duration = Duration::from_secs(2);

/// The longest wait for a write to an application's topic, while other topics are being written.
const APPLICATION_SEARCH: Duration = Duration::from_secs(20);

/// The time after which the search gives up on partitions whose state is unknown.
const MAX_UNKNOWN: Duration = Duration::from_secs(30);

/// How well a partition suits a trial. The fields are compared in this order, and the greatest rank
/// is the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_written: bool,
    may_lead: bool,
    is_isr_complete: bool,
    shows_producers: bool,
    may_show_producers: bool,
    /// A failure on an internal topic would affect the most applications.
    is_application_topic: bool,
    has_two_followers: bool,
    needs_no_election: bool,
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
    /// When the search for a steady partition was first hindered.
    hindered_at: Option<Instant>,
    /// The origin of the times in a [`SteadyProof`].
    origin: Instant,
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
            hindered_at: None,
            origin: Instant::now(),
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
            match self.state() {
                State::Idle(_) if self.may_be_pausing(candidate).await => {}
                State::Idle(silence) if candidate.idle_test.is_none() => {
                    return Err(Untested::Idle(silence).into());
                }
                State::Idle(_) => {
                    self.written.clear();
                    return Ok(self.best(view));
                }
                // Between two records of a light producer, an earlier write still allows a test of
                // replication.
                State::Written(earlier) if !candidate.tests_producers && !self.has_traffic() => {
                    self.written = earlier;
                    continue;
                }
                State::Written(_) if !self.has_traffic() => {}
                State::Written(_) => {
                    let names = self.written.keys();
                    self.topics.inspect(admin, view, &self.broker, names).await;

                    let deadline = *deadline.get_or_insert(Instant::now() + APPLICATION_SEARCH);
                    let may_wait = candidate.tests_producers && Instant::now() < deadline;
                    if !may_wait || !self.awaits_application() {
                        return Ok(self.best(view));
                    }
                }
                State::Unknown if started.elapsed() >= MAX_UNKNOWN => {
                    return Err(NoTrial::unread_offsets(self.failure.take()));
                }
                State::Unknown => deadline = None,
            }

            if ends.is_empty() {
                ends = self.read(admin, self.names()).await?;
            }
            sleep(PERIOD).await;
            let previous = std::mem::replace(&mut ends, self.read(admin, self.names()).await?);
            self.written = growth(&previous, &ends);
        }
    }

    /// Returns the partitions that could follow the silent trial of `first`.
    pub(super) fn second_partitions(&self, view: &View, first: &TopicPartition) -> SteadyProof {
        let id = self.broker.id;
        let others = self.suitable.iter().filter(|&(name, partition)| {
            name != first
                && partition.leader != Some(id)
                && self.may_be_application(name)
                && view.may_lead(&name.topic, partition, id).is_ok()
        });
        SteadyProof::new(others.map(|(name, _)| name.clone()), MAX_GAP)
    }

    /// Adds one reading to `proof`, and returns a partition once it is steady.
    pub(super) async fn prove(
        &mut self,
        admin: &Admin,
        view: &View,
        proof: &mut SteadyProof,
    ) -> Result<Option<TopicPartition>, String> {
        let sent_at = Instant::now();
        let ends = self.read(admin, proof.names()).await;
        proof.retain(|name| self.suitable.contains_key(name));

        let failure = match &ends {
            Ok(ends) if ends.values().all(Result::is_ok) => None,
            Ok(_) => self.failure.take(),
            Err(NoTrial::Unread(detail)) => Some(format!("it {detail}")),
            Err(NoTrial::Untested(reason)) => Some(reason.to_string()),
        };
        if let Some(failure) = failure {
            self.hinder(&failure)?;
        }

        let ends = ends.unwrap_or_default();
        let end_of = |name: &TopicPartition| ends.get(name)?.as_ref().ok().copied();
        let steady = proof.record(sent_at - self.origin..self.origin.elapsed(), end_of);
        if let Some(name) = proof.chosen()
            && !self.topics.is_inspected(&name.topic)
        {
            let (name, broker) = (name.clone(), &self.broker);
            self.topics
                .inspect(admin, view, broker, [name].iter())
                .await;

            // A marker would pass the trial of a broker that rejects the first partition's records.
            proof.retain(|name| self.may_be_application(name));
        }
        Ok(steady)
    }

    /// Notes why the search for a steady partition cannot advance. That proves nothing about the
    /// traffic, so it becomes an error after [`MAX_UNKNOWN`].
    pub(super) fn hinder(&mut self, cause: &str) -> Result<(), String> {
        let since = self.hindered_at.get_or_insert_with(Instant::now);
        if since.elapsed() < MAX_UNKNOWN {
            return Ok(());
        }
        Err(cause.to_owned())
    }

    fn state(&self) -> State {
        self.watch.activity().state(&self.names(), self.min_silence)
    }

    /// Whether a silence that is shorter than [`MAX_GAP`] follows a recent record.
    async fn may_be_pausing(&self, candidate: &Candidate) -> bool {
        if candidate.policy.is_none() {
            return false;
        }

        let names = self.names();
        let state = self.watch.activity().state(&names, MAX_GAP);
        !matches!(state, State::Idle(_)) && self.broker.may_have_recent_record(&names).await
    }

    fn names(&self) -> Vec<TopicPartition> {
        self.suitable.keys().cloned().collect()
    }

    /// Whether only other topics are being written, while an application may be pausing. Offset
    /// commits and transaction markers continue then, even on a broker that rejects its records.
    fn awaits_application(&self) -> bool {
        if self.written.keys().any(|name| self.shows_producers(name)) {
            return false;
        }

        let mut names = self.names();
        names.retain(|name| self.may_be_application(name));
        let state = self.watch.activity().state(&names, MAX_GAP);
        !names.is_empty() && !matches!(state, State::Idle(_))
    }

    /// Whether a partition is neither internal, nor known to be transactional.
    fn may_be_application(&self, name: &TopicPartition) -> bool {
        !has_internal_prefix(&name.topic) && !self.topics.is_transactional(&name.topic)
    }

    /// Returns the partition with the greatest [`Rank`], and its traffic.
    fn best(&self, view: &View) -> (TopicPartition, Traffic) {
        let (name, _) = self
            .suitable
            .iter()
            .max_by_key(|&(name, partition)| self.rank(view, name, partition))
            .expect("a partition is suitable");
        let traffic = if self.written.contains_key(name) {
            Traffic::Written
        } else {
            Traffic::Idle
        };
        (name.clone(), traffic)
    }

    fn rank(&self, view: &View, name: &TopicPartition, partition: &Partition) -> Rank {
        let id = self.broker.id;
        let growth = self.written.get(name).copied();
        let (is_isr_complete, has_two_followers) = quality(partition);

        // An idle partition can only test replication, which one follower does not show clearly.
        let is_conclusive = has_two_followers || growth.is_some();
        Rank {
            is_written: growth.is_some(),
            may_lead: view.may_lead(&name.topic, partition, id).is_ok(),
            is_isr_complete,
            shows_producers: is_conclusive && self.shows_producers(name),
            may_show_producers: is_conclusive && self.may_be_application(name),
            is_application_topic: is_conclusive && !has_internal_prefix(&name.topic),
            has_two_followers,
            needs_no_election: partition.leader == Some(id),
            growth,
        }
    }

    /// Whether the growth of a partition shows that its leader accepts the applications' records.
    pub(super) fn shows_producers(&self, name: &TopicPartition) -> bool {
        self.topics.is_plain(&name.topic)
    }

    /// Reads the log ends of suitable partitions. A failed request ends the search for the first
    /// one, because the broker may have restarted.
    async fn read(
        &mut self,
        admin: &Admin,
        names: Vec<TopicPartition>,
    ) -> Result<Offsets, NoTrial> {
        let result = self.watch.read(&self.broker, &names).await;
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
        let first = self.read(admin, self.names()).await?;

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
