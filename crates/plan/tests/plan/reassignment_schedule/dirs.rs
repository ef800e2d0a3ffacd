//! The log directories of a run.

use klamm_plan::TemporaryConfig::{Cordon, DirRate};
use klamm_plan::{DirObstacle, MoveSupport, ReplicaDirs, SuspendedRetention};
use klamm_protocol::ErrorCode;

use super::*;

const DISK: u64 = 100_000;

fn dir(path: &str, logs: &[(i32, u64)]) -> LogDir {
    let mut dir = LogDir::default();
    dir.path = path.to_owned();
    dir.replicas = logs
        .iter()
        .map(|&(index, size)| (id(index), size))
        .collect();
    dir.total_bytes = Some(DISK);
    dir.usable_bytes = Some(DISK - dir.replicas.values().sum::<u64>());
    dir
}

/// Broker 1 has 55%, 50% and 20% of its three disks in one replica each.
fn three_disks() -> Run {
    let mut run = Run::new(3, &[1], 0);
    *run.dirs(1) = vec![
        dir("/a", &[(0, 55_000)]),
        dir("/b", &[(1, 50_000)]),
        dir("/c", &[(2, 20_000)]),
    ];
    run.to(&[1])
}

impl Run {
    fn name(&mut self, broker: i32, dirs: &[(i32, &str)]) -> Result<(), Vec<DirObstacle>> {
        let dirs: ReplicaDirs = dirs
            .iter()
            .map(|&(index, path)| ((id(index), BrokerId(broker)), path.to_owned()))
            .collect();
        let added = self.schedule.add_dirs(&self.view, &self.journal, &dirs);
        added.map_err(|obstacles| obstacles.into_keys().collect())
    }

    /// Runs a round after `seconds`, and returns the partitions whose moves it starts on broker 1.
    fn move_after(&mut self, seconds: u64) -> Vec<i32> {
        self.observe(seconds);
        let moves = self.schedule.next_dir_moves(&self.view);
        self.start();

        for dir_move in &moves {
            let mut dirs = self.dirs(1).iter_mut();
            let dir = dirs.find(|dir| dir.path == dir_move.destination).unwrap();
            dir.future_replicas.insert(dir_move.partition.clone(), 0);
        }
        moves.iter().map(|dir_move| dir_move.partition.1).collect()
    }

    fn failure(&self, index: i32) -> String {
        match self.state(index) {
            ReassignmentState::Failed(cause) => cause,
            state => panic!("t-{index} is {state:?}"),
        }
    }
}

#[test]
fn impossible_directory_starts_nothing() {
    let refusal = |path, change: fn(&mut Vec<LogDir>)| {
        let mut run = three_disks();
        change(run.dirs(1));
        run.name(1, &[(0, path)]).unwrap_err().remove(0).to_string()
    };
    let fail = |dirs: &mut Vec<LogDir>| dirs[1].error = Some(ErrorCode::KAFKA_STORAGE_ERROR);

    assert!(refusal("/d", |_| {}).contains("no log directory /d, but /a, /b, /c"));
    assert!(refusal("/b", |_| {}).contains("too little free space"));
    assert!(refusal("/c", |dirs| dirs[2].is_cordoned = true).contains("cordoned"));
    assert!(refusal("/c", fail).contains("/b of broker 1 is offline"));
    assert!(refusal("/a", Vec::clear).contains("does not report"));
}

#[test]
fn replica_in_its_directory_needs_no_step() {
    let mut run = three_disks();
    run.dirs(1)[0].is_cordoned = true;
    run.name(1, &[(0, "/a/")]).unwrap();
    assert_eq!(run.schedule.open_count(), 0);
    assert!(run.schedule.originals().is_empty());
}

#[test]
fn move_waits_until_the_old_log_in_its_destination_is_deleted() {
    let mut run = three_disks();
    run.name(1, &[(0, "/b"), (1, "/c")]).unwrap();
    let origins: Vec<_> = run
        .schedule
        .original_dirs(&run.view)
        .into_values()
        .collect();
    assert_eq!(origins, ["/a", "/b"]);
    assert!(run.move_after(1).is_empty(), "the writes are not measured");
    assert!(run.journal.pending_topics(&run.view).contains("t"));
    assert_eq!(run.move_after(3), [1]);
    assert!(run.schedule.configs(&run.view).contains_key(&DirRate(1)));

    run.dirs(1)[1].replicas.clear();
    run.dirs(1)[2] = dir("/c", &[(1, 50_000), (2, 20_000)]);
    assert!(run.move_after(50).is_empty() && run.move_after(59).is_empty());
    assert!(matches!(run.state(0), ReassignmentState::Stuck(_)));

    run.dirs(1)[1] = dir("/b", &[]);
    assert_eq!(run.move_after(1), [0]);
}

