//! The server-side assignors of consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{SmallVec, Uuid};

/// A strategy that distributes the subscribed partitions among a consumer group's members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Assignor {
    /// Balances the number of partitions per member, and moves few partitions.
    #[default]
    Uniform,
    /// Splits each topic into contiguous ranges, so that topics with the same partition count and
    /// subscribers are co-partitioned.
    Range,
}

impl Assignor {
    /// The name by which a consumer selects the assignor in `group.remote.assignor`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the partitions of each subscriber. `topics` maps topic ids to partition counts.
    pub(crate) fn assign(
        self,
        subscribers: &[Subscriber<'_>],
        topics: &BTreeMap<Uuid, i32>,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(subscribers, topics),
            Self::Range => range(subscribers, topics),
        }
    }
}

/// A topic id and partition index.
pub(crate) type Partition = (Uuid, i32);
pub(crate) type Partitions = BTreeSet<Partition>;

/// A member's subscription and previous target assignment.
pub(crate) struct Subscriber<'a> {
    pub(crate) topics: BTreeSet<Uuid>,
    pub(crate) previous: &'a Partitions,
}

/// Groups partition indexes by topic id, which is the layout used in protocol messages.
pub(crate) fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a Partition>,
) -> impl Iterator<Item = (Uuid, SmallVec<i32, 14>)> {
    let mut topics = BTreeMap::<_, SmallVec<_, _>>::new();
    for &(topic, index) in partitions {
        topics.entry(topic).or_default().push(index);
    }
    topics.into_iter()
}

/// Flattens per-topic lists of partition indexes into a set. The inverse of [`by_topic`].
pub(crate) fn flatten<'a>(topics: impl Iterator<Item = (Uuid, &'a [i32])>) -> Partitions {
    let partitions = topics.flat_map(|(id, indexes)| indexes.iter().map(move |&it| (id, it)));
    partitions.collect()
}

fn range(subscribers: &[Subscriber<'_>], topics: &BTreeMap<Uuid, i32>) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); subscribers.len()];
    for (&topic, &count) in topics {
        let members = (0..subscribers.len()).filter(|&it| subscribers[it].topics.contains(&topic));
        let members: Vec<_> = members.collect();
        let mut remaining = (0..count).map(|index| (topic, index));
        for (rank, &member) in members.iter().enumerate() {
            let share = remaining.len().div_ceil(members.len() - rank);
            assigned[member].extend(remaining.by_ref().take(share));
        }
    }
    assigned
}

/// Keeps the previous assignment where it is valid, gives the other partitions to the least loaded
/// subscribers, and then moves partitions until no single move improves the balance.
fn uniform(subscribers: &[Subscriber<'_>], topics: &BTreeMap<Uuid, i32>) -> Vec<Partitions> {
    let all = topics
        .iter()
        .flat_map(|(&topic, &count)| (0..count).map(move |index| (topic, index)));
    let mut unassigned: Partitions = all.collect();
    let mut balancer = Balancer {
        subscribers,
        assigned: Vec::new(),
        by_load: BTreeSet::new(),
    };
    for (member, subscriber) in subscribers.iter().enumerate() {
        let mut kept = subscriber.previous.clone();
        kept.retain(|it| subscriber.topics.contains(&it.0) && unassigned.remove(it));
        balancer.by_load.insert((kept.len(), member));
        balancer.assigned.push(kept);
    }
    for partition in unassigned {
        let mut members = balancer.by_load.iter().map(|&(_, member)| member);
        if let Some(member) = members.find(|&it| subscribers[it].topics.contains(&partition.0)) {
            balancer.update(member, |assigned| assigned.insert(partition));
        }
    }
    // Every move lowers the sum of the squared loads, so this terminates.
    while balancer.run_pass() {}
    balancer.assigned
}

/// The working state of the uniform assignor. Each member is identified by its index in
/// `subscribers`.
struct Balancer<'a> {
    subscribers: &'a [Subscriber<'a>],
    assigned: Vec<Partitions>,
    /// The members as `(assigned partition count, member index)`, least loaded first.
    by_load: BTreeSet<(usize, usize)>,
}

