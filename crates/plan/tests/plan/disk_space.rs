//! The space of brokers with several log directories.

use klamm_plan::{BrokerId, DiskSpace, LogDir, ReassignmentGoal, View};

use crate::placement::without_racks;
use crate::reassignment_goal::adding;

/// The size of a directory's volume, its free space, and the size of the directory's logs.
type Dir = (u64, u64, u64);

fn set_dirs(view: &mut View, id: i32, dirs: &[Dir]) {
    let dirs = (0..).zip(dirs).map(|(index, &(total, free, logs))| {
        let mut dir = LogDir::default();
        dir.total_bytes = Some(total);
        dir.usable_bytes = Some(free);
        dir.replicas.insert(("other".into(), index), logs);
        dir
    });
    view.brokers.get_mut(&BrokerId(id)).unwrap().log_dirs = Some(dirs.collect());
}

fn space(dirs: &[Dir]) -> DiskSpace {
    let mut view = without_racks(1, &[]);
    set_dirs(&mut view, 1, dirs);
    view.disk_space().remove(&BrokerId(1)).unwrap()
}

/// Returns the bytes that a fill and a rebalance copy to broker 2, from 40 partitions of this size.
fn copied_bytes(dirs: &[Dir], size: u64) -> [u64; 2] {
    let mut view = without_racks(2, &[&[1][..]; 40]);
    set_dirs(&mut view, 2, dirs);
    let mut source = LogDir::default();
    source.replicas = (0..40).map(|index| (("t".into(), index), size)).collect();
    view.brokers.get_mut(&BrokerId(1)).unwrap().log_dirs = Some(vec![source]);

    let mut rebalance = ReassignmentGoal::default();
    rebalance.rebalance = true;
    [adding(2), rebalance].map(|goal| {
        let filling = goal.place(&view, &Default::default()).unwrap();
        filling.assignments.len() as u64 * size
    })
}

#[test]
fn directories_on_one_volume_count_once() {
    let free = |dirs: &[Dir]| {
        let space = space(dirs);
        [space.free_bytes, space.most_free_bytes]
    };
    let shared = [(10_000, 4_000, 3_000), (10_000, 4_005, 3_000)];
    assert_eq!(free(&shared), [4_000, 4_000]);

    let equally_full_disks = [(10_000, 4_000, 6_000); 2];
    assert_eq!(free(&equally_full_disks), [8_000, 8_000]);

    let empty = [(10_000, 10_000, 0); 2];
    assert_eq!(free(&empty), [10_000, 20_000]);
}

#[test]
fn empty_directories_count_as_disks_if_those_of_a_peer_are() {
    let mut view = without_racks(2, &[]);
    set_dirs(&mut view, 1, &[(10_000, 4_000, 6_000); 2]);
    set_dirs(&mut view, 2, &[(10_000, 10_000, 0); 2]);
    assert_eq!(view.disk_space()[&BrokerId(2)].free_bytes, 20_000);
}

#[test]
fn copies_spread_over_the_volumes_but_one_replica_does_not() {
    let equal = space(&[(1_000, 500, 500); 4]);
    assert_eq!(equal.nearly_full_percent(480, 480), Some(98));
    assert_eq!(equal.nearly_full_percent(1_500, 100), None);
    assert_eq!(equal.nearly_full_percent(1_600, 100), Some(90));
}

#[test]
fn empty_directories_count_as_disks_beside_an_older_one_of_their_size() {
    let free = |older: Dir| space(&[older, (1_000, 1_000, 0), (1_000, 1_000, 0)]).free_bytes;
    assert_eq!(free((1_000, 200, 800)), 2_200);
    assert_eq!(free((500, 200, 300)), 1_200);
}

#[test]
fn generated_copies_take_no_volume_to_ninety_percent() {
    assert_eq!(copied_bytes(&[(1_000, 1_000, 0); 4], 100), [800; 2]);
    assert_eq!(copied_bytes(&[(1_000, 500, 500); 4], 480), [0; 2]);
}

#[test]
fn nearly_full_volume_takes_copies_only_while_the_logs_are_negligible() {
    assert_eq!(copied_bytes(&[(1_000_000, 50_000, 0)], 100), [500; 2]);
    assert_eq!(copied_bytes(&[(1_000_000, 49_500, 500)], 100), [0; 2]);
}

#[test]
fn equal_disks_that_may_be_one_volume_make_no_shares_unequal() {
    let mut view = without_racks(2, &[&[1][..], &[2]].repeat(20));
    // The free space of some disks matches by chance.
    for (id, free) in [(1, [90_000, 90_000, 90_000]), (2, [90_000, 90_000, 89_000])] {
        set_dirs(&mut view, id, &free.map(|free| (100_000, free, 1_000)));
        let dirs = view
            .brokers
            .get_mut(&BrokerId(id))
            .unwrap()
            .log_dirs
            .as_mut();
        let logs = (id - 1..40)
            .step_by(2)
            .map(|index| (("t".into(), index), 10));
        dirs.unwrap()[0].replicas.extend(logs);
    }

    let mut goal = ReassignmentGoal::default();
    goal.rebalance = true;
    let filling = goal.place(&view, &Default::default()).unwrap();
    assert_eq!(filling.assignments, []);
    assert!(!filling.has_unequal_disks);
}
