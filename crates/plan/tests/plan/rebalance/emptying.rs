//! The goal that empties a log directory.

use klamm_plan::PlacementObstacle::{Hidden, NoDiskSpace};
use klamm_plan::{LogDir, LogDirError};
use klamm_protocol::ErrorCode;

use super::machines::*;
use super::*;

const BROKER: BrokerId = BrokerId(1);

fn removing(paths: &[&str]) -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    let dirs = paths.iter().map(|&path| (BROKER, path.to_owned()));
    goal.remove_log_dirs.extend(dirs);
    goal
}

#[test]
fn all_replicas_move_to_the_emptiest_disks() {
    let mut view = broker_with(&[&[300, 200, 100, 0], &[400], &[], &[10]]);
    dirs_mut(&mut view, 1)[3].is_cordoned = true;
    let goal = removing(&["/data/0/"]);
    assert_eq!(goal.require_log_dirs(&view), Ok(()));

    let (mut after, _) = execute(&view, &place(&view, &goal));
    assert!(dirs(&after, 1).iter().map(log_bytes).eq([0, 500, 500, 10]));
    assert!(dirs(&after, 1)[0].replicas.is_empty());
    assert_eq!(after.cluster, view.cluster);
    assert_eq!(goal.remaining_replicas(&view)[&BROKER].len(), 4);
    assert_eq!(goal.remaining_replicas(&after), [].into());
    assert_eq!(place(&after, &goal).assignments, []);

    // Another tool begins to move a replica back.
    let returning = dirs(&after, 1)[1].replicas.clone();
    dirs_mut(&mut after, 1)[0].future_replicas = returning;
    assert!(goal.remaining_replicas(&after).contains_key(&BROKER));
}

#[test]
fn directories_that_are_emptied_together_receive_nothing() {
    let view = broker_with(&[&[100], &[50], &[600]]);
    let (after, _) = execute(&view, &place(&view, &removing(&["/data/0", "/data/1"])));
    assert!(dirs(&after, 1).iter().map(log_bytes).eq([0, 0, 750]));
}

#[test]
fn replica_that_cannot_move_is_an_obstacle_unless_it_is_excluded() {
    let mut view = broker_with(&[&[300, 100, 5, 5], &[600]]);
    view.cluster.partition_mut("d0", 2).unwrap().reassigning = true;
    view.brokers.get_mut(&BROKER).unwrap().hidden = [("d0".into(), 3)].into();

    let mut goal = removing(&["/data/0"]);
    let expected = [(NoDiskSpace(BROKER), 0), (Reassigning, 2), (Hidden, 3)];
    let expected = expected.map(|(obstacle, index)| (obstacle, [("d0".into(), index)].into()));
    assert_eq!(goal.place(&view, &Default::default()), Err(expected.into()));

    goal.partitions.insert(1);
    assert_eq!(execute(&view, &place(&view, &goal)).1, 100);
}

#[test]
fn directory_that_cannot_be_emptied_is_refused() {
    let error = |path, change: fn(&mut LogDir)| {
        let mut view = broker_with(&[&[100], &[]]);
        change(&mut dirs_mut(&mut view, 1)[1]);
        removing(&[path]).require_log_dirs(&view).unwrap_err()
    };

    assert_eq!(
        error("/data", |_| {}).to_string(),
        "broker 1 has no log directory /data, but /data/0, /data/1"
    );
    assert_eq!(
        error("/data/0", |dir| dir.error =
            Some(ErrorCode::KAFKA_STORAGE_ERROR)),
        LogDirError::Offline(BROKER, "/data/1".to_owned())
    );
    assert_eq!(
        error("/data/0", |dir| _ =
            dir.future_replicas.insert(("d0".into(), 0), 0)),
        LogDirError::Moving(BROKER)
    );
    assert_eq!(
        error("/data/0", |dir| dir.is_cordoned = true),
        LogDirError::NoDestination(BROKER)
    );
    assert_eq!(
        error("/data/0", |dir| dir.usable_bytes = None),
        LogDirError::UnknownSpace(BROKER)
    );

    let unread = View::new(Layout::empty("-").cluster);
    let result = removing(&["/data/0"]).require_log_dirs(&unread);
    assert_eq!(result, Err(LogDirError::Unread(BROKER)));
}

#[test]
fn other_brokers_and_extra_replicas_block_no_move() {
    for leader in [Some(BROKER), None] {
        let mut view = broker_with(&[&[300, 200], &[]]);
        let partition = view.cluster.partition_mut("d0", 0).unwrap();
        partition.replicas.push(BrokerId(9));
        partition.leader = leader;

        let filling = place(&view, &removing(&["/data/0"]));
        assert_eq!(filling.dir_moves(&view).len(), 2);
        assert_eq!(filling.in_place(&view).len(), 2);
    }
}
