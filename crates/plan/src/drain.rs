//! Plans a drain, and recognizes the brokers that earlier drains have demoted.

mod record;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

pub use self::record::{DrainReason, RestoreCondition};
use crate::assign::Problem;
use crate::planners::{prefer, prefer_eligible, require_other_broker};
use crate::{Cluster, Goal, Move, Operation, Plan, PlanError, State};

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
/// already, take over only as a last resort. If all followers lag, the most advanced one does. The
/// plan also lists partitions that cannot move, and [`Plan::step`] gives the reason. `previous` is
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
    let demoted = drained_brokers(cluster, previous);
    let mut selected = cluster.clone();
    selected
        .topics
        .retain(|name, topic| topic.partitions.iter().any(|p| is_selected(name, p.index)));
    for partition in selected.topics.values_mut().flat_map(|t| &mut t.partitions) {
        let drained = cluster
            .possible_leaders(partition)
            .find(|id| brokers.contains(id));
        partition.leader = drained.or(partition.leader);
    }
    let cluster = selected;
    let problem = Problem::new(&cluster, |name, partition, candidates| {
        if partition.leader.is_some_and(|id| brokers.contains(&id))
            && is_selected(name, partition.index)
        {
            candidates.extend(partition.in_sync().filter(|id| !brokers.contains(id)));
            prefer(candidates, |id| !avoided.contains(id));
            prefer_eligible(candidates, &cluster, name, partition);
            prefer(candidates, |id| !demoted.contains(id));
        }
    });
    let leaders = problem.solve(Goal::BrokersThenTopics, None).leaders;

    let mut moves = Vec::new();
    for ((name, topic, partition), leader) in cluster.partitions().zip(leaders) {
        let is_hosted = partition.replicas.iter().any(|id| brokers.contains(id));
        if !is_hosted || !is_selected(name, partition.index) {
            continue;
        }
        let mut change = Move::new(name, topic, partition);
        if partition.reassigning {
            moves.push(change);
            continue;
        }
        let is_leader = partition.leader.is_some_and(|id| brokers.contains(&id));
        let is_preferred = brokers.contains(&partition.replicas[0]);
        change.target.sort_by_key(|id| brokers.contains(id));
        if let Some(leader) = leader.filter(|id| !brokers.contains(id))
            && (is_leader || is_preferred)
        {
            change = change.led_by(leader);
        }
        if is_leader || change.reorders() {
            moves.push(change);
        }
    }
    Ok(Plan::new(
        &cluster,
        Operation::Drain(brokers.clone()),
        moves,
    ))
}

/// Returns the live brokers that appear to be drained already. Kafka does not record drains, so
/// this is inferred from the lists of replicated partitions: such a broker is first in none of
/// them, or has ten or more and is last in at least 80% of those, not counting other drained
/// brokers.
///
/// Changes made by the `previous` plan are ignored, so that a resumed drain gets the same result as
/// its first run.
pub fn drained_brokers(cluster: &Cluster, previous: Option<&Plan>) -> BTreeSet<BrokerId> {
    let originals: BTreeMap<_, _> = previous
        .into_iter()
        .filter(|plan| plan.state != State::Restored)
        .flat_map(Plan::moves)
        .filter(|change| !change.restored && change.locate(cluster).is_ok())
        .map(|change| ((&change.topic, change.partition), &change.original))
        .collect();
    let lists: Vec<_> = cluster
        .partitions()
        .map(|(name, _, p)| originals.get(&(name, p.index)).map_or(&p.replicas, |o| *o))
        .filter(|list| list.len() > 1)
        .collect();
    let mut drained: BTreeSet<_> = cluster.brokers.keys().copied().collect();
    for list in &lists {
        drained.remove(&list[0]);
    }
    // Only the latest drain leaves its broker last, so each pass uncovers the drain before it.
    let mut latest = usually_last(&lists, &BTreeSet::new());
    let mut demoted = BTreeSet::new();
    while !latest.is_empty() {
        demoted.append(&mut latest);
        latest = usually_last(&lists, &demoted);
    }
    drained.extend(demoted.iter().filter(|id| cluster.brokers.contains_key(id)));
    drained
}

/// Returns the brokers that are last in most of their lists, once `ignored` are removed from them.
fn usually_last(lists: &[&Vec<BrokerId>], ignored: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let mut counts = BTreeMap::<BrokerId, (usize, usize)>::new();
    for list in lists {
        let replicas = list.iter().filter(|id| !ignored.contains(id));
        if replicas.clone().count() > 1 {
            for (position, &id) in replicas.rev().enumerate() {
                let (last, all) = counts.entry(id).or_default();
                *last += usize::from(position == 0);
                *all += 1;
            }
        }
    }
    counts.retain(|_, (last, all)| *all >= MIN_LISTS && *last * 100 >= *all * DRAINED_PERCENT);
    counts.into_keys().collect()
}

impl Cluster {
    /// Whether `broker` is the preferred leader of a replicated partition, so that Kafka's automatic
    /// rebalancer can elect it. This method is only for `klamm-cli`.
    #[doc(hidden)]
    pub fn prefers(&self, broker: BrokerId) -> bool {
        self.partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas[0] == broker)
    }
}
