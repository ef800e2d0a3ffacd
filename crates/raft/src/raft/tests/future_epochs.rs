//! Replicas whose epoch is later than the leader's.

use klamm_protocol::{BrokerId, LeaderEpoch};

use super::network::Network;
use super::support::*;
use crate::*;

#[test]
fn leader_bumps_its_epoch_so_that_an_observer_with_a_higher_epoch_can_fetch() {
    for count in [1, 3] {
        let mut network = Network::dynamic(count);
        let start = Start {
            election: Some(ElectionState {
                epoch: LeaderEpoch(15),
                ..ElectionState::default()
            }),
            ..Start::default()
        };
        network.start(9, settings(9), start);
        let elapsed = network.until(|network| network.nodes[&9].is_caught_up());
        assert!(
            (6_000..6_300).contains(&elapsed),
            "observer must catch up after about 6 s, but took {elapsed} ms"
        );
        let message = network.diagnostics[0].1.to_string();
        assert!(message.starts_with("node 9 cannot fetch: its epoch 15"));
        network.run(20_000);
        let mut nodes = network.nodes.values();
        assert!(nodes.all(|raft| raft.epoch() == LeaderEpoch(1_016)));
    }
}

#[test]
fn leader_ignores_a_higher_fetch_epoch_from_a_replica_with_a_longer_log_or_near_max_epoch() {
    for (epoch, tip) in [(15, (1, 4)), (15, (14, 2)), (i32::MAX - 1_001, (1, 3))] {
        let mut world = World::new([1]);
        world.elected();
        for round in 0..20 {
            world.request(17, Request::Fetch(fetch(5, epoch, tip)));
            world.wait(4_000);
            let expected = Diagnostic::FetchFromFutureEpoch {
                replica: BrokerId(5),
                replica_epoch: LeaderEpoch(epoch),
                epoch: LeaderEpoch(1),
            };
            assert_eq!(
                world.raft.poll_diagnostic(),
                (round >= 2).then_some(expected)
            );
        }
        assert_eq!(
            world.raft.epoch(),
            LeaderEpoch(1),
            "Fetch with epoch {epoch} and log end {tip:?} must not bump the leader's epoch"
        );
    }
}

/// The leader was reformatted or restored, and node 5 has the last copy of the metadata.
#[test]
fn leader_never_bumps_its_epoch_for_an_observer_if_another_replica_has_newer_records() {
    let mut world = World::new([1]);
    world.elected();
    world.request(17, Request::Fetch(fetch(5, 15, (14, 900))));
    for _ in 0..20 {
        world.wait(3_000);
        world.request(17, Request::Fetch(fetch(6, 15, (0, 0))));
    }
    assert_eq!(world.raft.epoch(), LeaderEpoch(1));
}

#[test]
fn leader_bumps_its_epoch_only_after_sustained_fetches_with_a_higher_epoch() {
    let mut world = World::new([1]);
    world.elected();
    for (pause, epoch) in [(0, 1), (60_000, 1), (4_000, 1), (4_000, 1_016)] {
        world.wait(pause);
        world.request(17, Request::Fetch(fetch(5, 15, (0, 0))));
        assert_eq!(
            world.raft.epoch(),
            LeaderEpoch(epoch),
            "wrong leader epoch after a gap of {pause} ms between Fetch requests"
        );
    }
}

#[test]
fn network_partitioned_leader_does_not_bump_its_epoch_past_its_successor() {
    let mut network = Network::dynamic(3);
    let old = network.leader().unwrap();
    let epoch = network.node(old).epoch().0;
    let links = (1..=3).flat_map(|id| [(id, old), (old, id)]);
    network.refused.extend(links);
    for _ in 0..100 {
        network.submit(old, Request::Fetch(fetch(9, epoch + 1, (0, 0))));
        network.run(100);
    }
    assert!(network.node(old).epoch().0 <= epoch + 1);
    let mut diagnostics = network.diagnostics.iter();
    assert!(!diagnostics.any(|(_, it)| matches!(it, Diagnostic::FetchFromFutureEpoch { .. })));
}
