//! Plans a drain. `inference` recognizes the brokers that earlier drains have demoted.
//!
//! Every list has three parts: the ordinary replicas, then the drained ones, and then the
//! [unfit](crate::Unfit) ones. A failover should rather return to a drained broker than delete
//! records.

mod demotion;
pub(super) mod inference;
mod inferred;
mod record;
mod stale;

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

pub use self::inference::{drained_by_order, staying_behind};
pub use self::record::{DrainReason, RestoreCondition};
use crate::leaders::assign::Problem;
use crate::leaders::planners::{prefer, prefer_eligible, require_other_broker};
use crate::leaders::share::scope_of;
use crate::policy::Evidence;
use crate::{Cluster, Move, Operation, Partition, Plan, PlanError};

/// Creates a plan that moves all leadership off `brokers`. The plan puts these brokers last in
/// every replica list, and spreads their leaderships evenly over the other brokers. It compares
/// nothing; `Drain::plan` in `klamm-client` does, and then calls this planner.
///
/// All other partitions keep their leader. Brokers in `avoided`, brokers that lag or have a
/// [bad address](crate::View::may_lead), and brokers that [appear to be drained](drained_by_order)
/// already, take over only as a last resort. If all followers lag, the most advanced one does.
/// [Unfit](Cluster::unfit) replicas come after all of these, and last in each list.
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
    Ok(Planner::new(cluster, brokers, avoided, previous, is_selected)?.plan())
}

struct Planner<'a, S> {
    /// Only the topics that have a selected partition.
    cluster: Cluster,
    brokers: &'a BTreeSet<BrokerId>,
    avoided: &'a BTreeSet<BrokerId>,
    already_drained: BTreeSet<BrokerId>,
    /// Those that another host may have refused.
    behind: BTreeSet<BrokerId>,
    /// Whether an earlier run has begun to drain the same brokers.
    is_repeated: bool,
    is_selected: S,
}

impl<'a, S: Fn(&str, i32) -> bool> Planner<'a, S> {
    fn new(
        cluster: &Cluster,
        brokers: &'a BTreeSet<BrokerId>,
        avoided: &'a BTreeSet<BrokerId>,
        previous: Option<&Plan>,
        is_selected: S,
    ) -> Result<Self, PlanError> {
        cluster.require_brokers(avoided)?;
        require_other_broker(cluster, brokers)?;

        Ok(Self {
            cluster: selected_topics(cluster, brokers, &is_selected),
            brokers,
            avoided,
            already_drained: drained_by_order(cluster, previous),
            behind: inference::staying_behind_before(cluster, previous),
            is_repeated: previous.is_some_and(|plan| plan.drained().is_superset(brokers)),
            is_selected,
        })
    }

    /// Evens out the leaders among the best successors of each partition.
    fn plan(&self) -> Plan {
        let Self {
            cluster, brokers, ..
        } = self;

        let problem = Problem::new(cluster, |name, partition, candidates| {
            let is_led = partition.leader.is_some_and(|id| brokers.contains(&id));
            if !is_led || !(self.is_selected)(name, partition.index) {
                return;
            }
            candidates.extend(partition.in_sync().filter(|id| !brokers.contains(id)));

            // During an outage, any unfit replica may lead, except one with a harmful setting.
            let evidence = |&id: &BrokerId| cluster.unfit.evidence(name, partition.index, id);
            prefer(candidates, |id| evidence(id).is_none());
            prefer(candidates, |id| {
                evidence(id) != Some(Evidence::HarmfulSetting)
            });
            self.prefer_best(name, partition, candidates);
        });
        let leaders = problem.even_out_counts(true, usize::MAX).leaders;

        let mut moves = Vec::new();
        for ((name, _, partition), leader) in cluster.partitions().zip(leaders) {
            let is_hosted = partition.replicas.iter().any(|id| brokers.contains(id));
            if is_hosted && (self.is_selected)(name, partition.index) {
                moves.extend(self.demote(name, partition, leader));
            }
        }

        let mut plan = Plan::new(cluster, Operation::Drain((*brokers).clone()), moves);
        plan.topics = scope_of(cluster, |name, partition| {
            let is_hosted = partition.replicas.iter().any(|id| brokers.contains(id));
            is_hosted && (self.is_selected)(name, partition.index)
        });
        plan
    }

