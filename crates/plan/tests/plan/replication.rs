//! Stalled links: their diagnosis from samples of offsets, and what they forbid.

use std::time::Duration;

use klamm_plan::{
    BrokerStatus, Cause, FindingKind, LagExplanation, LagTracker, Obstacle, OffsetResult,
    OffsetSample, Verdict, View,
};
use klamm_protocol::SmallString;

use super::*;

/// Takes the second, a partition and a broker. Broker 0 stands for the high watermark.
type Offsets<'a> = &'a dyn Fn(i64, i32, i32) -> i64;

struct Sample<'a>(Offsets<'a>, i64);

impl OffsetSample for Sample<'_> {
    fn log_end(&self, _: &SmallString, index: i32, broker: BrokerId) -> Option<OffsetResult> {
        Some(Ok((self.0(self.1, index, broker.0), None)))
    }

    fn high_watermark(&self, name: &SmallString, index: i32, _: BrokerId) -> Option<OffsetResult> {
        self.log_end(name, index, BrokerId(0))
    }
}

/// Each partition is on brokers 1 to 3, and is led by the first member of its ISR.
fn with_isrs(isrs: &[&[i32]]) -> View {
    let mut cluster = cluster(3, isrs);
    for partition in partitions_mut(&mut cluster) {
        let missing = (1..=3)
            .map(BrokerId)
            .filter(|id| !partition.isr.contains(id));
        partition.replicas.extend(missing);
    }
    View::new(cluster)
}

/// Samples once a second, and returns the diagnosis with the seconds that it took.
fn measure(previous: &View, excuse: Option<LagExplanation>, offsets: Offsets<'_>) -> (View, i64) {
    let (mut view, mut second) = (View::new(previous.cluster.clone()), 0_i64);
    let partitions = Vec::from_iter(view.cluster.partitions().map(|(name, _, it)| (name, it)));
    let mut debts = LagTracker::new(
        &view,
        &partitions,
        &Sample(offsets, 0),
        Duration::from_secs(5),
    );
    debts.resume(previous, &view, &Sample(offsets, 0));
    debts.explain(|_| excuse);
    while debts.undecided().next().is_some() && second < 10 {
        second += 1;
        let elapsed = Duration::from_secs(second.unsigned_abs());
        debts.update(&view, &Sample(offsets, second), elapsed);
    }
    if !debts.stalled_leaders().is_empty() {
        debts.compare_siblings(&partitions, &Sample(offsets, 0), &Sample(offsets, second));
    }
    debts.conclude(&mut view);
    (view, second)
}

fn diagnose(isrs: &[&[i32]], offsets: Offsets<'_>) -> View {
    measure(&with_isrs(isrs), None, offsets).0
}

fn idle(isrs: &[&[i32]]) -> View {
    diagnose(isrs, &|_, _, _| 100)
}

fn causes(view: &View) -> Vec<Cause> {
    let problems = view.check_health().problems.into_iter();
    Vec::from_iter(BTreeSet::from_iter(problems.map(|it| it.0)))
}

fn link(leader: i32, follower: i32) -> Cause {
    let (leader, follower) = (BrokerId(leader), BrokerId(follower));
    Cause::ReplicationStalled { leader, follower }
}

fn hung(id: i32) -> Cause {
    Cause::BrokerFaulty(BrokerId(id), BrokerStatus::Hung)
}

/// Broker 3 lacks a record of partition 0.
fn one_behind(_: i64, index: i32, broker: i32) -> i64 {
    100 - i64::from(index == 0 && matches!(broker, 0 | 3))
}

#[test]
fn only_a_shared_broker_is_blamed() {
    assert_eq!(causes(&idle(&[&[1], &[2, 1, 3]])), [hung(1)]);
    assert_eq!(causes(&idle(&[&[1, 2], &[2, 1]])), [hung(3)]);
    assert_eq!(causes(&idle(&[&[1, 2], &[2, 1, 3]])), [link(1, 3)]);
    assert_eq!(causes(&idle(&[&[1, 2], &[3, 2]])), [link(1, 3), link(3, 1)]);
}

