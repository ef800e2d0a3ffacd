//! The history of partition leaders and broker liveness during a drill.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::BrokerId;

use super::snapshot::Snapshot;

/// Maximum number of recorded changes; later ones are dropped.
const MAX_CHANGES: usize = 20_000;

/// A difference between two consecutive metadata snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A broker came online or went offline.
    Broker { id: BrokerId, is_online: bool },
    /// A partition's leader changed, possibly to none.
    Leader {
        partition: usize,
        before: Option<BrokerId>,
        leader: Option<BrokerId>,
    },
    /// The number of under-replicated partitions changed.
    OutOfSync { before: usize, now: usize },
}

/// Returns the differences between two snapshots, broker changes first.
pub(crate) fn changes(before: &Snapshot, now: &Snapshot) -> Vec<Change> {
    let broker = |id: &BrokerId, is_online| Change::Broker { id: *id, is_online };
    let gone = before.brokers.difference(&now.brokers);
    let come = now.brokers.difference(&before.brokers);
    let mut changes: Vec<Change> = gone.map(|id| broker(id, false)).collect();
    changes.extend(come.map(|id| broker(id, true)));
    for (partition, led) in now.led.iter().enumerate() {
        let before = before.led.get(partition).and_then(|led| led.leader);
        if before != led.leader {
            changes.push(Change::Leader {
                partition,
                before,
                leader: led.leader,
            });
        }
    }
    let out_of_sync =
        |snapshot: &Snapshot| snapshot.led.iter().filter(|led| !led.is_in_sync()).count();
    let (before, now) = (out_of_sync(before), out_of_sync(now));
    if before != now {
        changes.push(Change::OutOfSync { before, now });
    }
    changes
}

/// Each broker's liveness changes and each partition's leader changes, in chronological order.
/// Times are relative to the start of the drill.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// When each broker came online (`true`) or went offline.
    pub(crate) brokers: BTreeMap<BrokerId, Vec<(Duration, bool)>>,
    /// The leader changes as `(time, new leader)`, indexed by partition. Each list starts with the
    /// partition's first leader. `None` means that the partition became leaderless.
    pub(crate) partitions: Vec<Vec<(Duration, Option<BrokerId>)>>,
    count: usize,
}

impl History {
    pub(crate) fn note(&mut self, at: Duration, change: &Change) {
        if self.count == MAX_CHANGES {
            return;
        }
        match *change {
            Change::Broker { id, is_online } => {
                self.brokers.entry(id).or_default().push((at, is_online));
            }
            Change::Leader {
                partition, leader, ..
            } => {
                if self.partitions.len() <= partition {
                    self.partitions.resize(partition + 1, Vec::new());
                }
                let leaders = &mut self.partitions[partition];
                if leader.is_none() && leaders.is_empty() {
                    return;
                }
                leaders.push((at, leader));
            }
            Change::OutOfSync { .. } => return,
        }
        self.count += 1;
    }

    /// Whether `MAX_CHANGES` leader and broker changes have been recorded, so that later ones are
    /// dropped.
    pub(crate) fn is_truncated(&self) -> bool {
        self.count == MAX_CHANGES
    }

    /// Whether the partition's leader changed later than `after`.
    pub(crate) fn is_disturbed(&self, partition: usize, after: Duration) -> bool {
        let leaders = self.partitions.get(partition);
        leaders.is_some_and(|leaders| leaders.iter().any(|(at, _)| *at > after))
    }

    /// Whether any partition has had more than one leader.
    pub(crate) fn has_leader_change(&self) -> bool {
        self.partitions.iter().any(|changes| {
            let mut leaders = changes.iter().filter_map(|&(_, leader)| leader);
            let first = leaders.next();
            leaders.any(|leader| Some(leader) != first)
        })
    }

    /// The intervals in which a partition was leaderless. An open interval is closed at `end`.
    pub(crate) fn gaps(
        &self,
        partition: usize,
        end: Duration,
    ) -> impl Iterator<Item = (Duration, Duration)> {
        let leaders = self
            .partitions
            .get(partition)
            .map_or(&[][..], Vec::as_slice);
        spans(leaders, end)
            .filter_map(|(from, until, leader)| leader.is_none().then_some((from, until)))
    }