    /// The strongest preference comes first.
    fn prefer_best(
        &self,
        name: &SmallString,
        partition: &Partition,
        candidates: &mut Vec<BrokerId>,
    ) {
        prefer(candidates, |id| !self.avoided.contains(id));
        prefer(candidates, |id| !self.behind.contains(id));
        prefer_eligible(candidates, &self.cluster, name, partition);
        prefer(candidates, |id| !self.already_drained.contains(id));
    }

    /// Returns the move that puts the drained brokers last, and makes `successor` the leader if one
    /// of them leads, or if the preferred replica is drained or unfit. Returns `None` if the
    /// partition needs no change.
    fn demote(
        &self,
        name: &SmallString,
        partition: &Partition,
        successor: Option<BrokerId>,
    ) -> Option<Move> {
        let mut change = Move::new(name, &self.cluster.topics[name], partition);

        // A new order would replace the running reassignment. The plan only lists the partition.
        if partition.reassigning {
            return Some(change);
        }

        let is_drained = |id: &BrokerId| self.brokers.contains(id);
        let is_unfit = |&id: &BrokerId| self.cluster.unfit.contains(name, partition.index, id);
        let is_leader = partition.leader.iter().any(is_drained);
        let preferred = partition.replicas[0];
        let needs_successor = is_leader || is_drained(&preferred) || is_unfit(&preferred);

        // A later drain stays behind this one, because its restore expects that list. Only an unfit
        // broker must pass it.
        let is_demoted = |id: &BrokerId| {
            let is_avoided = self.avoided.contains(id) || self.already_drained.contains(id);
            is_drained(id) || is_avoided || is_unfit(id)
        };
        let mut tail = partition.replicas.iter().skip_while(|id| !is_drained(id));
        let drains_unfit = partition
            .replicas
            .iter()
            .any(|id| is_drained(id) && is_unfit(id));
        if self.is_repeated && !needs_successor && !drains_unfit && tail.all(is_demoted) {
            return None;
        }

        change.target.sort_by_key(is_drained);
        if let Some(successor) = successor.filter(|id| needs_successor && !is_drained(id)) {
            change = change.led_by(successor);
            change.was_down = !is_drained(&preferred) && self.cluster.is_down(partition, preferred);
        }
        change.sort_followers(&self.cluster.unfit);

        let is_needed = is_leader || change.reorders();
        is_needed.then_some(change)
    }
}

impl Plan {
    /// Returns a move to another fit replica for each partition that this drain has given to one of
    /// the `rivals`, which are being drained too.
    pub fn moves_off_rivals(&self, rivals: &BTreeSet<BrokerId>, cluster: &Cluster) -> Vec<Move> {
        let mut moves = Vec::new();
        for old in self.moves.iter().filter(|old| old.elect) {
            let Ok(partition) = old.locate(cluster) else {
                continue;
            };
            if !rivals.contains(&partition.replicas[0]) {
                continue;
            }

            let successor = partition.in_sync().find(|&id| {
                !rivals.contains(&id)
                    && !self.drains(id)
                    && !cluster.unfit.contains(&old.topic, old.partition, id)
            });
            let change = Move::new(&old.topic, &cluster.topics[&old.topic], partition);
            moves.extend(successor.map(|id| change.led_by(id)));
        }
        moves
    }

    /// Adds those of `moves` whose partitions this plan does not reorder yet, or has restored.
    pub fn add_moves(&mut self, mut moves: Vec<Move>) {
        let added: BTreeSet<_> = moves.iter().map(Move::id).collect();
        self.moves.retain(|change| {
            let is_replaceable = change.restored || change.only_elects();
            !is_replaceable || !added.contains(&change.id())
        });

        let planned: BTreeSet<_> = self.moves.iter().map(Move::id).collect();
        moves.retain(|change| !planned.contains(&change.id()));
        self.moves.extend(moves);
    }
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

impl Cluster {
    /// Whether `broker` is the preferred leader of a replicated partition, so that Kafka's
    /// automatic rebalancer can elect it.
    pub fn prefers(&self, broker: BrokerId) -> bool {
        self.partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas[0] == broker)
    }
}