#[test]
fn stall_of_every_leader_makes_no_broker_hung() {
    // The last fetches from brokers 2 and 3 were answered, so only their high watermarks are behind.
    let offsets = |_, index, id| 100 - i64::from(id == 0 || index == 0 && id != 1);
    let view = diagnose(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &offsets);

    let commits = |id| Cause::CommitsStalled(BrokerId(id));
    assert_eq!(
        causes(&view),
        [link(1, 2), link(1, 3), commits(2), commits(3)]
    );
    for id in 1..=3 {
        assert_eq!(view.check_stop(&ids(&[id])).verdict(), Verdict::Unsafe);
    }
}

#[test]
fn one_bad_partition_makes_no_broker_hung() {
    let offsets = |second, index, id| second * i64::from(index == 1 || id == 1);
    let first = diagnose(&[&[1], &[1, 2, 3]], &offsets);
    let (mut next, _) = measure(&first, None, &offsets);
    assert_eq!(causes(&first), [link(1, 2), link(1, 3)]);
    assert_eq!(causes(&next), causes(&first));
    next.retain_topics(|_| false);
    assert_eq!(next.stalled_links, []);
}

#[test]
fn only_blocked_commits_are_critical() {
    use FindingKind::{BrokerHung, LinkStalled};
    assert!(diagnose(&[&[1, 2, 3]], &one_behind).is_critical(LinkStalled));
    assert!(!idle(&[&[1, 2]]).is_critical(LinkStalled));
    assert!(idle(&[&[1]]).is_critical(BrokerHung));
    assert!(!idle(&[&[1, 2], &[2, 1]]).is_critical(BrokerHung));
}

#[test]
fn idle_partition_needs_its_min_isr() {
    let view = idle(&[&[1, 2], &[1, 2, 3]]);
    for (name, _, it) in view.cluster.partitions() {
        let is_blocked = |min_isr| view.blocking_link(name, it, min_isr).is_some();
        assert_eq!([2, 3].map(is_blocked), [false, true]);
    }
}

#[test]
fn longer_log_is_a_debt() {
    let view = diagnose(&[&[1, 2, 3]], &|_, _, id| 100 + i64::from(id == 3));
    assert_eq!(causes(&view), [link(1, 3)]);
    assert_eq!(view.brokers[&BrokerId(3)].stalled_behind, Some(BrokerId(1)));
}

#[test]
fn high_watermark_reveals_equal_logs() {
    let stalls: [Offsets<'_>; 2] = [
        &|_, _, id| 100 - i64::from(id == 0),
        // A producer retries the record that only the old leader had.
        &|second, _, id| 100 + i64::from(id == 3 || id != 0 && second > 0),
    ];
    for offsets in stalls {
        let view = diagnose(&[&[1, 2, 3]], offsets);
        assert_eq!(causes(&view), [Cause::CommitsStalled(BrokerId(1))]);
    }
}

#[test]
fn late_progress_is_no_stall() {
    let view = diagnose(&[&[1, 2, 3]], &|second, index, id| {
        one_behind(second, index, id).max(91 + second)
    });
    assert_eq!(causes(&view), []);
    assert!(view.brokers[&BrokerId(3)].is_lagging);
}

#[test]
fn out_of_sync_replicas_take_turns() {
    let offsets = |second, index, id| {
        if id == 3 {
            second * i64::from(index)
        } else {
            100
        }
    };
    let (view, seconds) = measure(&with_isrs(&[&[1, 2], &[1, 2]]), None, &offsets);
    assert_eq!(causes(&view), [Cause::ReplicasLagging(BrokerId(3))]);
    assert_eq!(seconds, 1);
}

#[test]
fn caught_up_replica_points_to_its_leader() {
    let view = diagnose(&[&[1, 2]], &|second, _, _| second);
    assert_eq!(causes(&view), [Cause::IsrStuck(BrokerId(1))]);
    let view = diagnose(&[&[1, 2]], &|second, _, id| second - i64::from(id == 3));
    assert_eq!(causes(&view), [Cause::ReplicasLagging(BrokerId(3))]);
}