impl Balancer<'_> {
    /// Moves partitions from the most loaded members. Returns whether any partition moved.
    fn run_pass(&mut self) -> bool {
        let mut donors = self.by_load.clone();
        let mut has_moved = false;
        while let Some((_, donor)) = donors.pop_last() {
            if let Some((recipient, partition)) = self.find_move(donor) {
                self.update(donor, |assigned| assigned.remove(&partition));
                self.update(recipient, |assigned| assigned.insert(partition));
                donors.insert((self.assigned[donor].len(), donor));
                has_moved = true;
            }
        }
        has_moved
    }

    /// Finds a partition to move away from the member `donor`. Returns the recipient and the
    /// partition.
    ///
    /// The recipient must subscribe to the partition's topic and have at least two partitions fewer
    /// than the donor. The least loaded such member is chosen.
    fn find_move(&self, donor: usize) -> Option<(usize, Partition)> {
        let offered = &self.assigned[donor];
        let mut recipients = self
            .by_load
            .iter()
            .take_while(|(load, _)| load + 1 < offered.len());
        recipients.find_map(|&(_, recipient)| {
            let mut partition = offered.last()?;
            while !self.subscribers[recipient].topics.contains(&partition.0) {
                partition = offered.range(..(partition.0, 0)).next_back()?;
            }
            Some((recipient, *partition))
        })
    }

    fn update(&mut self, member: usize, change: impl FnOnce(&mut Partitions) -> bool) {
        self.by_load.remove(&(self.assigned[member].len(), member));
        change(&mut self.assigned[member]);
        self.by_load.insert((self.assigned[member].len(), member));
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    fn topics(counts: impl IntoIterator<Item = i32>) -> BTreeMap<Uuid, i32> {
        (1..)
            .map(|n| Uuid::from_bytes([n; 16]))
            .zip(counts)
            .collect()
    }

    fn subscribers<'a>(
        previous: &'a [Partitions],
        topics: &BTreeMap<Uuid, i32>,
        mut subscribes: impl FnMut() -> bool,
    ) -> Vec<Subscriber<'a>> {
        let subscribers = previous.iter().map(|previous| Subscriber {
            topics: topics.keys().copied().filter(|_| subscribes()).collect(),
            previous,
        });
        subscribers.collect()
    }

    #[test]
    fn assignors_assign_every_subscribed_partition_to_exactly_one_member() {
        let mut rng = Rng::with_seed(1);
        let mut previous = Vec::new();
        for _ in 0..500 {
            let topics = topics((0..rng.usize(..5)).map(|_| rng.i32(1..12)));
            previous.resize(rng.usize(..7), Partitions::new());
            let members = subscribers(&previous, &topics, || rng.bool());
            let assignor = [Assignor::Uniform, Assignor::Range][rng.usize(..2)];
            let assigned = assignor.assign(&members, &topics);

            let subscribed = topics
                .iter()
                .filter(|(id, _)| members.iter().any(|it| it.topics.contains(id)));
            let expected = subscribed.flat_map(|(&id, &count)| (0..count).map(move |it| (id, it)));
            let mut all: Vec<_> = assigned.iter().flatten().copied().collect();
            all.sort();
            assert_eq!(all, Vec::from_iter(expected));
            for (member, own) in members.iter().zip(&assigned) {
                let is_subscribed = |partition: &Partition| member.topics.contains(&partition.0);
                assert!(own.iter().all(is_subscribed));
                let heavier = assigned.iter().filter(|it| it.len() > own.len() + 1);
                assert!(assignor == Assignor::Range || !heavier.flatten().any(is_subscribed));
            }
            previous = assigned;
        }
    }

    #[test]
    fn uniform_assignor_moves_only_the_partitions_that_a_new_member_needs() {
        let topics = topics([7, 1, 22, 10]);
        let mut previous = Vec::new();
        for size in 1..45 {
            previous.push(Partitions::new());
            let assigned = uniform(&subscribers(&previous, &topics, || true), &topics);
            let moved = assigned
                .iter()
                .zip(&previous)
                .flat_map(|(new, old)| new - old);
            assert_eq!(moved.count(), 40 / size);
            previous = assigned;
        }
    }

    #[test]
    fn range_assignor_co_partitions_topics() {
        let topics = topics([5, 5]);
        let previous = vec![Partitions::new(); 3];
        let assigned = range(&subscribers(&previous, &topics, || true), &topics);
        let indexes = assigned
            .iter()
            .map(|own| Vec::from_iter(own.iter().map(|it| it.1)));
        assert_eq!(
            Vec::from_iter(indexes),
            [&[0, 1, 0, 1][..], &[2, 3, 2, 3], &[4, 4]]
        );
    }
}
