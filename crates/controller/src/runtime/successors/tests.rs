use klamm_metadata::Partition;
use klamm_protocol::LeaderEpoch;
use klamm_protocol::data::metadata::FeatureLevelRecord;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;

use super::*;
use crate::rounds::elect;
use crate::runtime::Output;
use crate::runtime::tests::Node;
use crate::testing::Fixture;
use crate::{ElectionKind, How, fence, unregister};

/// Broker 1 leads partition 0, which broker 2 takes over. Broker 2 leads partition 1, and follows
/// partition 2.
fn cluster(configure: impl FnOnce(&mut Config)) -> Node {
    let mut fixture = Fixture::new(3);
    fixture.topic("orders", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
    start(&fixture, configure)
}

fn start(fixture: &Fixture, configure: impl FnOnce(&mut Config)) -> Node {
    let mut node = Node::new(1, fixture);
    node.runtime.config.probes = true;
    configure(&mut node.runtime.config);
    node.bootstrap();
    node
}

fn after_crash() -> Node {
    let mut node = cluster(|_| {});
    fence_broker(&mut node, 1, Reason::ConnectionLost);
    node
}

fn fence_broker(node: &mut Node, id: i32, why: Reason) {
    let mut active = node.runtime.active(&mut node.raft, node.now).unwrap();
    let broker = active.image().cluster().broker(BrokerId(id)).unwrap();
    let decision = fence(&active.view().unwrap(), broker, why);
    let _ = active.write(decision, None).unwrap();
}

/// Sends a heartbeat with the latest metadata offset, and returns whether the broker may exit.
fn heartbeat(node: &mut Node, id: i32, want_shut_down: bool) -> bool {
    let request = BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: id.into(),
        current_metadata_offset: node.raft.log().end().0 - 1,
        want_shut_down,
        ..Default::default()
    };
    let mut active = node.runtime.active(&mut node.raft, node.now).unwrap();
    let pending = active.heartbeat(&request, None, None).unwrap();
    pending.response.should_shut_down
}

/// Each partition's leader and ISR.
fn partitions(node: &Node) -> Vec<(i32, Vec<i32>)> {
    let topic = node.runtime.image().topics().iter().next().unwrap();
    let state = |it: &Partition| (it.leader().0, it.isr().iter().map(|id| id.0).collect());
    topic.partitions().map(|(_, it)| state(it)).collect()
}

fn first_partition(node: &Node) -> &Partition {
    let topic = node.runtime.image().topics().iter().next().unwrap();
    topic.partitions().next().unwrap().1
}

fn leader_of_first_partition(node: &Node) -> i32 {
    first_partition(node).leader().0
}

fn run(node: &mut Node, millis: std::ops::Range<u64>) {
    for now in millis.step_by(100) {
        node.tick(now, None);
    }
}

#[test]
fn controlled_shutdown_retains_only_the_partitions_of_a_recent_early_failover() {
    let node = &mut after_crash();
    for _ in 0..3 {
        assert!(!heartbeat(node, 2, true));
        let expected = [(2, vec![2, 3]), (3, vec![3]), (3, vec![3])];
        assert_eq!(partitions(node), expected);
    }
    let outputs = node.tick(100, None).into_iter();
    let logged = outputs.filter(|it| matches!(it, Output::LeadershipRetained(_)));
    assert_eq!(logged.count(), 1);
}

#[test]
fn retained_leadership_moves_a_fixed_time_after_the_failover_without_another_heartbeat() {
    for stop in (0..5_000).step_by(500) {
        let node = &mut after_crash();
        let has_moved = |&now: &u64| {
            node.tick(now, None);
            if now == stop {
                heartbeat(node, 2, true);
            }
            leader_of_first_partition(node) == 3
        };
        let moved_at = (0..9_000).step_by(100).find(has_moved);
        assert_eq!(moved_at, Some(stop.max(3_000)), "stopped at {stop} ms");
    }
}

#[test]
fn broker_exits_only_after_the_others_have_applied_the_last_leader_change() {
    let node = &mut after_crash();
    assert!(!heartbeat(node, 2, true));
    heartbeat(node, 3, false);
    assert!(!heartbeat(node, 2, true));
    run(node, 0..3_100);
    assert!(!heartbeat(node, 2, true));
    heartbeat(node, 3, false);
    assert!(heartbeat(node, 2, true));
}