#[test]
fn move_that_stops_gaining_is_cancelled() {
    let mut run = three_disks();
    run.name(1, &[(1, "/c")]).unwrap();
    assert_eq!(run.move_after(3), [1]);
    for (seconds, count) in [(1, 0), (59, 0), (1, 1)] {
        run.observe(seconds);
        assert_eq!(run.schedule.dir_cancellations(&run.view).len(), count);
    }

    run.dirs(1)[2].future_replicas.clear();
    run.observe(1);
    assert!(run.failure(1).contains("--throttle"));
}

#[test]
fn idle_replica_leaves_a_source_that_keeps_filling() {
    let mut run = three_disks();
    run.name(1, &[(1, "/c")]).unwrap();
    assert_eq!(run.move_after(3), [1]);
    for free in [1_000, 10] {
        run.dirs(1)[1].usable_bytes = Some(free);
        run.observe(1);
        assert!(run.schedule.dir_cancellations(&run.view).is_empty());
    }
}

#[test]
fn failed_destination_needs_a_restart() {
    let mut run = three_disks();
    run.name(1, &[(1, "/c")]).unwrap();
    assert_eq!(run.move_after(3), [1]);

    run.dirs(1)[2] = dir("/c", &[]);
    run.dirs(1)[2].error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    run.observe(1);
    assert!(run.failure(1).contains("restart"));
    assert_eq!(run.schedule.hazards(&run.view)[&id(1)], run.failure(1));
}

#[test]
fn catch_up_after_a_restart_does_not_cancel_a_move() {
    let mut run = three_disks();
    run.options.throttle = 1_000;
    run = run.to(&[1]);
    run.name(1, &[(2, "/b")]).unwrap();
    assert_eq!(run.move_after(3), [2]);
    run.observe(1);

    let dirs = std::mem::take(run.dirs(1));
    run.observe(300);
    assert_eq!(run.schedule.bytes(&run.view).1, 20_000);
    *run.dirs(1) = dirs;

    // The follower fetches 30 bytes for each second of the outage, faster than the throttle.
    for _ in 0..6 {
        run.observe(1);
        assert!(run.schedule.dir_cancellations(&run.view).is_empty());
        *run.dirs(1)[2].replicas.get_mut(&id(2)).unwrap() += 1_500;
    }
}

#[test]
fn move_of_another_tool_is_no_stall() {
    let mut run = three_disks();
    run.name(1, &[(2, "/b")]).unwrap();
    assert_eq!(run.move_after(3), [2]);
    run.observe(1);

    for copied in [100, 200, 300, 400] {
        run.dirs(1)[2].future_replicas.insert(id(0), copied);
        run.dirs(1)[1].future_replicas.insert(id(2), copied);
        run.observe(30);
        assert!(run.schedule.dir_cancellations(&run.view).is_empty());
    }
}

#[test]
fn move_that_outlasts_its_run_says_that_it_was_cancelled() {
    let mut run = three_disks();
    run.name(1, &[(2, "/b")]).unwrap();
    assert_eq!(run.move_after(3), [2]);
    run.observe(1);

    run.dirs(1)[1].future_replicas.clear();
    run.schedule.requeue_dir_move(&(id(2), BrokerId(1)));
    run.observe(1);
    let state = run.state(2);
    assert!(
        matches!(&state, ReassignmentState::Stuck(cause) if cause.to_string().contains("longer --wait")),
        "{state:?}"
    );
}

#[test]
fn stopped_broker_may_have_a_move_only_beside_brokers_with_several_directories() {
    for (paths, is_selected, count) in [
        (&["/a"][..], true, 0),
        (&["/a", "/b"], true, 1),
        (&["/a", "/b"], false, 0),
    ] {
        let mut run = three_disks();
        *run.dirs(2) = paths.iter().map(|path| dir(path, &[])).collect();
        run.view.brokers.retain(|id, _| id.0 == 2);

        let unknown = run.view.unknown_dir_moves(&run.journal, |_, _| is_selected);
        assert_eq!(unknown.len(), count, "{unknown:?}");
    }
}

#[test]
fn cancellation_by_another_command_stops_further_moves() {
    let mut run = three_disks();
    run.name(1, &[(1, "/c"), (2, "/a")]).unwrap();
    assert_eq!(run.move_after(3), [2]);
    run.observe(1);

    run.dirs(1)[0].future_replicas.clear();
    assert!(run.move_after(1).is_empty() && run.move_after(1).is_empty());
    assert!(run.failure(2).contains("cancelled") && run.failure(1).contains("not started"));
}

