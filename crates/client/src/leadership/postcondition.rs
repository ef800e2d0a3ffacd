//! The last check of a paced run, of a step of a roll, and of a reassignment. Their success is a
//! claim about what applications see: the elected partitions commit, and their groups have
//! coordinators.

use std::collections::BTreeSet;

use klamm_plan::{Partition, StalledLink, Unverified, View};
use klamm_protocol::SmallString;

use super::read::coordinators::{OFFSETS_TOPIC, find_dead_coordinators};
use super::read::view::evidence_timeout;
use super::{LeadershipError, read_min_isr};
use crate::{Admin, BrokerId, TopicPartition};

/// The min ISR of a topic for which neither its own value nor the brokers' default can be read.
const ASSUMED_MIN_ISR: usize = 2;

/// Fails if a partition that `counts` cannot commit behind a stalled link, or has a dead coordinator.
/// `view` must have measured replication since the last election.
///
/// Returns the other stalled links and the coordinators that could not be tested. They are warnings,
/// even for a strict run.
pub(super) async fn verify(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Vec<Unverified>, LeadershipError> {
    let mut warnings = Vec::from_iter(require_commits(admin, view, &counts).await?);
    warnings.extend(require_coordinators(admin, view, &counts).await?);
    warnings.extend(view.stalled_links.iter().map(warning));
    Ok(warnings)
}

/// Fails if a partition that `counts` has a dead coordinator. Returns those that were not tested.
async fn require_coordinators(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Vec<Unverified>, LeadershipError> {
    let partition = |index| view.cluster.partition(OFFSETS_TOPIC, index);
    let counts = |index| partition(index).is_some_and(|it| counts(&OFFSETS_TOPIC.into(), it));
    let window = view.stall_window(evidence_timeout(admin));
    let coordinators = find_dead_coordinators(admin, view, counts, window).await;
    let dead = (coordinators.dead.iter()).find_map(|&it| Some((it, partition(it)?.leader?)));
    dead.map_or(Ok(coordinators.notes), |(index, broker)| {
        let cause = format!(
            "it returns NOT_COORDINATOR for the groups of {OFFSETS_TOPIC}-{index}, which it has \
             probably failed to load"
        );
        Err(LeadershipError::NotServing { broker, cause })
    })
}

/// Fails if a partition that `counts` cannot commit behind a stalled link. Returns one that waits for
/// a faulty or throttled follower, whose link no sample can test.
pub(super) async fn require_commits(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Option<Unverified>, LeadershipError> {
    // Only these topics need their min ISRs.
    let at_risk = view.cluster.partitions().filter(|&(name, _, it)| {
        let is_blocked = view.blocking_link(name, it, usize::MAX).is_some();
        (is_blocked || awaited_follower(view, it, usize::MAX).is_some()) && counts(name, it)
    });
    let topics = BTreeSet::from_iter(at_risk.map(|(name, ..)| name.as_str()));
    if topics.is_empty() {
        return Ok(None);
    }
    let (view, mut warning) = (with_min_isrs(admin, view, &topics).await, None);
    for (name, topic, it) in (view.cluster.partitions()).filter(|(name, _, it)| counts(name, it)) {
        let min_isr = view.cluster.min_isr(topic, it, it.leader);
        let partition = TopicPartition::new(name.clone(), it.index);
        if let Some(link) = view.blocking_link(name, it, min_isr) {
            return Err(LeadershipError::Stalled {
                partition,
                leader: link.leader,
                follower: link.follower,
                waited: view.stall_window(evidence_timeout(admin)),
            });
        }
        if let Some(id) = awaited_follower(&view, it, min_isr) {
            let subject = format!("that {partition} commits records");
            let reason = format!("it waits for broker {id}, which is faulty or throttled");
            warning.get_or_insert(Unverified::new(Some(id), subject, reason));
        }
    }
    Ok(warning)
}

fn awaited_follower(view: &View, partition: &Partition, min_isr: usize) -> Option<BrokerId> {
    let (leader, isr) = (partition.leader?, &partition.reported_isr);
    let mut followers = partition
        .replicas
        .iter()
        .copied()
        .filter(|&id| id != leader);
    followers.find(|id| {
        view.brokers
            .get(id)
            .is_some_and(|it| match isr.contains(id) {
                true => !it.status.is_usable(),
                false => it.is_throttled && isr.len() < min_isr,
            })
    })
}

/// Returns the part of `view` with `topics`. In ZooKeeper mode, a request for their configurations
/// could block a request handler, so they get the brokers' default.
async fn with_min_isrs(admin: &Admin, view: &View, topics: &BTreeSet<&str>) -> View {
    let mut view = view.clone();
    view.retain_topics(|name| topics.contains(name));
    // A faulty broker would only delay the read.
    (view.cluster.addresses)
        .retain(|id, _| view.brokers.get(id).is_some_and(|it| it.status.responds()));
    if view.uses_zookeeper || read_min_isr(admin, &mut view.cluster).await.is_err() {
        let defaults = view.brokers.values().filter_map(|it| it.default_min_isr);
        let default = defaults.max().unwrap_or(ASSUMED_MIN_ISR);
        for topic in view.cluster.topics.values_mut() {
            topic.min_isr = topic.min_isr.max(default);
        }
    }
    view
}

fn warning(link: &StalledLink) -> Unverified {
    let subject = format!("that every partition of broker {} commits", link.leader);
    Unverified::new(Some(link.leader), subject, link)
}
