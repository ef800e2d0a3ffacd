//! One deferred election, and how long it waits.
//!
//! The partition is offline during the wait, so every wait has a deadline:
//!
//! | Replica | Deadline |
//! | --- | --- |
//! | Down or fenced | The timeout |
//! | Recovering its logs | [`LOG_RECOVERY_TIMEOUT`], while fewer than min ISR replicas are live |
//! | Live, but not read yet | The timeout, or [`READING_TIME`] after it could first be read |
//!
//! A topic with unclean elections enabled prefers availability. Its timeout is zero unless the
//! operator has set one, and log recovery never extends it.

use std::time::Duration;

use klamm_metadata::{Partition, Place, Topic};
use klamm_protocol::BrokerId;

use super::{Comparison, WaitPolicy};
use crate::runtime::LogComparison;
use crate::runtime::replica_monitor::brokers::{ProbedBroker, ProbedBrokers};
use crate::{Change, Decision, ElectionKind, How, Now, Reason, View, WantedChange};

/// How long an election waits for a broker that has registered and is recovering its logs.
const LOG_RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a live replica gets to report its log. An Apache Kafka broker opens its listeners only
/// after it is unfenced.
const READING_TIME: Duration = Duration::from_secs(2);

/// What an election waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// The response of a live replica.
    Reading,
    /// The return of a replica's broker.
    Broker(BrokerId),
}

/// An election that may lose records, and that Kafka's rules would run now.
pub(super) struct Election<'a> {
    pub(super) view: &'a View<'a>,
    brokers: &'a ProbedBrokers,
    place: Place,
    topic: &'a Topic,
    pub(super) partition: &'a Partition,
    pub(super) kind: ElectionKind,
    /// The replica that Kafka would elect now.
    pub(super) leader: BrokerId,
    pub(super) is_last_known_leader: bool,
}

impl<'a> Election<'a> {
    pub(super) fn find(
        view: &'a View<'a>,
        brokers: &'a ProbedBrokers,
        place: Place,
    ) -> Option<Self> {
        let topic = view.image().topics().by_id(place.topic)?;
        let partition = topic.partition(place.index)?;
        if partition.leader().known().is_some() || view.awaits(partition) {
            return None;
        }
        let kind = view.permitted(topic);
        let election = elect(view, place, kind, |id| view.is_live(partition, id))?.election;
        election.how.is_unclean().then_some(Self {
            view,
            brokers,
            place,
            topic,
            partition,
            kind,
            leader: election.leader,
            is_last_known_leader: election.how == How::LastKnownLeader,
        })
    }

    pub(super) fn is_live(&self, replica: BrokerId) -> bool {
        self.view.is_live(self.partition, replica)
    }

