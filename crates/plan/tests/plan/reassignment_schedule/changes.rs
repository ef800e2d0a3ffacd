//! Runs with cordons, coordinators, deleted topics and interruptions.

use klamm_plan::StalledLink;

use super::*;
use crate::reassignment_goal::{adding, removing};

/// A run in which broker 4 replaces the cordoned leader 3.
fn cordoned() -> Run {
    let mut run = Run::new(1, &[3, 1, 2], 0);
    run.dirs(3)[0].is_cordoned = true;
    run.to(&[4, 1, 2])
}

#[test]
fn survivor_stands_in_for_a_cordoned_leader() {
    let mut run = cordoned();
    assert!(
        run.schedule
            .incoming(&run.view)
            .into_keys()
            .eq(list(&[1, 2, 4]))
    );
    assert_eq!(run.schedule.unverified_hand_overs(&run.view), []);
    assert_eq!(run.start(), [list(&[1, 2, 4])]);
    run.complete_copies();
    assert_eq!((run.next_leaders(), run.removals()), (list(&[4]), vec![]));

    // The run is killed during the trial.
    run.set_replicas(0, &[4, 1, 2]);
    assert_eq!(run.to(&[4, 1, 2]).next_leaders(), list(&[1]));
}

#[test]
fn cordon_without_a_survivor_is_unverified() {
    let mut run = Run::new(1, &[3], 0);
    run.dirs(3)[0].is_cordoned = true;
    run = run.to(&[4]);
    assert_eq!(run.schedule.unverified_hand_overs(&run.view).len(), 1);
    assert_eq!(run.start(), [list(&[4])]);
}

#[test]
fn cordoned_leader_waits_for_a_lagging_survivor() {
    let mut run = Run::new(1, &[3, 1], 0);
    run.dirs(3)[0].is_cordoned = true;
    run = run.to(&[4, 1]);
    let partition = run.view.cluster.partition_mut(&id(0).0, 0).unwrap();
    (partition.isr, partition.reported_isr) = (list(&[3]), list(&[3]));
    assert_eq!(run.schedule.unverified_hand_overs(&run.view), []);
    assert!(run.start().is_empty());
    run.set_replicas(0, &[3, 1]);
    assert_eq!(run.start(), [list(&[1, 4])]);
}

#[test]
fn cordon_during_a_run_keeps_the_hand_over() {
    let mut run = copied();
    run.dirs(1)[0].is_cordoned = true;
    assert_eq!(run.removals(), [list(&[2, 4])]);
    run.schedule.accept(&id(0), &list(&[2, 4]));
    run.set_replicas(0, &[2, 4]);
    assert_eq!(run.next_leaders(), list(&[4]));
}

#[test]
fn pending_hand_over_stays_in_the_journal() {
    let mut run = cordoned();
    run.start();
    run.complete_copies();
    run.journal.forget_settled(&run.view);
    let generated = removing(3).place(&run.view, &run.journal).unwrap();
    assert_eq!(generated.assignments[0].replicas, list(&[4, 1, 2]));

    let refusal = PlacementObstacle::UnusableBroker(BrokerId(3));
    assert_eq!(run.prepare(&[3, 1, 2]), Err(vec![refusal]));
    run.dirs(3)[0].is_cordoned = false;
    run.prepare(&[3, 1, 2]).unwrap();
    run.journal.forget_hand_overs(|_| true);
    run.journal.forget_settled(&run.view);
    assert!(run.journal.is_empty());
}

#[test]
fn generating_continues_the_journal() {
    let mut run = Run::new(4, &[3, 1, 2], 0);
    run.options.batch_size = NonZeroUsize::new(2);
    run = run.to(&[4, 1, 2]);
    run.start();
    run.set_replicas(0, &[3, 1, 2, 4]);
    for (goal, count) in [(removing(3), 4), (adding(4), 3)] {
        let assignments = goal.place(&run.view, &run.journal).unwrap().assignments;
        assert_eq!(assignments.len(), count);
        for it in assignments {
            assert_eq!(it.replicas.len(), 3);
            assert!(it.partition.1 > 1 || it.replicas == list(&[4, 1, 2]));
        }
    }
    let obstacles = removing(4).place(&run.view, &run.journal).unwrap_err();
    assert!(obstacles.into_keys().eq([PlacementObstacle::Reassigning]));
}

#[test]
fn deleted_topic_is_skipped_but_a_hidden_one_is_not() {
    let mut run = copied();
    let prepare = |run: &Run| {
        let targets = [(id(0), list(&[4, 2]))].into();
        ReassignmentSchedule::new(&run.view, &run.journal, &targets, run.options)
    };
    run.view.cluster.topics.clear();
    run.observe(1);
    assert_eq!(
        (run.state(0), run.schedule.open_count()),
        (ReassignmentState::Deleted, 0)
    );
    assert!(prepare(&run).is_err());
    run.options.skip_deleted = true;
    assert_eq!(
        prepare(&run).unwrap().1.states(&run.view)[&id(0)],
        ReassignmentState::Deleted
    );

    run.view.brokers.get_mut(&BrokerId(1)).unwrap().hidden = [id(0)].into();
    run.observe(1);
    assert!(matches!(run.state(0), ReassignmentState::Failed(_)));
    assert!(prepare(&run).is_err());
}

#[test]
fn stalled_follower_replaces_no_replica() {
    for (follower, removals) in [(Some(1), 1), (Some(2), 0), (None, 0)] {
        let mut run = copied();
        run.schedule.record_hand_over(ids(&[4]), run.now);
        run.set_replicas(0, &[4, 1, 2]);
        let mut link = StalledLink::new(BrokerId(4), follower.map(BrokerId), "");
        (link.is_in_sync, link.partitions) = (true, [id(0)].into());
        run.view.stalled_links.push(link);
        assert_eq!(run.removals().len(), removals);
    }
}

#[test]
fn coordinators_move_last() {
    let mut run = Run::new(1, &[1, 2], 0);
    let (name, topic) = ("__consumer_offsets", run.view.cluster.topics["t"].clone());
    run.view.cluster.topics.insert(name.into(), topic);
    let targets = [id(0), (name.into(), 0)]
        .map(|it| (it, list(&[4, 2])))
        .into();
    run.options.batch_size = NonZeroUsize::new(1);
    run.schedule = ReassignmentSchedule::new(&run.view, &run.journal, &targets, run.options)
        .unwrap()
        .1;
    run.start();
    assert!(run.schedule.copying().eq([&id(0)]));

    let next_topics = |run: &mut Run| {
        run.observe(60);
        let hand_over = run.schedule.hand_over(&run.view);
        let moves = hand_over.iter().flat_map(|it| it.plan.moves());
        String::from_iter(moves.map(|it| it.topic.as_str()))
    };
    *run.view.cluster.partition_mut(name, 0).unwrap() = Partition::new(0, list(&[1, 2, 4]));
    assert_eq!(next_topics(&mut run), "");
    run.complete_copies();
    assert_eq!(next_topics(&mut run), "t");
    run.set_replicas(0, &[4, 2]);
    assert_eq!(next_topics(&mut run), name);
}

#[test]
fn written_partition_is_copied_first() {
    let mut run = Run::new(3, &[1, 2], 0);
    run.options.batch_size = NonZeroUsize::new(1);
    run = run.to(&[4, 2]);
    run.append(1, 2, 10);
    run.observe(1);
    run.start();
    assert!(run.schedule.copying().eq([&id(2)]));
}