    /// The partition and duration of every leaderless interval.
    pub(crate) fn leaderless(&self, end: Duration) -> impl Iterator<Item = (usize, Duration)> {
        let lasted = |(from, until): (Duration, Duration)| until.saturating_sub(from);
        (0..self.partitions.len()).flat_map(move |partition| {
            let gaps = self.gaps(partition, end);
            gaps.map(move |gap| (partition, lasted(gap)))
        })
    }
}

/// Converts timestamped changes into `(from, until, value)` intervals.
pub(crate) fn spans<T: Copy>(
    changes: &[(Duration, T)],
    end: Duration,
) -> impl Iterator<Item = (Duration, Duration, T)> {
    let next = changes.iter().skip(1).map(|(at, _)| *at).chain([end]);
    changes
        .iter()
        .zip(next)
        .map(|(&(from, what), until)| (from, until, what))
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::testing::snapshot;
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn failover_drill_records_broker_outages_and_leaderless_intervals() {
        let looks = [
            snapshot(0, &[1, 2, 3], &[(-1, 0, 3), (2, 0, 3)]),
            snapshot(10, &[1, 2, 3], &[(1, 1, 3), (2, 0, 3)]),
            snapshot(20, &[2, 3], &[(-1, 2, 2), (2, 0, 2)]),
            snapshot(50, &[2, 3], &[(3, 3, 2), (2, 0, 2)]),
            snapshot(90, &[1, 2, 3], &[(1, 4, 3), (2, 0, 3)]),
        ];
        let mut history = History::default();
        let mut before = Snapshot::default();
        let mut all = Vec::new();
        for look in looks {
            let changed = changes(&before, &look);
            for change in &changed {
                history.note(look.at, change);
            }
            all.push(changed);
            before = look;
        }
        let one = BrokerId(1);
        let left = [
            Change::Broker {
                id: one,
                is_online: false,
            },
            Change::Leader {
                partition: 0,
                before: Some(one),
                leader: None,
            },
            Change::OutOfSync { before: 0, now: 2 },
        ];
        assert_eq!(all[2], left);
        assert_eq!(
            history.brokers[&one],
            [(ms(0), true), (ms(20), false), (ms(90), true)]
        );
        assert_eq!(
            history.gaps(0, ms(99)).collect::<Vec<_>>(),
            [(ms(20), ms(50))]
        );
        assert_eq!(history.gaps(1, ms(99)).count(), 0);
        assert!(history.is_disturbed(0, ms(15)) && !history.is_disturbed(1, ms(15)));
        // An open leaderless interval lasts until the end of the drill.
        history.note(
            ms(95),
            &Change::Leader {
                partition: 1,
                before: None,
                leader: None,
            },
        );
        assert_eq!(
            history.gaps(1, ms(99)).collect::<Vec<_>>(),
            [(ms(95), ms(99))]
        );
    }

    #[test]
    fn return_of_the_same_leader_is_no_leader_change() {
        let mut history = History::default();
        for (leader, has_changed) in [(1, false), (-1, false), (1, false), (2, true), (1, true)] {
            let change = Change::Leader {
                partition: 0,
                before: None,
                leader: BrokerId(leader).known(),
            };
            history.note(Duration::ZERO, &change);
            assert_eq!(history.has_leader_change(), has_changed);
        }
    }

    #[test]
    fn failover_drill_records_a_bounded_number_of_cluster_state_changes() {
        let mut history = History::default();
        for n in 0..MAX_CHANGES as u64 + 5 {
            let is_online = n % 2 == 0;
            history.note(
                ms(n),
                &Change::Broker {
                    id: BrokerId(1),
                    is_online,
                },
            );
        }
        assert!(history.is_truncated());
        assert_eq!(history.brokers[&BrokerId(1)].len(), MAX_CHANGES);
    }
}
