//! Plans a drain. `inference` recognizes the brokers that earlier drains have demoted.

mod ended;
pub(super) mod inference;
mod record;

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

pub use self::inference::drained_by_order;
pub use self::record::{DrainReason, RestoreCondition};
use crate::leaders::assign::Problem;
use crate::leaders::planners::{prefer, prefer_eligible, require_other_broker};
use crate::{Cluster, Move, Operation, Partition, Plan, PlanError};

/// Creates a plan that moves all leadership off `brokers`. The plan puts these brokers last in
/// every replica list, and spreads their leaderships evenly over the other brokers.
///
/// All other partitions keep their leader. Brokers in `avoided`, brokers that lag or have a
/// [bad address](crate::View::may_lead), and brokers that [appear to be drained](drained_by_order)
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

    let already_drained = drained_by_order(cluster, previous);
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

impl Cluster {
    /// Whether `broker` is the preferred leader of a replicated partition, so that Kafka's
    /// automatic rebalancer can elect it.
    pub fn prefers(&self, broker: BrokerId) -> bool {
        self.partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas[0] == broker)
    }
}
