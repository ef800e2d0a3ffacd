//! Plans the restore of brokers whose drain has no file on this host.
//!
//! The result is a drain as it could have been made. Its targets are the present lists, and its
//! originals give each broker its share of the preferred leaders and of the follower positions.
//! No leader moves between other brokers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::inference::{MIN_LISTS, drained_among, staying_behind, staying_behind_before};
use crate::leaders::share::{Offer, choose, lists_of, prefers, scope_of, share_of};
use crate::{Cluster, Move, Operation, Plan, PlanError, State, Topic};

/// A broker that lacks this percentage of its share is not merely last in a small topic by chance.
const LACKING_PERCENT: usize = 20;

/// The topics of which a restore gives its broker a share.
#[derive(Clone, Copy)]
enum Covered<'a> {
    All,
    /// Those in which it is last in every list, unless that may be chance.
    Demoted,
    /// Those of these in which it is last in every list.
    Topics(&'a BTreeSet<String>),
}

impl Cluster {
    /// Returns the brokers that a demotion has put last in some topics, each with those topics. A
    /// demotion for a setting omits the topics that have their own value, so its broker need not
    /// [stay behind](staying_behind).
    ///
    /// Such a broker has [unfit](Self::unfit) replicas there, and is last in every list. That costs it
    /// a whole leader in one topic, and its restore would return some.
    pub fn demoted_in_topics(&self) -> BTreeMap<BrokerId, BTreeSet<String>> {
        let mut affected = BTreeMap::<BrokerId, BTreeSet<_>>::new();
        for ((topic, _), broker, _) in self.unfit.iter() {
            affected.entry(broker).or_default().insert(topic);
        }

        let mut demoted = BTreeMap::new();
        for (broker, names) in affected {
            let mut topics = BTreeSet::new();
            let mut lacks_leader = false;
            for (name, topic) in names
                .iter()
                .filter_map(|&name| self.topics.get_key_value(name))
            {
                if is_always_last(broker, topic) {
                    topics.insert(name.to_string());
                    lacks_leader |= share_of(lists_of(broker, &topic.partitions)) >= 1.0;
                }
            }

            let empty = BTreeSet::new();
            if lacks_leader && !share_moves(self, broker, Covered::Demoted, &empty).is_empty() {
                demoted.insert(broker, topics);
            }
        }
        demoted
    }
}

impl Plan {
    /// Returns an applied drain of `brokers`, whose restore returns their leadership. It is
    /// [restored](State::Restored) if they are not drained. `cluster` must have all topics.
    ///
    /// A broker that one of the `records` drains, as with its rack, gets the recorded positions. Any
    /// other gets its share of each topic. If it does not [appear drained](crate::drained_by_order),
    /// that holds only for the topics in which it is last in every list. It also gets its share of
    /// the topics in which the record has [found it demoted](Self::note_demoted_topics). The plan
    /// has the evidence of all `records` against its brokers.
    pub fn infer_drain(
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        records: &[Self],
    ) -> Result<Self, PlanError> {
        cluster.require_brokers(brokers)?;
        let behind = staying_behind(cluster);
        let drained = &drained_among(cluster.broker_ids(), cluster, None) | &behind;

        let mut restored = cluster.clone();
        for &broker in brokers {
            let can_return =
                |record: &&Self| record.holds_back(broker) && !record.repeats_demotion(cluster);
            let record = records.iter().find(can_return);
            let recorded = record.map(|plan| plan.moves_that_return(&[broker].into(), &restored));
            let is_recorded = recorded.as_ref().is_some_and(|moves| !moves.is_empty());
            undo(&mut restored, recorded.unwrap_or_default());

            let covered = match record.filter(|_| is_recorded) {
                Some(plan) => Covered::Topics(&plan.demoted_topics),
                None if drained.contains(&broker) => Covered::All,
                None => Covered::Demoted,
            };
            let moves = share_moves(&restored, broker, covered, &(&behind - &[broker].into()));
            undo(&mut restored, moves);
        }

        let mut moves = Vec::new();
        for ((name, topic, now), (.., then)) in cluster.partitions().zip(restored.partitions()) {
            moves.extend(Move::new(name, topic, now).applied_to(then.replicas.clone()));
        }

        let mut plan = Self::new(cluster, Operation::Drain(brokers.clone()), moves);
        plan.state = if plan.moves.is_empty() {
            State::Restored
        } else {
            State::Applied
        };
        plan.is_inferred = true;
        plan.topics = scope_of(cluster, |_, partition| {
            partition.replicas.iter().any(|id| brokers.contains(id))
        });
        for (broker, refusal) in records.iter().flat_map(|record| record.refusals.iter()) {
            if brokers.contains(&broker) {
                plan.refusals.record(broker, refusal);
            }
        }
        plan.unselected_leaders = plan.count_unselected_leaders(cluster);
        Ok(plan)
    }

