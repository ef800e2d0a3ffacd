//! Plans a drain, and recognizes the brokers that earlier drains have demoted.

mod ended;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

pub use self::record::{DrainReason, RestoreCondition};
use crate::assign::Problem;
use crate::planners::{prefer, prefer_eligible, require_other_broker};
use crate::{Cluster, Move, Operation, Partition, Plan, PlanError, State};

/// A broker appears drained if it is last in at least this percentage of its replica lists. Even
/// placement gives at most 50; the margin to 100 is for partitions created since the drain.
const DRAINED_PERCENT: usize = 80;

/// With fewer replica lists, a broker is too often last in most of them by chance.
const MIN_LISTS: usize = 10;

/// Creates a plan that moves all leadership off `brokers`. The plan puts these brokers last in
/// every replica list, and spreads their leaderships evenly over the other brokers.
///
/// All other partitions keep their leader. Brokers in `avoided`, brokers that lag or have a
/// [bad address](crate::View::may_lead), and brokers that [appear to be drained](drained_brokers)
/// already, take over only as a last resort. If all followers lag, the most advanced one does.
/// [Incomplete](Cluster::mark_incomplete) replicas come after all of these, and last in each list.
///
/// The plan also lists partitions that cannot move, and [`Plan::step`] gives the reason. `previous` is
/// the plan that this one will [supersede](Plan::supersede), if any.
pub fn drain(
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
    avoided: &BTreeSet<BrokerId>,
    previous: Option<&Plan>,
) -> Result<Plan, PlanError> {
    drain_selected(cluster, brokers, avoided, previous, |_, _| true)
}

