//! The replication of one partition. Each replica acts on its own broker's metadata, and the
//! leader of a busy partition appends one record in each tick.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use klamm_controller::Reason;
use klamm_metadata::{Partition as State, Replicas};
use klamm_protocol::BrokerId;
use klamm_protocol::data::metadata::PartitionRecord;

use super::log::Log;
use super::{Node, Nodes, TICK};
use crate::fault::Fault;
use crate::scenario::{ClusterSpec, TopicSpec};
use crate::traffic::Traffic;

/// The delay of a Fetch response under [`Fault::Lag`].
const FETCH_DELAY: Duration = Duration::from_millis(1_800);
/// How long producers write to a replaced leader, which acknowledges nothing.
const STALE_WRITES: Duration = Duration::from_secs(1);
const RECORDS_PER_SECOND: usize = (1_000 / TICK.as_millis()) as usize;
const UNFLUSHED_RECORDS: usize = 10 * RECORDS_PER_SECOND;

pub(crate) struct Partition {
    pub(crate) topic: String,
    pub(crate) index: i32,
    pub(crate) min_isr: usize,
    pub(crate) traffic: Traffic,
    /// The controller's state.
    pub(crate) state: State,
    /// The replica list with which the partition was created or, in a pair of commands, the one
    /// that the present operator has found.
    pub(crate) assignment: Replicas,
    /// When another tool began to replace that list.
    pub(crate) reassigned_at: Option<Duration>,
    /// The replica lists that the operators have requested.
    pub(crate) reorders: Vec<Reorder>,
    /// The brokers that the toolkit has had a reason to put last.
    pub(crate) once_unfit: Vec<BrokerId>,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) created_at: Duration,
    pub(crate) leader_since: Duration,
    /// The cause of the last leader change.
    pub(crate) elected_by: Option<Reason>,
    /// The replicas that had all retained records at that change. Followers adopt the log start of
    /// a new leader with their first fetch.
    pub(crate) complete_at_election: Vec<BrokerId>,
    /// Whether a fault, rather than the toolkit, caused the preferred leader's last replacement.
    pub(crate) has_failed_over: bool,
    /// Whether an elected leader has ever lacked a committed record.
    pub(crate) has_lost_records: bool,
    /// The last tick in which a record was committed.
    pub(crate) committed_at: Duration,
    /// When a leader first appended a record at each offset.
    pub(crate) append_times: Vec<Duration>,
    committed: Log,
}

pub(crate) struct Reorder {
    pub(crate) at: Duration,
    pub(crate) is_rivals: bool,
    pub(crate) from: Vec<BrokerId>,
    pub(crate) to: Vec<BrokerId>,
    /// The ISR at the time of the request.
    pub(crate) isr: Vec<BrokerId>,
}

pub(crate) struct Replica {
    pub(crate) broker: BrokerId,
    /// The state that the broker has applied.
    pub(crate) state: State,
    pub(crate) log: Log,
    pub(crate) log_start: usize,
    pub(crate) is_compacted: bool,
    pub(crate) high_watermark: usize,
    /// The log end offset when the leader epoch began.
    pub(crate) epoch_start: usize,
    /// The last tick in which the replica was in the ISR, and its broker served.
    pub(crate) available_at: Duration,
    /// The last tick in which that was not so, or in which the replica was created.
    pub(crate) unavailable_at: Duration,
    /// The last tick in which the replica was at most a second behind its leader.
    pub(crate) current_at: Duration,
    /// The records that a throttled copy may fetch in this tick.
    pub(crate) allowance: Option<f64>,
    /// Whether copies crowd the leader's link, so that the follower gets only half of the writes.
    pub(crate) is_crowded_out: bool,
    /// Whether the log has lost records in a power loss.
    is_damaged: bool,
    /// A leader's knowledge of its followers.
    followers: BTreeMap<BrokerId, Progress>,
    next_fetch: Duration,
    /// The end offset of the Fetch response that arrives at `next_fetch`.
    in_flight: usize,
}

struct Progress {
    end: Option<usize>,
    caught_up_at: Duration,
}