#[test]
fn new_replicas_get_the_emptiest_directories_unless_one_is_named() {
    let mut run = Run::new(3, &[1], 30_000);
    run.options.pace = false;
    *run.dirs(2) = vec![
        dir("/a", &[(9, 85_000)]),
        dir("/b", &[]),
        dir("/c", &[(8, 10_000)]),
    ];
    run = run.to(&[1, 2]);
    run.name(2, &[(0, "/c")]).unwrap();

    let lists = run.schedule.next_requests(&run.view, &run.journal);
    let dirs: Vec<_> = run.schedule.announcements(&lists).into_values().collect();
    assert_eq!(dirs, ["/c", "/b", "/b"]);
}

#[test]
fn stray_copy_is_cancelled_only_if_it_does_not_fit() {
    for (used, is_cancelled) in [(50_000, false), (85_000, true)] {
        let mut run = Run::new(1, &[1], 30_000);
        *run.dirs(2) = vec![dir("/a", &[(9, used)]), dir("/b", &[])];
        run = run.to(&[1, 2]);
        run.start();

        run.append(2, 0, 0);
        run.observe(1);
        assert_eq!(
            run.schedule.cancellations().len(),
            usize::from(is_cancelled)
        );
    }
}

#[test]
fn stray_copy_that_finishes_within_a_round_limits_the_next_ones() {
    for (landed, count) in [(1, 1), (0, 0)] {
        let mut run = Run::new(2, &[1], 20_000);
        run.options.batch_size = NonZeroUsize::new(1);
        *run.dirs(2) = vec![dir("/a", &[(9, 60_000)]), dir("/b", &[])];
        run = run.to(&[1, 2]);
        assert_eq!(run.start().len(), 1);

        let dir = &mut run.dirs(2)[landed];
        dir.replicas.insert(id(0), 20_000);
        dir.usable_bytes = dir.usable_bytes.map(|free| free - 20_000);
        run.complete_copies();
        run.observe(60);
        assert_eq!(run.start().len(), count);
    }
}

/// Broker 1 leads `t-0`, which is to get the `target` replicas, and to move from `/a` to `/b`.
fn moving(target: &[i32], support: MoveSupport) -> Run {
    let mut run = Run::new(1, &[1, 2], 0);
    *run.dirs(1) = vec![dir("/a", &[(0, 500)]), dir("/b", &[])];
    run.repeat_move(target, support);
    run
}

impl Run {
    fn repeat_move(&mut self, target: &[i32], support: MoveSupport) {
        self.options.skip_deleted = true;
        self.prepare(target).unwrap();
        self.name(1, &[(0, "/b")]).unwrap();
        self.schedule
            .set_move_support([(BrokerId(1), support)].into());
    }

    fn finish_move(&mut self) {
        *self.dirs(1) = vec![dir("/a", &[]), dir("/b", &[(0, 500)])];
        self.observe(1);
    }

    fn delete_topic(&mut self) {
        // The logs disappear first.
        *self.dirs(1) = vec![dir("/a", &[]), dir("/b", &[])];
        self.observe(1);
        self.observe(1);
        self.view.cluster.topics.clear();
        self.observe(1);
    }

    fn suspension(&self) -> Option<SuspendedRetention> {
        self.schedule.suspended_retention().values().next().copied()
    }
}

#[test]
fn move_completes_while_a_peer_is_down() {
    let mut run = moving(&[1, 2], MoveSupport::Current);
    run.view.brokers.remove(&BrokerId(2));
    run.partition(0).reported_isr = list(&[1]);
    assert_eq!(run.move_after(3), [0]);
    assert_eq!(run.state(0), ReassignmentState::Running);
    run.finish_move();
    assert_eq!(run.state(0), ReassignmentState::Completed);

    // A named directory alone does not excuse a replica: it may belong to a finished copy.
    run.repeat_move(&[1, 2], MoveSupport::Current);
    assert!(run.failure(0).contains("not in sync"));
    run.schedule.keep_in_place(&run.view, [&id(0)]);
    assert_eq!(run.state(0), ReassignmentState::Completed);
}

#[test]
fn present_order_is_adopted_only_for_the_same_replicas() {
    let run = Run::new(1, &[2, 1], 0);
    for (target, expected) in [
        (&[1, 2][..], &[2, 1][..]),
        (&[1, 3], &[1, 3]),
        (&[1, 2, 2], &[1, 2, 2]),
    ] {
        let mut target = list(target);
        run.view.adopt_order(&id(0), &mut target);
        assert_eq!(target, list(expected));
    }
}

