//! Finds a broker that slows down replication although it stays in sync.
//!
//! Lag behind the leader proves little: under an even overload, every follower has it. Two
//! followers of one partition receive the same records from the same leader, though. If one of them
//! keeps trailing the other, and does so on several leaders, neither a leader nor one link is the
//! cause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Cluster, Partition, Unverified, View};
use klamm_protocol::{BrokerId, SmallString};
use tokio::time::{Instant, sleep};

use super::sampler::BATCH_SIZE;
use super::{Brokers, Sampler};
use crate::Admin;
use crate::ReplicaOffsetKind::LogEnd;

/// A follower trails if it still lacks, after this time, a record that another follower had.
const DELAY: Duration = Duration::from_millis(100);
/// How long the followers are compared if none trails on several leaders.
const SCREENING_TIME: Duration = Duration::from_secs(1);
/// How long the followers are compared otherwise. This outlasts a garbage collection, and the fetch
/// backoff after a leader change.
const CONFIRMATION_TIME: Duration = Duration::from_secs(6);
/// Fewer comparisons than this prove nothing.
const MIN_ROUNDS: usize = 4;
/// The number of leaders on which a follower must trail.
const MIN_LEADERS: usize = 2;
/// A follower must trail this many times as often as it is ahead.
const MIN_RATIO: usize = 4;

/// Compares the end offsets of each partition's in-sync followers, and sets
/// [`trails_on`](klamm_plan::BrokerState::trails_on) for a broker that slows down replication.
/// [`View::risks`] then lists it.
///
/// This takes 0.1 s in an idle cluster, 1 s in a busy one, and 6 s if a broker is suspected. The
/// offsets must be read within a moment, so a large cluster is represented by 6,000 partitions.
pub(crate) async fn compare_followers(admin: &Admin, view: &mut View) {
    let partitions = choose_partitions(&view.cluster);
    let mut replicas = Vec::new();
    for &(name, _, partition) in &partitions {
        replicas.extend(followers(partition).map(|id| (name, partition.index, id)));
    }
    if replicas.is_empty() {
        return;
    }

    let mut sampler = Sampler::new(Brokers::responding(admin, view));
    let mut comparison = Comparison::default();
    let mut earlier = sampler.read(&replicas, LogEnd).await;
    let started = Instant::now();

    while !comparison.is_complete(started.elapsed()) {
        sleep(DELAY).await;
        let later = sampler.read(&replicas, LogEnd).await;
        comparison.add(&partitions, |name, index, id| {
            earlier
                .offset(name, index, id)
                .zip(later.offset(name, index, id))
        });

        let is_idle = comparison.rounds == 1 && comparison.scores.is_empty() && later == earlier;
        if is_idle {
            break;
        }
        earlier = later;
    }

    for (id, error) in sampler.failures {
        let subject = format!("that broker {id} keeps up with the other followers");
        view.unverified
            .push(Unverified::new(Some(id), subject, error));
    }
    for (&id, broker) in &mut view.brokers {
        broker.trails_on = comparison.trails_on(id).unwrap_or_default();
    }
}

/// A topic, and one of its partitions with its leader.
type Led<'a> = (&'a SmallString, BrokerId, &'a Partition);

/// Returns about one batch of the partitions with at least two in-sync followers. The choice is
/// random, because a fixed stride could coincide with the round-robin placement of replicas.
fn choose_partitions(cluster: &Cluster) -> Vec<Led<'_>> {
    let mut chosen: Vec<_> = cluster
        .partitions()
        .filter(|(.., partition)| followers(partition).count() > 1)
        .filter_map(|(name, _, partition)| Some((name, partition.leader?, partition)))
        .collect();

    let total = chosen.len();
    chosen.retain(|_| fastrand::usize(..total) < BATCH_SIZE / 2);
    chosen
}

fn followers(partition: &Partition) -> impl Iterator<Item = BrokerId> {
    let isr = partition.isr.iter().copied();
    isr.filter(|&id| Some(id) != partition.leader)
}

#[derive(Default)]
struct Comparison {
    rounds: usize,
    /// The scores by follower and then by leader.
    scores: BTreeMap<BrokerId, BTreeMap<BrokerId, Score>>,
}

/// In how many rounds a follower trailed another, and in how many another trailed it.
#[derive(Default)]
struct Score {
    behind: usize,
    ahead: usize,
}