impl Partition {
    pub(super) fn new(topic: &TopicSpec, record: &PartitionRecord, now: Duration) -> Self {
        let state = State::from_record(record).expect("the record is valid");
        let replica = |&broker| Replica::new(broker, &state, now);
        Self {
            topic: topic.name.clone(),
            index: record.partition_id,
            min_isr: topic.min_isr.min(topic.replication_factor),
            traffic: topic.traffic,
            replicas: state.replicas().iter().map(replica).collect(),
            assignment: state.replicas().clone(),
            complete_at_election: state.replicas().to_vec(),
            reassigned_at: None,
            committed_at: now,
            has_failed_over: !state.isr().contains(&state.replicas()[0]),
            state,
            created_at: now,
            leader_since: now,
            elected_by: None,
            reorders: Vec::new(),
            once_unfit: Vec::new(),
            has_lost_records: false,
            append_times: Vec::new(),
            committed: Log::default(),
        }
    }

    pub(crate) fn replica(&self, id: BrokerId) -> Option<&Replica> {
        self.replicas.iter().find(|it| it.broker == id)
    }

    /// Whether broker `id` has a replica, or a command has removed that replica since `time`.
    pub(super) fn has_had_replica(&self, id: BrokerId, time: Duration) -> bool {
        let mut recent = self.reorders.iter().filter(|reorder| reorder.at >= time);
        self.replica(id).is_some() || recent.any(|reorder| reorder.from.contains(&id))
    }

    /// Iterates over the new replicas that are not in sync yet.
    pub(crate) fn copies(&self) -> impl Iterator<Item = BrokerId> {
        let adding = self.state.adding().iter().copied();
        adding.filter(|id| !self.state.isr().contains(id))
    }

    /// Whether a follower outside the ISR is copying records.
    pub(crate) fn is_catching_up(&self, now: Duration) -> bool {
        let leader = self.replica(self.state.leader());
        let mut followers = leader.into_iter().flat_map(|it| &it.followers);
        followers.any(|(id, it)| it.caught_up_at == now && !self.state.isr().contains(id))
    }

    /// Counts the committed records that `replica` lacks.
    pub(crate) fn missing_from(&self, replica: &Replica) -> usize {
        self.committed.end() - self.committed.shared_with(&replica.log)
    }

    /// Gives up the committed records that the replica on broker `id` lacks.
    pub(crate) fn accept_loss(&mut self, id: BrokerId) {
        if let Some(replica) = self.replicas.iter().find(|it| it.broker == id) {
            self.committed.follow(&replica.log, 0);
        }
    }

    /// Truncates the log on broker `id`, and gives up the committed records that no log has.
    pub(super) fn lose_unflushed_records(&mut self, id: BrokerId) {
        let Some(damaged) = self
            .replicas
            .iter_mut()
            .find(|replica| replica.broker == id)
        else {
            return;
        };
        let end = damaged.log.end().saturating_sub(UNFLUSHED_RECORDS);
        damaged.is_damaged = true;
        damaged.log.truncate(end);
        damaged.high_watermark = damaged.high_watermark.min(end);

        let kept = self
            .replicas
            .iter()
            .map(|replica| self.committed.shared_with(&replica.log));
        self.committed.truncate(kept.max().unwrap_or(end));
    }

    /// Lets broker `id` apply a state, unless its replica has been removed since.
    pub(super) fn apply(&mut self, id: BrokerId, state: &State, now: Duration, backoff: Duration) {
        if let Some(replica) = self.replicas.iter_mut().find(|it| it.broker == id) {
            replica.apply(state, now, backoff);
        }
    }