#[test]
fn window_is_paid_once() {
    let (first, seconds) = measure(&with_isrs(&[&[1, 2, 3]]), None, &one_behind);
    assert_eq!((causes(&first), seconds), (vec![link(1, 3)], 10));
    let (second, seconds) = measure(&first, None, &one_behind);
    assert_eq!((&second.stalled_links, seconds), (&first.stalled_links, 0));
    let (repaired, seconds) = measure(&second, None, &|_, _, _| 100);
    assert_eq!((causes(&repaired), seconds), (vec![], 0));
}

#[test]
fn excused_debt_is_no_stall() {
    use LagExplanation::{MayBeThrottled, Throttled, Tiered};
    let before = with_isrs(&[&[1, 2], &[2, 1, 3]]);
    for (excuse, is_proof) in [(Throttled, true), (MayBeThrottled, false), (Tiered, false)] {
        let (view, _) = measure(&before, Some(excuse), &one_behind);
        assert_eq!(view.stalled_links, []);
        assert_eq!(view.unverified.is_empty(), is_proof);
        assert_eq!(may_lead(&view, 1, 1), is_proof);
        // No throttle keeps a replica from joining that has nothing to copy.
        let (view, _) = measure(&before, Some(excuse), &|_, _, _| 100);
        assert_eq!(causes(&view), [link(1, 3)]);
    }
}

fn may_lead(view: &View, index: i32, broker: i32) -> bool {
    let partition = view.cluster.partition("t", index).unwrap();
    match view.may_lead(&"t".into(), partition, BrokerId(broker)) {
        Err(Obstacle::LinkStalled { .. }) => false,
        result => result.map(|()| true).unwrap(),
    }
}

#[test]
fn stop_is_unverified_if_its_successor_serves_no_follower() {
    let cases: [(&[&[i32]], _); 4] = [
        (&[&[2, 1, 3]], Verdict::Unverified),
        (&[&[2, 1, 3], &[1, 3]], Verdict::Safe),
        (&[&[2, 3, 1]], Verdict::Safe),
        (&[&[2, 1]], Verdict::Safe),
    ];
    for (others, verdict) in cases {
        // Broker 2 does not fetch the first partition from broker 1.
        let replicas = [&[&[1, 2][..]], others].concat();
        let before = View::new(cluster(3, &replicas));
        let offsets = |_, index, id| 100 - i64::from((index, id) == (0, 2));

        let (view, _) = measure(&before, None, &offsets);
        assert_eq!(causes(&view), [link(1, 2)]);
        let stop = view.check_stop(&[BrokerId(2)].into());
        assert_eq!(stop.verdict(), verdict, "{others:?}");
    }
}

#[test]
fn successor_is_doubted_even_if_the_stop_needs_none_of_its_followers() {
    let cases: [(&[i32], _); 3] = [
        (&[1, 4], None),
        (&[1, 4], Some(LagExplanation::ThrottledOrCutOff)),
        (&[1, 4, 5], Some(LagExplanation::ThrottledOrCutOff)),
    ];
    for (replicas, explanation) in cases {
        // Broker 1 has lost all followers of the first partition, and would take over the second.
        let mut cluster = cluster(5, &[&[1], &[2, 1, 3]]);
        let first = partitions_mut(&mut cluster).next().unwrap();
        first.replicas = replicas.iter().copied().map(BrokerId).collect();
        let offsets = |_, _, id| 100 - i64::from(id > 3);

        let (view, _) = measure(&View::new(cluster), explanation, &offsets);
        let stop = view.check_stop(&[BrokerId(2)].into());
        assert_eq!(stop.verdict(), Verdict::Unverified, "{replicas:?}");
    }
}