impl Comparison {
    /// Adds a round. `ends` returns a replica's end offsets before and after [`DELAY`].
    fn add(
        &mut self,
        partitions: &[Led<'_>],
        ends: impl Fn(&SmallString, i32, BrokerId) -> Option<(i64, i64)>,
    ) {
        let mut behind = BTreeSet::new();
        let mut ahead = BTreeSet::new();

        for &(name, leader, partition) in partitions {
            let offsets: Vec<_> = followers(partition)
                .filter_map(|id| Some((id, ends(name, partition.index, id)?)))
                .collect();

            for &(slow, (_, slow_end_after)) in &offsets {
                for &(fast, (fast_end_before, _)) in &offsets {
                    if slow_end_after < fast_end_before {
                        behind.insert((slow, leader));
                        ahead.insert((fast, leader));
                    }
                }
            }
        }

        self.rounds += 1;
        for (follower, leader) in behind {
            self.score(follower, leader).behind += 1;
        }
        for (follower, leader) in ahead {
            self.score(follower, leader).ahead += 1;
        }
    }

    fn score(&mut self, follower: BrokerId, leader: BrokerId) -> &mut Score {
        let by_leader = self.scores.entry(follower).or_default();
        by_leader.entry(leader).or_default()
    }

    fn is_complete(&self, elapsed: Duration) -> bool {
        let has_suspect = self.scores.values().any(|by_leader| {
            let trailed_leaders = by_leader.values().filter(|score| score.behind > 0).count();
            trailed_leaders >= MIN_LEADERS
        });

        if has_suspect {
            elapsed >= CONFIRMATION_TIME && self.rounds >= MIN_ROUNDS
        } else {
            elapsed >= SCREENING_TIME
        }
    }

    /// Returns the leaders on which a follower trailed in half of the rounds, if that singles it
    /// out.
    fn trails_on(&self, follower: BrokerId) -> Option<BTreeSet<BrokerId>> {
        let by_leader = self.scores.get(&follower)?;
        let leaders: BTreeSet<_> = by_leader
            .iter()
            .filter(|(_, score)| 2 * score.behind >= self.rounds && score.is_one_sided())
            .map(|(&leader, _)| leader)
            .collect();

        // In a stretched cluster, every broker trails on remote leaders, and is ahead on local
        // ones.
        let total = Score {
            behind: by_leader.values().map(|score| score.behind).sum(),
            ahead: by_leader.values().map(|score| score.ahead).sum(),
        };

        let is_singled_out = leaders.len() >= MIN_LEADERS && total.is_one_sided();
        is_singled_out.then_some(leaders)
    }
}

impl Score {
    fn is_one_sided(&self) -> bool {
        self.behind >= MIN_RATIO * self.ahead
    }
}

#[cfg(test)]
mod tests {
    use klamm_plan::Topic;

    use super::*;

    /// Returns the brokers that 20 rounds single out. Each of four brokers leads a partition that
    /// the others follow. `is_late` takes the round, the leader and the follower.
    fn named(is_late: impl Fn(i32, i32, i32) -> bool) -> Vec<i32> {
        let replicas = |leader| (0..4).map(|shift| BrokerId((leader + shift) % 4)).collect();
        let partitions = (0..4).map(|leader| Partition::new(leader, replicas(leader)));
        let mut cluster = Cluster::new("test");
        cluster
            .topics
            .insert("t".into(), Topic::new(None, partitions.collect()));

        let mut comparison = Comparison::default();
        for round in 0..20 {
            comparison.add(&choose_partitions(&cluster), |_, leader, follower| {
                let end = if is_late(round, leader, follower.0) {
                    5
                } else {
                    9
                };
                Some((end, end + 1))
            });
        }
        let is_named = |&id: &i32| comparison.trails_on(BrokerId(id)).is_some();
        (0..4).filter(is_named).collect()
    }

    #[test]
    fn follower_that_trails_on_several_leaders_is_named() {
        assert_eq!(named(|_, _, id| id == 3), [3]);
        assert_eq!(
            named(|round, leader, id| id == 3 && leader < 2 && round < 10),
            [3]
        );
    }

    #[test]
    fn other_causes_of_lag_name_no_follower() {
        for (cause, named) in [
            ("even overload", named(|_, _, _| true)),
            ("taking turns", named(|round, _, id| (round + id) % 2 == 0)),
            ("slow leader", named(|_, leader, _| leader == 3)),
            ("slow link", named(|_, leader, id| (leader, id) == (1, 3))),
            ("short pause", named(|round, _, id| id == 3 && round < 9)),
            ("two regions", named(|_, leader, id| leader / 2 != id / 2)),
        ] {
            assert_eq!(named, [0; 0], "{cause}");
        }
    }
}