    /// Records a decision of the controller.
    pub(super) fn change(&mut self, state: &State, now: Duration) {
        if state.leader() != self.state.leader() {
            self.leader_since = now;

            let brokers = self.replicas.iter().map(|replica| replica.broker);
            self.complete_at_election = brokers.filter(|&id| !self.is_trimmed_on(id)).collect();
        }
        for replica in &mut self.replicas {
            if !state.adding().contains(&replica.broker) {
                replica.allowance = None;
            }
        }
        self.state = state.clone();
        self.replicas
            .retain(|it| state.replicas().contains(&it.broker));
        for &id in state.adding().iter() {
            if self.replica(id).is_none() {
                self.replicas.push(Replica {
                    available_at: Duration::ZERO,
                    ..Replica::new(id, state, now)
                });
            }
        }

        // A broker without power can be elected until it is fenced. That does harm only if it leads.
        let leader = self
            .replica(state.leader())
            .filter(|leader| !leader.is_damaged);
        self.has_lost_records |= leader.is_some_and(|it| !it.log.contains(&self.committed));
    }

    /// Writes and replicates. Returns the ISR that the leader proposes, if it needs a change.
    pub(super) fn tick(
        &mut self,
        nodes: &Nodes,
        now: Duration,
        spec: &ClusterSpec,
    ) -> Option<Replicas> {
        for index in 0..self.replicas.len() {
            let replica = &self.replicas[index];
            if replica.is_leader() && nodes[replica.broker].is_serving() {
                self.lead(index, nodes, now, spec);
            }
        }
        let end = self.replica(self.state.leader())?.log.end();
        for replica in &mut self.replicas {
            if self.state.isr().contains(&replica.broker) && nodes[replica.broker].is_serving() {
                replica.available_at = now;
            } else {
                replica.unavailable_at = now;
            }
            if replica.log.end() + RECORDS_PER_SECOND >= end {
                replica.current_at = now;
            }
        }
        let leader = self.replica(self.state.leader())?;
        // The controller would reject a proposal that is based on an older state.
        let is_current = leader.state.partition_epoch() == self.state.partition_epoch();
        let node = &nodes[leader.broker];
        let is_copying =
            self.reassigned_at.is_some() && nodes[self.assignment[0]].has(Fault::Reassignment);
        (is_current && node.is_serving())
            .then(|| leader.propose_isr(node, now, spec.max_lag, is_copying))?
    }

    fn lead(&mut self, index: usize, nodes: &Nodes, now: Duration, spec: &ClusterSpec) {
        let (before, rest) = self.replicas.split_at_mut(index);
        let (leader, after) = rest.split_first_mut().expect("the index is valid");
        let (node, epoch) = (&nodes[leader.broker], leader.state.leader_epoch());
        if leader.is_damaged && leader.broker == self.state.leader() {
            self.has_lost_records |= !leader.log.contains(&self.committed);
        }

        let has_producers = match leader.broker == self.state.leader() {
            true => now >= self.leader_since + spec.discovery_time,
            false => now <= self.leader_since + STALE_WRITES,
        };
        // A producer retries its record with a new leader.
        let is_blocked = self.traffic == Traffic::Acknowledged
            && (leader.state.isr().len() < self.min_isr
                || leader.high_watermark.max(leader.epoch_start) < leader.log.end());
        if has_producers
            && spec.writes_at(self.traffic, now)
            && !is_blocked
            && !node.rejects_writes()
        {
            leader.log.append(epoch);
            if self.append_times.len() < leader.log.end() {
                self.append_times.push(now);
            }
        }
        for follower in before.iter_mut().chain(after) {
            let host = &nodes[follower.broker];
            if !host.is_serving()
                || follower.state.leader_epoch() != epoch
                || now < follower.next_fetch
            {
                continue;
            }
            match host.can_fetch_from(node, spec) {
                true => follower.fetch(leader, host.has(Fault::Lag), now, spec),
                false => follower.next_fetch = now + spec.fetch_backoff,
            }
        }
        let isr = leader.state.isr();
        if isr.len() >= self.min_isr {
            let in_sync = leader.followers.iter().filter(|(id, _)| isr.contains(id));
            let ends = in_sync.map(|(_, progress)| progress.end.unwrap_or(0));
            let replicated = ends.fold(leader.log.end(), usize::min);
            leader.high_watermark = leader.high_watermark.max(replicated);
        }
        if leader.high_watermark > self.committed.end() {
            self.has_lost_records |= !leader.log.contains(&self.committed);
            self.committed.follow(&leader.log, leader.high_watermark);
            self.committed_at = now;
        }
    }
}