#[test]
fn old_broker_moves_a_replica_after_the_other_steps_of_its_partition() {
    assert_eq!(
        moving(&[1, 2, 3], MoveSupport::Before4_2).move_after(3),
        [0]
    );

    let mut run = moving(&[1, 2, 3], MoveSupport::Before3_8);
    for _ in 0..3 {
        assert!(run.move_after(3).is_empty());
    }
    run.complete_copies();
    assert!(run.move_after(1).is_empty());
    assert_eq!(run.move_after(3), [0]);
    run.finish_move();
    assert_eq!(
        (run.state(0), run.suspension()),
        (ReassignmentState::Completed, None)
    );
}

#[test]
fn change_of_a_moving_partition_ends_the_retention_only_on_an_old_broker() {
    let changes: [fn(&mut Partition); 3] = [
        |now| now.leader = Some(BrokerId(2)),
        |now| now.replicas.reverse(),
        |now| now.reported_isr.truncate(1),
    ];
    for change in changes {
        for (support, expected) in [
            (MoveSupport::Before3_8, Some(SuspendedRetention::Changed)),
            (MoveSupport::Before4_2, None),
        ] {
            let mut run = moving(&[1, 2], support);
            assert_eq!(run.move_after(3), [0]);
            change(run.partition(0));
            run.finish_move();
            assert_eq!(run.suspension(), expected);
        }

        let mut run = moving(&[1, 2], MoveSupport::Before3_8);
        assert_eq!(run.move_after(3), [0]);
        run.finish_move();
        change(run.partition(0));
        run.observe(1);
        assert_eq!(run.suspension(), None);
    }
}

#[test]
fn deletion_ends_the_retention_only_during_the_move() {
    for (rounds, expected) in [(0, None), (1, Some(SuspendedRetention::Deleted)), (2, None)] {
        let mut run = moving(&[1, 2], MoveSupport::Current);
        if rounds > 0 {
            assert_eq!(run.move_after(3), [0]);
        }
        if rounds > 1 {
            run.finish_move();
        }
        run.delete_topic();
        assert_eq!(run.suspension(), expected);
    }
}

#[test]
fn cancellation_ends_the_retention_before_4_2() {
    for (support, expected) in [
        (MoveSupport::Before4_2, Some(SuspendedRetention::Cancelled)),
        (MoveSupport::Current, None),
    ] {
        let mut run = moving(&[1, 2], support);
        assert_eq!(run.move_after(3), [0]);
        run.schedule
            .record_cancelled_move(&(id(0), BrokerId(1)), support);
        run.delete_topic();
        assert_eq!(run.suspension(), expected);
    }
}

#[test]
fn repeated_run_reports_what_a_killed_one_could_not_watch() {
    let killed = || {
        let mut run = moving(&[1, 2], MoveSupport::Current);
        assert_eq!(run.move_after(3), [0]);
        let configs = run.schedule.configs(&run.view);
        run.journal.record(&run.view.cluster, &configs, &[].into());
        run
    };

    for (support, expected) in [
        (MoveSupport::Before3_8, Some(SuspendedRetention::Unwatched)),
        (MoveSupport::Current, None),
    ] {
        let mut run = killed();
        run.repeat_move(&[1, 2], support);
        assert_eq!(run.suspension(), expected);
        run.finish_move();
        run.repeat_move(&[1, 2], support);
        assert_eq!(run.suspension(), expected);
    }

    let mut run = killed();
    run.delete_topic();
    run.schedule = ReassignmentSchedule::default();
    run.schedule.add_deleted([id(0)]);
    run.name(1, &[(0, "/b")]).unwrap();
    assert_eq!(run.suspension(), Some(SuspendedRetention::Deleted));
}

#[test]
fn lifted_cordon_is_restored_unless_another_tool_has_changed_it() {
    let run = three_disks();
    let value = |text: &str| BTreeMap::from([(Cordon(1), text.to_owned())]);

    for (present, restored) in [("", Some(Some("*".to_owned()))), ("/b", None)] {
        let mut journal = ReassignmentJournal::default();
        journal.record_cordons(&run.view.cluster, &value(""), &value("*"));
        let mut journal = ReassignmentJournal::from_json(&journal.to_json()).unwrap();

        let mut updates = journal.restore(&run.view, &[Cordon(1)], &value(present), &[].into());
        assert_eq!(updates.remove(&Cordon(1)), restored);
        assert!(journal.is_empty());
    }
}