    /// Returns the drain that `restore` undoes for `brokers`: the `stored` plan of their default
    /// file, or else an [inferred](Self::infer_drain) one.
    pub fn drain_to_restore(
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        stored: Option<&Self>,
        records: &[Self],
    ) -> Result<Self, PlanError> {
        let unrestored = stored.filter(|plan| !plan.drained().is_empty());
        if let Some(plan) = unrestored.filter(|plan| !plan.needs_inference(cluster)) {
            return Ok(plan.clone());
        }

        let mut inferred = Self::infer_drain(cluster, brokers, records)?;
        if let Some(stored) = stored {
            inferred.refusals.add(&stored.refusals);
        }

        // An empty drain can still hold the evidence that only its restore ends.
        match unrestored {
            Some(plan) if inferred.moves.is_empty() => Ok(plan.clone()),
            _ => Ok(inferred),
        }
    }

    /// Whether the restore of this drain would leave an earlier demotion of a refused broker in
    /// effect. Without evidence, the broker may only ever have followed.
    fn needs_inference(&self, cluster: &Cluster) -> bool {
        let is_refused = !self.refused_brokers().is_empty();
        let has_only_evidence = is_refused && self.reorderings().next().is_none();
        has_only_evidence || !self.demoted_topics.is_empty() || self.repeats_demotion(cluster)
    }

    /// Records the `topics` in which this drain has found its broker
    /// [demoted](Cluster::demoted_in_topics). Their present lists are not the ones to restore.
    pub fn note_demoted_topics(&mut self, topics: BTreeSet<String>) {
        self.demoted_topics.extend(topics);
    }

    /// Whether this plan has refused a broker that an earlier demotion had left without leaders. Its
    /// restore would return none, so the broker needs an [inferred](Self::infer_drain) one.
    pub fn repeats_demotion(&self, cluster: &Cluster) -> bool {
        let mut refused = self.refused_brokers();
        refused.retain(|&id| self.baseline(id).leaders == 0);
        if refused.is_empty() {
            return false;
        }

        // The drain of another broker can hide that demotion in the original lists. With many
        // lists, the broker is not first in none by chance.
        let mut behind = staying_behind(cluster);
        behind.retain(|&id| {
            let topics = cluster.topics.values();
            topics
                .flat_map(|topic| lists_of(id, &topic.partitions))
                .count()
                >= MIN_LISTS
        });
        behind.extend(staying_behind_before(cluster, Some(self)));
        !refused.is_disjoint(&behind)
    }

    /// Whether this drain was [inferred](Self::infer_drain). Its brokers may have been refused on
    /// another host, so its restore attempts a trial even if they lead other partitions.
    pub fn is_inferred(&self) -> bool {
        self.is_inferred
    }
}

fn is_always_last(broker: BrokerId, topic: &Topic) -> bool {
    lists_of(broker, &topic.partitions).all(|partition| partition.replicas.last() == Some(&broker))
}

/// Gives the partitions of `moves` their original lists.
fn undo(cluster: &mut Cluster, moves: Vec<Move>) {
    for change in moves {
        if let Some(partition) = cluster.partition_mut(&change.topic, change.partition) {
            partition.replicas = change.original;
        }
    }
}

