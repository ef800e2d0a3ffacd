//! Periodic preferred and unclean leader elections.

use klamm_metadata::{Partition, Place};

use crate::{Decision, ElectionKind, Reason, View, WantedChange};

#[cfg(test)]
mod tests;

/// The maximum number of leader elections in one run of a periodic task, as in Apache Kafka.
pub const MAX_ELECTIONS_PER_ROUND: usize = 1000;

/// Runs up to `max_elections` preferred leader elections (`auto.leader.rebalance.enable`). The
/// returned `response` is true if the limit was reached, in which case the caller should call this
/// function again immediately.
pub fn rebalance(view: &View<'_>, max_elections: usize) -> Decision<bool> {
    let places = view.image().topics().off_preferred();
    elect(
        view,
        places,
        ElectionKind::Preferred,
        Reason::Rebalance,
        max_elections,
    )
}

/// Runs up to `max_elections` unclean elections for leaderless partitions whose topics allow them.
/// The returned `response` is true if the limit was reached, in which case the caller should call
/// this function again immediately.
pub fn elect_uncleanly(view: &View<'_>, max_elections: usize) -> Decision<bool> {
    let topics = view.image().topics();
    let allowed = topics.leaderless().filter(|(place, _)| {
        let topic = topics.by_id(place.topic);
        topic.is_some_and(|topic| view.allows_unclean_elections(topic))
    });
    elect(
        view,
        allowed,
        ElectionKind::Unclean,
        Reason::UncleanAllowed,
        max_elections,
    )
}

pub(crate) fn elect<'a>(
    view: &View<'_>,
    places: impl Iterator<Item = (Place, &'a Partition)>,
    kind: ElectionKind,
    why: Reason,
    max_elections: usize,
) -> Decision<bool> {
    let mut decision = Decision::answer(false);
    // Skip partitions that are waiting for an early-fenced broker.
    for (place, partition) in places.filter(|(_, partition)| !view.awaits(partition)) {
        if decision.records.len() >= max_elections {
            decision.response = true;
            break;
        }
        let topic = view.image().topics().by_id(place.topic);
        let topic = topic.expect("indexed partitions belong to known topics");
        let kind = view.unless_compared(kind, partition);
        let change = WantedChange::new(place, partition, view.rules(topic, kind)).build(
            |broker| view.is_live(partition, broker),
            |broker| view.default_dir(broker),
        );
        if let Some(change) = change {
            decision.change(place, partition, change, why);
        }
    }
    decision
}