/// Like [`drain`], but changes only the partitions whose topic name and index satisfy
/// `is_selected`. The leaders are evened out over the topics that have such a partition.
pub fn drain_selected(
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
    avoided: &BTreeSet<BrokerId>,
    previous: Option<&Plan>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Plan, PlanError> {
    cluster.require_brokers(avoided)?;
    require_other_broker(cluster, brokers)?;

    let already_drained = drained_brokers(cluster, previous);
    let cluster = selected_topics(cluster, brokers, &is_selected);

    let problem = Problem::new(&cluster, |name, partition, candidates| {
        let is_led = partition.leader.is_some_and(|id| brokers.contains(&id));
        if is_led && is_selected(name, partition.index) {
            candidates.extend(partition.in_sync().filter(|id| !brokers.contains(id)));

            // The strongest preference comes first.
            prefer(candidates, |&id| cluster.is_complete(name, partition, id));
            prefer(candidates, |id| !avoided.contains(id));
            prefer_eligible(candidates, &cluster, name, partition);
            prefer(candidates, |id| !already_drained.contains(id));
        }
    });
    let leaders = problem.even_out_counts(true, usize::MAX).leaders;

    let mut moves = Vec::new();
    for ((name, _, partition), leader) in cluster.partitions().zip(leaders) {
        let is_hosted = partition.replicas.iter().any(|id| brokers.contains(id));
        if is_hosted && is_selected(name, partition.index) {
            moves.extend(demote(&cluster, name, partition, brokers, leader));
        }
    }

    let operation = Operation::Drain(brokers.clone());
    Ok(Plan::new(&cluster, operation, moves))
}

/// Returns `cluster` with only the topics that have a selected partition.
fn selected_topics(
    cluster: &Cluster,
    drained: &BTreeSet<BrokerId>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Cluster {
    let mut selected = cluster.clone();
    selected.topics.retain(|name, topic| {
        topic
            .partitions
            .iter()
            .any(|partition| is_selected(name, partition.index))
    });

    // The metadata omits a leader that lacks the client's listener. If that may be a drained
    // broker, the partition must move.
    for topic in selected.topics.values_mut() {
        for partition in &mut topic.partitions {
            let drained_leader = cluster
                .possible_leaders(partition)
                .find(|id| drained.contains(id));
            partition.leader = drained_leader.or(partition.leader);
        }
    }

    selected
}

/// Returns the move that puts the `drained` brokers last, and makes `successor` the leader if one
/// of them leads, or if the preferred replica is drained or incomplete. Returns `None` if the
/// partition needs no change.
fn demote(
    cluster: &Cluster,
    name: &SmallString,
    partition: &Partition,
    drained: &BTreeSet<BrokerId>,
    successor: Option<BrokerId>,
) -> Option<Move> {
    let mut change = Move::new(name, &cluster.topics[name], partition);

    // A new order would replace the running reassignment. The plan only lists the partition.
    if partition.reassigning {
        return Some(change);
    }

    let is_leader = partition.leader.is_some_and(|id| drained.contains(&id));
    let preferred = partition.replicas[0];
    let is_unfit = drained.contains(&preferred) || !cluster.is_complete(name, partition, preferred);

    change.target.sort_by_key(|id| drained.contains(id));
    if let Some(successor) = successor.filter(|id| !drained.contains(id))
        && (is_leader || is_unfit)
    {
        change = change.led_by(successor);
    }

    // A failover should rather return to a drained broker than delete records.
    change.target[1..].sort_by_key(|&id| !cluster.is_complete(name, partition, id));

    let is_needed = is_leader || change.reorders();
    is_needed.then_some(change)
}

/// Returns the live brokers that appear to be drained already. Kafka does not record drains, so
/// this is inferred from the lists of replicated partitions: such a broker is first in none of
/// them, or has ten or more and is last in at least 80% of those, not counting other drained
/// brokers.
///
/// Changes made by the `previous` plan are ignored, so that a resumed drain gets the same result as
/// its first run.
pub fn drained_brokers(cluster: &Cluster, previous: Option<&Plan>) -> BTreeSet<BrokerId> {
    drained_among(cluster.brokers.keys().copied().collect(), cluster, previous)
}

fn drained_among(
    brokers: BTreeSet<BrokerId>,
    cluster: &Cluster,
    previous: Option<&Plan>,
) -> BTreeSet<BrokerId> {
    let originals: BTreeMap<_, _> = previous
        .into_iter()
        .filter(|plan| plan.state != State::Restored)
        .flat_map(Plan::moves)
        .filter(|change| !change.restored && change.locate(cluster).is_ok())
        .map(|change| ((&change.topic, change.partition), &change.original))
        .collect();

    let lists: Vec<_> = cluster
        .partitions()
        .map(|(name, _, partition)| {
            let original = originals.get(&(name, partition.index)).copied();
            original.unwrap_or(&partition.replicas)
        })
        .filter(|list| list.len() > 1)
        .collect();

    let mut never_first = brokers.clone();
    for list in &lists {
        never_first.remove(&list[0]);
    }

    // Only the latest drain leaves its broker last, so each pass uncovers the drain before it.
    let mut demoted = BTreeSet::new();
    let mut latest = usually_last(&lists, &demoted);
    while !latest.is_empty() {
        demoted.append(&mut latest);
        latest = usually_last(&lists, &demoted);
    }
    demoted.retain(|id| brokers.contains(id));

    &never_first | &demoted
}

/// Returns the brokers that are last in most of their lists, once `ignored` are removed from them.
fn usually_last(lists: &[&Vec<BrokerId>], ignored: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    #[derive(Default)]
    struct Count {
        lists: usize,
        last: usize,
    }

    let mut counts = BTreeMap::<BrokerId, Count>::new();
    for list in lists {
        let replicas = list.iter().filter(|id| !ignored.contains(id));
        if replicas.clone().count() < 2 {
            continue;
        }

        for (distance_from_end, &id) in replicas.rev().enumerate() {
            let count = counts.entry(id).or_default();
            count.lists += 1;
            count.last += usize::from(distance_from_end == 0);
        }
    }

    counts.retain(|_, count| {
        count.lists >= MIN_LISTS && count.last * 100 >= count.lists * DRAINED_PERCENT
    });
    counts.into_keys().collect()
}

impl Cluster {
    /// Returns the brokers that [appear to be drained](drained_brokers), and that a balance would
    /// give leadership once they are in sync. With few partitions, a broker can lead none without a
    /// drain.
    pub fn unrestored_brokers(&self) -> BTreeSet<BrokerId> {
        // A broker under maintenance may still be down, or catching up.
        let mut drained = drained_among(self.broker_ids(), self, None);
        if drained.is_empty() {
            return drained;
        }

        let problem = Problem::new(self, |_, partition, candidates| {
            candidates.extend(&partition.replicas);
        });
        let balanced = problem.even_out_counts(false, usize::MAX).leaders;

        drained.retain(|&id| {
            let share = balanced
                .iter()
                .filter(|&&leader| leader == Some(id))
                .count();

            // A broker that is down regains its preferred partitions without a balance.
            let held = self.partitions().filter(|(.., partition)| {
                partition.leader == Some(id) || partition.preferred_leader() == Some(id)
            });
            share > held.count()
        });
        drained
    }

    /// Whether `broker` is the preferred leader of a replicated partition, so that Kafka's
    /// automatic rebalancer can elect it.
    pub fn prefers(&self, broker: BrokerId) -> bool {
        self.partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas[0] == broker)
    }
}
