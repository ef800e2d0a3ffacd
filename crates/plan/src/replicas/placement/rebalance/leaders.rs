//! Reorders replicas, so that a rebalance leaves no trace that looks like a drain.
//!
//! Followers move first, so a broker that receives many replicas leads few of them. Other commands
//! would take it for [drained](drained_by_order), and keep leadership away from it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::Context;
use crate::replicas::placement::leaderships::share_leaderships;
use crate::{Cluster, drained_by_order};

/// A broker that still appears to be drained is put first in one of this many lists at a time.
const PROMOTION_STEP: usize = 20;
/// Five rounds suffice for one broker. The limit ends a contest for too few partitions.
const MAX_ROUNDS: usize = 12;
/// A broker that leads nothing is new, and not drained, if it is in at most this many lists, and if
/// the mean broker is in `NEW_BROKER_DIVISOR` times as many. So few lists prove no drain.
const MAX_NEW_BROKER_LISTS: usize = 3;
const NEW_BROKER_DIVISOR: usize = 5;

/// The brokers that lead nothing before the rebalance, or almost nothing.
pub(super) struct Roles {
    pub(super) drained: BTreeSet<BrokerId>,
    /// Those that have hardly any replica that a drain could have reordered.
    pub(super) new: BTreeSet<BrokerId>,
}

/// The replicated partitions of one broker.
#[derive(Clone, Copy, Default)]
struct Counts {
    lists: usize,
    /// The lists in which it is first.
    first: usize,
}

impl Roles {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let mut lists: BTreeMap<_, usize> = BTreeMap::new();
        for &id in replicated_lists(cluster).flatten() {
            *lists.entry(id).or_default() += 1;
        }
        let mean = lists.values().sum::<usize>() / cluster.brokers.len().max(1);
        let most = MAX_NEW_BROKER_LISTS.min(mean / NEW_BROKER_DIVISOR);

        let (new, drained) = drained_by_order(cluster, None)
            .into_iter()
            .partition(|id| lists.get(id).is_none_or(|&count| count <= most));
        Self { drained, new }
    }
}

/// Gives their share of the preferred leaders to the brokers that are new, and to those that
/// newly appear to be drained in `cluster`.
pub(super) fn assign(context: &Context<'_>, cluster: &mut Cluster) {
    let newly_drained =
        |cluster: &Cluster| &drained_by_order(cluster, None) - &context.roles.drained;

    // While a new broker leads nothing, the others in its lists can appear to be drained too.
    // They must still give it its share.
    share(
        context,
        cluster,
        &context.roles.new - &context.avoided.excluded,
    );
    share(context, cluster, newly_drained(cluster));

    // The share is too small for a broker with far more replicas than others, as in a small rack.
    for _ in 0..MAX_ROUNDS {
        let mut has_promoted = false;
        for id in &newly_drained(cluster) - &context.avoided.brokers {
            has_promoted |= promote(context, cluster, id);
        }
        if !has_promoted {
            return;
        }
    }
}

fn share(context: &Context<'_>, cluster: &mut Cluster, mut receivers: BTreeSet<BrokerId>) {
    receivers
        .retain(|&id| context.view.accepts_replicas(id) && !context.avoided.brokers.contains(&id));
    if receivers.is_empty() {
        return;
    }

    share_leaderships(
        context.view,
        cluster,
        &receivers,
        |name, _| context.avoided.topics.contains(name),
        context.is_selected,
    );
}

/// Puts a broker first in some of its lists, and returns whether there was any.
fn promote(context: &Context<'_>, cluster: &mut Cluster, id: BrokerId) -> bool {
    let mut counts: BTreeMap<_, Counts> = BTreeMap::new();
    for list in replicated_lists(cluster) {
        counts.entry(list[0]).or_default().first += 1;
        for &replica in list {
            counts.entry(replica).or_default().lists += 1;
        }
    }
    let own = counts.get(&id).copied().unwrap_or_default();

    let mut candidates = 0_usize;
    for (name, topic) in &mut cluster.topics {
        for partition in &mut topic.partitions {
            let is_follower = partition.replicas.iter().skip(1).any(|&other| other == id);
            let may_lead = is_follower && partition.isr.contains(&id);
            if !may_lead || !context.is_movable(name, partition) {
                continue;
            }

            // The present leader must not appear to be drained instead, or take the place back.
            let leader = counts.entry(partition.replicas[0]).or_default();
            let is_first_more_often = leader.first * own.lists > own.first * leader.lists;
            if leader.first < 2 || !is_first_more_often {
                continue;
            }
            if candidates.is_multiple_of(PROMOTION_STEP) {
                leader.first -= 1;
                partition.replicas.sort_by_key(|&other| other != id);
            }
            candidates += 1;
        }
    }
    candidates > 0
}

fn replicated_lists(cluster: &Cluster) -> impl Iterator<Item = &Vec<BrokerId>> {
    cluster
        .partitions()
        .map(|(.., partition)| &partition.replicas)
        .filter(|list| list.len() > 1)
}