#[test]
fn last_follower_of_a_stopping_leader_stays_eligible_if_it_fails_too() {
    let stop: fn(&mut Node) = |node| _ = heartbeat(node, 3, true);
    let crash: fn(&mut Node) = |node| fence_broker(node, 3, Reason::ConnectionLost);
    for (fail, elr) in [(stop, 0), (stop, 1), (crash, 0), (crash, 1)] {
        let node = &mut after_crash();
        let feature = FeatureLevelRecord {
            name: "eligible.leader.replicas.version".into(),
            feature_level: elr,
            ..Default::default()
        };
        node.write(vec![feature.into()]).unwrap();
        heartbeat(node, 2, true);
        fail(node);
        let partition = first_partition(node);
        let eligible = partition.isr().iter().chain(partition.elr().iter());
        let expected: &[i32] = if elr == 1 { &[2, 3] } else { &[3] };
        assert_eq!(Vec::from_iter(eligible.map(|id| id.0)), expected);
        assert_eq!(partition.leader(), BrokerId::NONE);
    }
}

#[test]
fn other_partition_changes_keep_a_stopping_leader() {
    let mut fixture = Fixture::new(4);
    fixture.topic("orders", &[&[1, 2, 3, 4]]);
    let node = &mut start(&fixture, |_| {});
    fence_broker(node, 1, Reason::ConnectionLost);
    heartbeat(node, 2, true);
    fence_broker(node, 4, Reason::ConnectionLost);
    assert_eq!(partitions(node), [(2, vec![2, 3])]);

    let active = node.runtime.active(&mut node.raft, node.now).unwrap();
    let view = active.view().unwrap();
    let all = view.image().topics().led_by(BrokerId(2));
    let election = elect(&view, all, ElectionKind::Preferred, Reason::Rebalance, 1);
    assert_eq!(election.records, []);
}

#[test]
fn controller_stall_does_not_count_towards_the_period() {
    let node = &mut after_crash();
    node.tick(3_000, None);
    heartbeat(node, 2, true);
    run(node, 3_000..5_500);
    assert_eq!(leader_of_first_partition(node), 2);
    run(node, 5_500..6_100);
    assert_eq!(leader_of_first_partition(node), 3);
}

#[test]
fn only_a_failover_that_precedes_kafkas_retains_leadership() {
    use Reason::*;
    for why in Reason::ALL {
        let node = &mut cluster(|_| {});
        fence_broker(node, 1, why);
        heartbeat(node, 2, true);
        let is_early = [ConnectionLost, BrokerHung, NewIncarnation, UncleanShutdown].contains(&why);
        assert_eq!(leader_of_first_partition(node) == 2, is_early, "{why:?}");
    }
}

#[test]
fn leadership_that_was_lost_and_regained_after_the_failover_is_not_retained() {
    for why in Reason::ALL {
        let node = &mut after_crash();
        let active = node.runtime.active(&mut node.raft, node.now).unwrap();
        let retained = |active: &Active<_>| {
            let successors = &active.state.successors;
            successors.retained_by(active.image(), BrokerId(2))
        };
        let place = *retained(&active).first().unwrap();
        let change = |from, to, why| LeaderChange {
            place,
            from,
            to,
            epoch: LeaderEpoch(2),
            how: How::InSync,
            why,
        };
        let (now, leader) = (active.now(), BrokerId(2));

        let epoch_bump = change(leader, leader, why);
        active.state.successors.record(&[epoch_bump], now);
        assert_eq!(retained(&active), [place].into(), "{why:?}");

        let lost = change(leader, BrokerId::NONE, why);
        let regained = change(BrokerId::NONE, leader, Reason::Unfenced);
        active.state.successors.record(&[lost, regained], now);
        assert_eq!(retained(&active), [].into(), "{why:?}");
    }
}

#[test]
fn leader_without_followers_retains_nothing() {
    let node = &mut after_crash();
    let mut active = node.runtime.active(&mut node.raft, node.now).unwrap();
    let decision = unregister(&active.view().unwrap(), BrokerId(3)).unwrap();
    let _ = active.write(decision, None).unwrap();
    heartbeat(node, 2, true);
    assert_eq!(leader_of_first_partition(node), -1);
}

#[test]
fn silence_timeout_or_disabled_early_fencing_retains_nothing() {
    let silence: fn(&mut Config) = |it| it.silence_timeout = Some(Duration::from_secs(2));
    for configure in [silence, |it| it.probes = false] {
        let node = &mut cluster(configure);
        fence_broker(node, 1, Reason::ConnectionLost);
        heartbeat(node, 2, true);
        assert_eq!(leader_of_first_partition(node), 3);
    }
}

#[test]
fn new_controller_moves_retained_leadership_at_the_next_heartbeat() {
    let node = &mut after_crash();
    heartbeat(node, 2, true);
    node.bootstrap();
    assert!(!heartbeat(node, 2, true));
    assert_eq!(partitions(node)[0], (3, vec![3]));
}