    fn replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.partition.replicas().iter().copied()
    }

    /// The replica that Kafka would have elected, and when, had it looked for a leader from `start`
    /// on. An unclean election takes the first replica that returns.
    pub(super) fn first_choice(&self, start: Now) -> (BrokerId, Now) {
        let is_unclean = self.kind == ElectionKind::Unclean;
        let live_since = |id| self.brokers.get(id).map_or(start, |it| it.changed_at);
        let others = self.replicas().filter(|id| is_unclean && self.is_live(*id));
        let timed = |id| (id, live_since(id).max(start));
        others.map(timed).fold(timed(self.leader), |first, other| {
            std::cmp::min_by_key(first, other, |(_, at)| *at)
        })
    }

    /// What the election waits for; `None` if it must run now.
    pub(super) fn wait(
        &self,
        comparison: &Comparison,
        policy: WaitPolicy,
        now: Now,
    ) -> Option<Wait> {
        let default_leader = comparison.default_leader;
        if !self.brokers.is_accessible(default_leader) && !comparison.prefers_read_logs() {
            return None;
        }
        let timeout = match self.kind {
            ElectionKind::Unclean if !policy.includes_unclean => Duration::ZERO,
            _ => policy.timeout,
        };
        let wait_for = |id: BrokerId| {
            let probed = self.brokers.get(id).filter(|it| it.is_accessible())?;
            if self.is_live(id) {
                let reading_time = READING_TIME.min(policy.timeout);
                let deadline = readable_since(comparison, id, probed).after(reading_time);
                let is_awaited = comparison.next_query(id).is_some()
                    && now < deadline.max(comparison.since.after(timeout))
                    && !probed.is_unanswered_for(timeout.max(reading_time), now);
                return is_awaited.then_some(Wait::Reading);
            }
            let timeout = match probed.is_recovering(now) && self.awaits_log_recovery() {
                true => timeout.max(LOG_RECOVERY_TIMEOUT),
                false => timeout,
            };
            // A failed log directory does not return without a restart.
            let is_awaited = !self.view.image().cluster().is_active(id)
                && now < self.missing_since(comparison).after(timeout);
            is_awaited.then_some(Wait::Broker(id))
        };
        let others = || self.replicas().filter(|id| *id != default_leader);
        // The default leader's log matters only if there is another one to compare it with.
        let has_rival = others().any(|id| comparison.position(id).is_some());
        let default_leader = has_rival.then_some(default_leader);
        others().chain(default_leader).filter_map(wait_for).max()
    }

    /// When the wait for missing replicas began. If they were already missing before the election
    /// became possible, that time counts too.
    fn missing_since(&self, comparison: &Comparison) -> Now {
        let replicas = self.replicas().filter_map(|id| self.brokers.get(id));
        let last_change = replicas.map(|probed| probed.changed_at).max();
        last_change.map_or(comparison.since, |at| at.min(comparison.since))
    }

    /// Whether to wait for a broker that is recovering its logs. Without it the partition could not
    /// commit writes anyway, so the wait costs little.
    fn awaits_log_recovery(&self) -> bool {
        let live = self.replicas().filter(|id| self.is_live(*id));
        self.kind != ElectionKind::Unclean && live.count() < self.view.min_isr(self.topic)
    }

    pub(super) fn run(
        &self,
        comparison: &Comparison,
        decision: &mut Decision<Vec<LogComparison>>,
        now: Now,
    ) {
        // A broker may have died since its log was read, without being fenced yet.
        let is_responsive =
            |id: &_| (self.brokers.get(*id)).is_some_and(|it| it.is_responsive(now));
        let leader = comparison.choose(self.replicas().filter(is_responsive));
        debug_assert!(self.is_live(leader), "only live replicas have reports");
        let why = match comparison.is_last_known_leader {
            true => Reason::Unfenced,
            false => Reason::UncleanAllowed,
        };
        let change = elect(self.view, self.place, ElectionKind::Unclean, |id| {
            id == leader
        });
        let Some(change) = change else {
            return;
        };
        decision.change(self.place, self.partition, change, why);
        let logs = Vec::from_iter(self.replicas().map(|id| (id, comparison.position(id))));
        if logs.iter().any(|(_, position)| position.is_some()) {
            decision.response.push(LogComparison {
                place: self.place,
                topic: self.topic.name().to_owned(),
                logs,
                default_leader: comparison.default_leader,
                is_last_known_leader: comparison.is_last_known_leader,
                leader,
            });
        }
    }
}

/// When a live replica's log could first be read. Time in the queue does not count against a log
/// that has not had its first attempt.
fn readable_since(comparison: &Comparison, replica: BrokerId, probed: &ProbedBroker) -> Now {
    probed.changed_at.max(match comparison.has_failed(replica) {
        true => comparison.since,
        false => comparison.found_at,
    })
}

fn elect(
    view: &View<'_>,
    place: Place,
    kind: ElectionKind,
    is_candidate: impl Fn(BrokerId) -> bool,
) -> Option<Change> {
    let topic = view.image().topics().by_id(place.topic)?;
    let wanted = WantedChange::new(
        place,
        topic.partition(place.index)?,
        view.rules(topic, kind),
    );
    wanted.build(is_candidate, |broker| view.default_dir(broker))
}
