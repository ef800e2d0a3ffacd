//! Leader invariants: epochs never decrease, and each epoch has at most one leader.

use std::collections::BTreeMap;

use super::{Fault, History};

pub(super) fn check(history: &History, faults: &mut Vec<Fault>) {
    let mut last: BTreeMap<(u32, usize), i32> = BTreeMap::new();
    let mut leaders: BTreeMap<(usize, i32), i32> = BTreeMap::new();
    for reported in &history.leaders {
        let before = last.insert((reported.broker, reported.partition), reported.epoch);
        if let Some(before) = before.filter(|before| *before > reported.epoch) {
            faults.push(Fault::EpochBack {
                broker: reported.broker,
                partition: reported.partition,
                before,
                now: reported.epoch,
            });
        }
    }
    let reported = history
        .leaders
        .iter()
        .map(|reported| (reported.partition, reported.epoch, reported.leader));
    // A broker that returns an offset claims to be the leader.
    let seen = history
        .offsets
        .iter()
        .map(|seen| (seen.partition, seen.epoch, seen.broker as i32));
    for (partition, epoch, leader) in reported.chain(seen) {
        if leader < 0 {
            continue;
        }
        let one = *leaders.entry((partition, epoch)).or_insert(leader);
        if one != leader {
            faults.push(Fault::TwoLeaders {
                partition,
                epoch,
                one,
                other: leader,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{faults, valid_history};
    use super::*;

    #[test]
    fn decreasing_epoch_is_reported() {
        let mut history = valid_history();
        let first = history.leaders[0];
        history.leaders.push(first);
        let expected = Fault::EpochBack {
            broker: 1,
            partition: 0,
            before: 1,
            now: 0,
        };
        assert_eq!(faults(&history), [expected]);
    }

    #[test]
    fn two_leaders_in_one_epoch_are_reported() {
        let expected = |other| Fault::TwoLeaders {
            partition: 0,
            epoch: 1,
            one: 2,
            other,
        };
        let mut history = valid_history();
        history.leaders.last_mut().unwrap().leader = 3;
        assert_eq!(faults(&history), [expected(3)]);
        let mut history = valid_history();
        history.offsets[5].broker = 1;
        assert_eq!(faults(&history), [expected(1)]);
        // A partition may be reported as leaderless in any epoch.
        let mut history = valid_history();
        history.leaders.last_mut().unwrap().leader = -1;
        assert_eq!(faults(&history), []);
    }
}