impl Replica {
    fn new(broker: BrokerId, state: &State, now: Duration) -> Self {
        Self {
            broker,
            state: state.clone(),
            log: Log::default(),
            log_start: 0,
            is_compacted: false,
            high_watermark: 0,
            epoch_start: 0,
            available_at: now,
            unavailable_at: now,
            current_at: now,
            followers: followers(state, now),
            next_fetch: now,
            in_flight: 0,
            is_damaged: false,
            allowance: None,
            is_crowded_out: false,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.state.leader() == self.broker
    }

    /// Applies a newer state. In a new leader epoch, a follower first waits for `backoff`.
    fn apply(&mut self, state: &State, now: Duration, backoff: Duration) {
        if state.partition_epoch() <= self.state.partition_epoch() {
            return;
        }
        if state.leader_epoch() != self.state.leader_epoch() {
            self.followers = followers(state, now);
            self.epoch_start = self.log.end();
            (self.next_fetch, self.in_flight) = (now + backoff, 0);
        }
        self.state = state.clone();
    }

    fn fetch(&mut self, leader: &mut Self, is_late: bool, now: Duration, spec: &ClusterSpec) {
        let mut end = leader.log.end();
        if let Some(rate) = spec.catch_up_rate
            && !leader.state.isr().contains(&self.broker)
        {
            let ticks = if is_late {
                2 * FETCH_DELAY.div_duration_f32(TICK) as usize
            } else {
                1
            };
            end = end.min(self.log.end() + rate * ticks);
        }
        if let Some(records) = self.allowance
            && !leader.state.isr().contains(&self.broker)
        {
            end = end.min(self.log.end() + records as usize);
        }
        if self.is_crowded_out {
            let is_even_tick = now.as_millis().is_multiple_of(2 * TICK.as_millis());
            end = end.min(self.log.end() + usize::from(is_even_tick));
        }
        if is_late {
            end = std::mem::replace(&mut self.in_flight, end);
            self.next_fetch = now + FETCH_DELAY;
        }
        self.log.follow(&leader.log, end);
        self.log_start = self.log_start.max(leader.log_start.min(self.log.end()));
        self.high_watermark = leader.high_watermark.min(self.log.end());
        let progress = Progress {
            end: Some(self.log.end()),
            caught_up_at: now,
        };
        leader.followers.insert(self.broker, progress);
    }

    fn propose_isr(
        &self,
        node: &Node,
        now: Duration,
        max_lag: Duration,
        is_copying: bool,
    ) -> Option<Replicas> {
        let isr = self.state.isr();
        let belongs = |id| match self.followers.get(&id) {
            None => isr.contains(&id),
            Some(it) if isr.contains(&id) => {
                // Kafka looks for lagging followers twice in each `max_lag`.
                let is_due = now.as_millis().is_multiple_of(max_lag.as_millis() / 2);
                !is_due || it.end == Some(self.log.end()) || now <= it.caught_up_at + max_lag
            }
            Some(_) if is_copying && self.state.adding().contains(&id) => false,
            Some(it) => {
                it.caught_up_at == now
                    && it.end >= Some(self.high_watermark.max(self.epoch_start))
                    && node.memory.metadata.image.cluster().is_active(id)
            }
        };
        let differs = self
            .followers
            .keys()
            .any(|id| belongs(*id) != isr.contains(id));
        differs.then(|| self.state.replicas().filtered(belongs))
    }
}

fn followers(state: &State, now: Duration) -> BTreeMap<BrokerId, Progress> {
    let ids = state.replicas().iter().filter(|&&id| id != state.leader());
    ids.map(|&id| {
        (
            id,
            Progress {
                end: None,
                caught_up_at: now,
            },
        )
    })
    .collect()
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            index,
            state,
            ..
        } = self;
        let [replicas, isr, elr] =
            [state.replicas(), state.isr(), state.elr()].map(Replicas::to_wire);
        let leader = state.leader();
        write!(
            f,
            "{topic}-{index} (leader {leader}, replicas {replicas:?}, ISR {isr:?}, ELR {elr:?})"
        )
    }
}