/// Returns the moves whose restore gives `broker` its share. It passes those that stay `behind`.
fn share_moves(
    cluster: &Cluster,
    broker: BrokerId,
    covered: Covered<'_>,
    behind: &BTreeSet<BrokerId>,
) -> Vec<Move> {
    let share = balanced_share(cluster, broker);
    let preferred = cluster
        .partitions()
        .filter(|(.., partition)| partition.preferred_leader() == Some(broker));
    let lacking = share.saturating_sub(preferred.count());
    let is_far_below = lacking * 100 >= share * LACKING_PERCENT;

    let mut offers = Vec::new();
    let mut total_due = 0.0;
    for (name, topic) in &cluster.topics {
        let lists = || lists_of(broker, &topic.partitions);
        let (held, mut others): (Vec<_>, Vec<_>) =
            lists().partition(|partition| partition.replicas[0] == broker);
        let due = share_of(lists()) - held.len() as f64;
        total_due += due;

        let is_covered = match covered {
            Covered::All => true,
            Covered::Demoted => (due >= 1.0 || is_far_below) && is_always_last(broker, topic),
            Covered::Topics(names) => {
                names.contains(name.as_str()) && is_always_last(broker, topic)
            }
        };
        if due > 0.0 && is_covered {
            others.retain(|partition| !partition.reassigning);
            offers.push(Offer {
                topic: name,
                partitions: others,
                due,
            });
        }
    }

    // A broker that is alone in its rack is in every list, but must lead no more than the others.
    let offered: f64 = offers.iter().map(|offer| offer.due).sum();
    let count = lacking.min(offered.min(total_due).round() as usize);
    for offer in &mut offers {
        offer.due *= (count as f64 / offered).min(1.0);
    }

    let chosen = choose(cluster, &offers, count);
    if chosen.is_empty() {
        return Vec::new();
    }

    let mut moves = Vec::new();
    let mut followed = BTreeMap::<usize, usize>::new();
    for offer in &offers {
        let topic = &cluster.topics[offer.topic];

        // A topic that prefers a drained broker anywhere is newer than the drain.
        let keeps_positions = prefers(topic, broker);

        for partition in &offer.partitions {
            let list = &partition.replicas;
            let position = if chosen.contains(&(offer.topic.clone(), partition.index)) {
                0
            } else if keeps_positions {
                continue;
            } else {
                let count = followed.entry(list.len()).or_default();
                *count += 1;
                follower_position(list, *count, behind)
            };

            let original = advance(list, broker, position);
            moves.extend(Move::new(offer.topic, topic, partition).applied_to(original));
        }
    }
    moves
}

/// Returns how many partitions a balance would give `broker` after a complete drain. The start decides
/// a balance's ties, so a start from the present lists could raise the share in a repeated restore.
fn balanced_share(cluster: &Cluster, broker: BrokerId) -> usize {
    let mut drained = cluster.clone();
    for topic in drained.topics.values_mut() {
        for partition in &mut topic.partitions {
            partition.replicas.sort_by_key(|&id| id == broker);
            if partition.leader == Some(broker) {
                partition.leader = partition.preferred_leader();
            }
        }
    }
    drained.balanced_counts().get(&broker).copied().unwrap_or(0)
}

/// Returns the position of a follower in its `count`th list of this length. The positions take
/// turns, except that it precedes the brokers that stay `behind`.
fn follower_position(list: &[BrokerId], count: usize, behind: &BTreeSet<BrokerId>) -> usize {
    let in_turn = (count - 1) % (list.len() - 1) + 1;
    let first_behind = (1..list.len()).find(|&position| behind.contains(&list[position]));
    first_behind.map_or(in_turn, |position| position.min(in_turn))
}

/// Returns `list` with `broker` at `position`, unless it is further ahead already.
fn advance(list: &[BrokerId], broker: BrokerId, position: usize) -> Vec<BrokerId> {
    let mut order = list.to_vec();
    if let Some(present) = order.iter().position(|&id| id == broker)
        && position < present
    {
        order[position..=present].rotate_right(1);
    }
    order
}