#[test]
fn move_behind_a_link_is_refused() {
    let view = idle(&[&[1, 2], &[2, 1, 3], &[3, 1, 2]]);
    let moves = [(1, 1), (2, 1), (1, 3), (0, 2)];
    assert_eq!(
        moves.map(|(index, id)| may_lead(&view, index, id)),
        [false, false, true, true]
    );
    // Broker 3 follows no leader, but commits as a leader.
    let view = idle(&[&[1, 2], &[2, 1], &[3, 1, 2], &[2, 1, 3]]);
    assert_eq!([2, 3].map(|index| may_lead(&view, index, 1)), [false, true]);
}

#[test]
fn drain_avoids_its_link_but_is_not_blocked() {
    let cluster = idle(&[&[1, 2], &[3, 1, 2]]).for_moves().cluster;
    for (excluded, successor) in [(&[][..], 2), (&[2], 1)] {
        let plan = klamm_plan::drain(&cluster, &ids(&[3]), &ids(excluded), None).unwrap();
        let change = plan.moves().iter().find(|it| it.partition == 1).unwrap();
        assert_eq!(change.target[0], BrokerId(successor));
        assert_eq!(plan.reason_to_wait(change, &cluster), None);
    }
}

#[test]
fn drain_keeps_the_only_follower() {
    let mut before = with_isrs(&[&[1, 2], &[3, 1]]);
    before.cluster.partition_mut("t", 1).unwrap().replicas.pop();
    let cluster = measure(&before, None, &|_, _, _| 100).0.for_moves().cluster;
    let plan = klamm_plan::drain(&cluster, &ids(&[3]), &ids(&[]), None).unwrap();
    let change = plan.moves().iter().find(|it| it.partition == 1).unwrap();
    let obstacle = plan.reason_to_wait(change, &cluster);
    assert!(matches!(obstacle, Some(Obstacle::LinkStalled { .. })));
}

#[test]
fn shrunk_isr_names_the_unknown_followers() {
    let before = diagnose(&[&[1, 2, 3]], &|_, _, id| 100 - i64::from(id == 0));
    let mut after = with_isrs(&[&[1]]);
    LagTracker::carried(&before, &after).conclude(&mut after);
    assert_eq!(causes(&after), [hung(1)]);
}

#[test]
fn stop_behind_a_link_is_refused() {
    let is_safe = |view: &View, id| view.check_stop(&ids(&[id])).verdict() == Verdict::Safe;
    // A failover to broker 1, and an idle partition that has kept the follower in its ISR.
    for other in [&[2, 1, 3], &[1, 2, 3]] {
        let view = idle(&[&[1, 2], other]);
        assert_eq!([1, 2, 3].map(|id| is_safe(&view, id)), [true, false, true]);
    }
    assert!(is_safe(&idle(&[&[1, 2], &[2, 3, 1]]), 2));
    let view = diagnose(&[&[1, 2, 3]], &one_behind);
    assert_eq!([1, 2, 3].map(|id| is_safe(&view, id)), [false, false, true]);
}

#[test]
fn replica_that_has_just_joined_is_needed() {
    let mut view = with_isrs(&[&[1, 3]]);
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    view.brokers.get_mut(&BrokerId(3)).unwrap().lag = Some(0);
    assert_eq!(view.check_stop(&ids(&[3])).verdict(), Verdict::Unsafe);
}

#[test]
fn new_stall_is_a_regression() {
    let (before, after) = (idle(&[&[1, 2, 3]]), diagnose(&[&[1, 2, 3]], &one_behind));
    let kind = |before, ignored| after.regression(before, &ids(ignored)).map(|it| it.kind);
    assert_eq!(kind(&before, &[]), Some(FindingKind::LinkStalled));
    assert_eq!([kind(&before, &[3]), kind(&after, &[])], [None; 2]);
}

#[test]
fn working_follower_proves_its_leader() {
    let proven = |isrs| idle(isrs).proven_leaders(|_, _| true);
    assert_eq!(proven(&[&[1, 2], &[2, 1, 3]]), ids(&[1, 2]));
    assert_eq!(proven(&[&[1], &[1, 2, 3], &[2, 1, 3]]), ids(&[2]));
}
