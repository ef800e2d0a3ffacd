//! The steps of a run of reassignments.

mod changes;
mod dirs;
mod focus;
mod sizes;
mod throttle;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::TemporaryConfig::{FollowerRate, LeaderRate, LeaderReplicas};
use klamm_plan::policy::Evidence;
use klamm_plan::{
    BrokerStatus, LogDir, PartitionId, PlacementObstacle, Reassignment, ReassignmentJournal,
    ReassignmentPlan, ReassignmentSchedule, ReassignmentState, ScheduleOptions, View, WaitCause,
};

use super::*;

const THROTTLE: u64 = 1_000;

/// A run on topic `t` and five brokers, with a controller that behaves as KRaft's does.
struct Run {
    view: View,
    journal: ReassignmentJournal,
    options: ScheduleOptions,
    plan: ReassignmentPlan,
    schedule: ReassignmentSchedule,
    now: Duration,
}

fn id(index: i32) -> PartitionId {
    ("t".into(), index)
}

fn list(brokers: &[i32]) -> Vec<BrokerId> {
    ids(brokers)
}

impl Run {
    /// Creates `count` partitions of `bytes` each.
    fn new(count: usize, replicas: &[i32], bytes: u64) -> Self {
        let mut options = ScheduleOptions::default();
        (options.throttle, options.pace) = (THROTTLE, true);
        let mut run = Self {
            view: View::new(cluster(5, &vec![replicas; count])),
            journal: ReassignmentJournal::default(),
            options,
            plan: ReassignmentPlan::default(),
            schedule: ReassignmentSchedule::default(),
            now: Duration::ZERO,
        };
        for broker in run.view.brokers.values_mut() {
            broker.log_dirs = Some(vec![LogDir::default()]);
        }
        for index in run.indexes() {
            run.dirs(replicas[0])[0].replicas.insert(id(index), bytes);
        }
        run
    }

    fn to(mut self, target: &[i32]) -> Self {
        self.prepare(target).unwrap();
        self
    }

    /// Begins a new run with the stored journal.
    fn prepare(&mut self, target: &[i32]) -> Result<(), Vec<PlacementObstacle>> {
        let targets = self.indexes().map(|it| (id(it), list(target))).collect();
        self.journal = ReassignmentJournal::from_json(&self.journal.to_json()).unwrap();
        let prepared = ReassignmentSchedule::new(&self.view, &self.journal, &targets, self.options);
        (self.plan, self.schedule) = prepared.map_err(|it| Vec::from_iter(it.into_keys()))?;
        self.now = Duration::ZERO;
        Ok(())
    }

    fn indexes(&self) -> std::ops::Range<i32> {
        0..self.view.cluster.topics["t"].partitions.len() as i32
    }

    fn dirs(&mut self, broker: i32) -> &mut Vec<LogDir> {
        let broker = self.view.brokers.get_mut(&BrokerId(broker)).unwrap();
        broker.log_dirs.as_mut().unwrap()
    }

    fn append(&mut self, broker: i32, index: i32, bytes: u64) {
        *self.dirs(broker)[0].replicas.entry(id(index)).or_default() += bytes;
    }

    fn partition(&mut self, index: i32) -> &mut Partition {
        self.view.cluster.partition_mut("t", index).unwrap()
    }

    fn observe(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.schedule.observe(&self.view, self.now);
    }

    /// Starts the copies that fit, and returns their lists.
    fn start(&mut self) -> Vec<Vec<BrokerId>> {
        let requests = self.schedule.next_requests(&self.view, &self.journal);
        self.schedule.update_journal(&self.view, &mut self.journal);
        for (id, list) in &requests {
            let mut running = Reassignment::default();
            let now = self.partition(id.1);
            running.adding =
                Vec::from_iter(list.iter().copied().filter(|it| !now.replicas.contains(it)));
            running.removing =
                Vec::from_iter(now.replicas.iter().copied().filter(|it| !list.contains(it)));
            now.replicas = [list.clone(), running.removing.clone()].concat();
            now.reassigning = true;
            self.view.reassignments.insert(id.clone(), running);
            self.schedule.accept(id, list);
        }
        requests.into_values().collect()
    }

    fn complete_copies(&mut self) {
        for (id, running) in std::mem::take(&mut self.view.reassignments) {
            let mut replicas = self.partition(id.1).replicas.clone();
            replicas.retain(|it| !running.removing.contains(it));
            *self.partition(id.1) = Partition::new(id.1, replicas);
        }
        self.observe(1);
    }

    fn next_leaders(&self) -> Vec<BrokerId> {
        let hand_over = self.schedule.hand_over(&self.view);
        let moves = hand_over.iter().flat_map(|it| it.plan.moves());
        moves.map(|it| it.target[0]).collect()
    }

    fn set_replicas(&mut self, index: i32, replicas: &[i32]) {
        *self.partition(index) = Partition::new(index, list(replicas));
        self.view.reassignments.remove(&id(index));
        self.observe(1);
    }

    fn refuse_connections(&mut self, broker: i32) {
        let broker = self.view.brokers.get_mut(&BrokerId(broker)).unwrap();
        broker.status = BrokerStatus::Unreachable;
        broker.is_refusing = true;
        broker.log_dirs = None;
    }

    fn removals(&self) -> Vec<Vec<BrokerId>> {
        let removals = self.schedule.removals(&self.view);
        removals.into_iter().map(|it| it.replicas).collect()
    }

    fn state(&self, index: i32) -> ReassignmentState {
        self.schedule.states(&self.view)[&id(index)].clone()
    }
}

/// A run that has copied `t-0` from brokers 1 and 2 to broker 4, which is to replace its leader.
fn copied() -> Run {
    let mut run = Run::new(1, &[1, 2], 0).to(&[4, 2]);
    assert_eq!(run.start(), [list(&[1, 2, 4])]);
    run.complete_copies();
    run
}

#[test]
fn old_leader_is_removed_only_after_the_hand_over() {
    let mut run = copied();
    assert_eq!((run.next_leaders(), run.removals()), (list(&[4]), vec![]));
    run.schedule.record_hand_over(ids(&[4]), run.now);
    run.set_replicas(0, &[4, 1, 2]);
    assert_eq!(run.removals(), [list(&[4, 2])]);

    run.view.brokers.get_mut(&BrokerId(2)).unwrap().status = BrokerStatus::Hung;
    run.observe(1);
    assert!(run.removals().is_empty());
    assert_eq!(
        run.state(0),
        ReassignmentState::Stuck(WaitCause::Other("broker 2 is hung".into()))
    );
}

#[test]
fn first_request_is_the_target_unless_a_hand_over_follows() {
    let first = |target: &[i32], change: fn(&mut Run)| {
        let mut run = Run::new(1, &[1, 2, 3], 0);
        change(&mut run);
        run.to(target).start().remove(0)
    };
    assert_eq!(first(&[1, 2, 4], |_| {}), list(&[1, 2, 4]));
    assert_eq!(
        first(&[4, 2, 3], |it| it.dirs(1)[0].is_cordoned = true),
        list(&[2, 3, 4])
    );
    assert_eq!(first(&[4, 1, 2], |_| {}), list(&[1, 2, 3, 4]));
    assert_eq!(first(&[1, 2], |_| {}), list(&[1, 2]));
    let without_3 = |it: &mut Run| it.partition(0).reported_isr = list(&[1, 2]);
    assert_eq!(first(&[4, 5, 2], without_3), list(&[1, 2, 4, 5]));
}

#[test]
fn successor_of_a_lost_broker_gets_a_hand_over() {
    // The command may be repeated during the copy, or after it.
    for repeated_at in 0..3 {
        let mut run = Run::new(1, &[3, 1, 2], 0);
        *run.partition(0) = Partition::new(0, list(&[1, 2]));
        run.partition(0).replicas = list(&[3, 1, 2]);
        run = run.to(&[4, 1, 2]);
        assert_eq!(run.start(), [list(&[1, 2, 4])]);
        if repeated_at == 1 {
            run = run.to(&[4, 1, 2]);
        }
        run.complete_copies();
        if repeated_at == 2 {
            run = run.to(&[4, 1, 2]);
        }
        assert_eq!((run.start(), run.next_leaders()), (vec![], list(&[4])));
        run.schedule.record_hand_over(ids(&[4]), run.now);
        run.set_replicas(0, &[4, 1, 2]);
        assert_eq!(run.removals(), [list(&[4, 1, 2])]);
        run.schedule.accept(&id(0), &list(&[4, 1, 2]));
        run.observe(1);
        assert_eq!(run.state(0), ReassignmentState::Completed);
    }
}

#[test]
fn new_preferred_broker_gets_a_hand_over_although_no_replica_is_removed() {
    let mut run = Run::new(1, &[1, 2], 0).to(&[4, 1, 2]);
    assert_eq!(run.start(), [list(&[1, 2, 4])]);
    run.complete_copies();
    run = run.to(&[4, 1, 2]);
    assert_eq!((run.start(), run.next_leaders()), (vec![], list(&[4])));

    // A cancellation that is interrupted and repeated still removes the new replica.
    run.journal.forget_hand_overs(|_| true);
    run.schedule = ReassignmentSchedule::reverting(&run.view, &run.journal, |_| true, run.options);
    assert_eq!(run.removals(), [list(&[1, 2])]);
}

#[test]
fn interrupted_trial_earns_no_promotion() {
    let mut run = Run::new(2, &[1, 2, 4], 0);
    *run.partition(0) = Partition::new(0, list(&[4, 1, 2]));
    run = run.to(&[4, 1, 2]);
    assert_eq!((run.start(), run.next_leaders()), (vec![], list(&[4])));
}

#[test]
fn untested_broker_replaces_no_faulty_leader() {
    for (status, is_refusing) in [
        (BrokerStatus::Silent, false),
        (BrokerStatus::Stale, false),
        (BrokerStatus::Unreachable, true),
    ] {
        let mut run = copied();
        let leader = run.view.brokers.get_mut(&BrokerId(1)).unwrap();
        (leader.status, leader.is_refusing) = (status, is_refusing);

        let steps = (run.next_leaders(), run.removals());
        assert_eq!(steps, (vec![], vec![]), "{status:?}");
        run.observe(1);
        assert!(
            matches!(
                run.state(0),
                ReassignmentState::Stuck(WaitCause::UntestedSuccessor(_))
            ),
            "{status:?}"
        );

        run.schedule.record_hand_over(ids(&[4]), run.now);
        assert_eq!(run.next_leaders(), list(&[4]), "{status:?}");
    }
}

#[test]
fn untested_leader_keeps_old_replicas_that_are_down() {
    let mut run = Run::new(1, &[1], 0).to(&[4]);
    run.start();
    run.set_replicas(0, &[4, 1]);
    run.view.cluster.brokers.remove(&BrokerId(1));
    assert!(run.removals().is_empty());
    run.observe(1);
    assert!(matches!(
        run.state(0),
        ReassignmentState::Stuck(WaitCause::OldReplicasDown(_))
    ));

    run.options.pace = false;
    run = run.to(&[4]);
    assert!(run.removals().is_empty());

    run.schedule.force(&run.view, [BrokerId(4)].into());
    assert_eq!(run.removals(), [list(&[4])]);
}

#[test]
fn unpaced_run_skips_the_hand_over_only_to_a_proven_or_forced_leader() {
    let first_request = |change: fn(&mut Run)| {
        let mut run = Run::new(1, &[1, 2, 3], 0);
        run.options.pace = false;
        run = run.to(&[4, 2, 3]);
        change(&mut run);
        run.start().remove(0)
    };
    let prove = |run: &mut Run| {
        let led = cluster(5, &[&[4, 2, 3][..]; 3]).topics["t"].clone();
        run.view.cluster.topics.insert("other".into(), led);
    };
    let force = |run: &mut Run| run.schedule.force(&run.view, [BrokerId(4)].into());

    assert_eq!(first_request(|_| {}), list(&[1, 2, 3, 4]));
    assert_eq!(first_request(prove), list(&[4, 2, 3]));
    assert_eq!(first_request(force), list(&[4, 2, 3]));
}

#[test]
fn promoted_replica_is_compared() {
    let run = Run::new(1, &[1, 2, 3], 0).to(&[2, 3, 4]);
    assert_eq!(
        Vec::from_iter(run.schedule.incoming(&run.view).into_keys()),
        list(&[2, 4])
    );
}

#[test]
fn unadmitted_leader_hands_its_partition_back() {
    let mut run = copied();
    run.set_replicas(0, &[4, 1, 2]);
    run.prepare(&[4, 2]).unwrap();
    assert_eq!((run.next_leaders(), run.removals()), (list(&[1]), vec![]));

    assert!(run.schedule.stranded(&run.view).is_empty());
    run.partition(0).reported_isr = list(&[4]);
    run.observe(1);
    assert_eq!(run.schedule.stranded(&run.view), [id(0)].into());
    assert_eq!((run.next_leaders(), run.removals()), (vec![], vec![]));
}

#[test]
fn hand_back_avoids_a_broker_that_refuses_connections() {
    let mut run = copied();
    run.set_replicas(0, &[4, 1, 2]);
    run.refuse_connections(1);
    assert_eq!(run.next_leaders(), list(&[2]));
}

impl Run {
    fn avoid_gap_of(&mut self, broker: i32) {
        let unfit = &mut self.view.cluster.unfit;
        unfit.insert(id(0), BrokerId(broker), Evidence::Gap);
        self.schedule.avoid_gaps(&self.view);
    }
}

#[test]
fn only_a_faulty_leader_hands_back_to_an_incomplete_replica() {
    for is_faulty in [false, true] {
        let mut run = copied();
        assert!(run.schedule.returning(&run.view).is_empty());
        run.set_replicas(0, &[4, 1, 2]);
        assert!(run.schedule.returning(&run.view).into_keys().eq([id(0)]));

        run.avoid_gap_of(1);
        assert_eq!(run.next_leaders(), list(&[2]));

        if is_faulty {
            run.view.brokers.get_mut(&BrokerId(4)).unwrap().status = BrokerStatus::Hung;
        }
        run.avoid_gap_of(2);
        assert_eq!(run.next_leaders().is_empty(), !is_faulty);
        assert_eq!(run.schedule.open_count(), usize::from(is_faulty));
        assert!(run.removals().is_empty());
    }
}

#[test]
fn restored_order_has_an_incomplete_replica_last() {
    let mut run = copied();
    run.set_replicas(0, &[2, 1, 4]);
    run.schedule.abort(&run.view, &[].into());
    assert!(run.schedule.returning(&run.view).into_keys().eq([id(0)]));
    assert_eq!(run.removals(), [list(&[1, 2])]);

    run.avoid_gap_of(1);
    assert_eq!(run.removals(), [list(&[2, 1])]);
}

#[test]
fn copied_partition_accepts_only_its_two_lists() {
    let mut run = copied();
    assert_eq!(
        run.prepare(&[5, 2, 4]),
        Err(vec![PlacementObstacle::Reassigning])
    );
    run.prepare(&[4, 2]).unwrap();
    assert_eq!(run.schedule.originals()[0].replicas, list(&[1, 2]));
    run.prepare(&[1, 2]).unwrap();
    assert_eq!(run.removals(), [list(&[1, 2])]);
}

#[test]
fn abort_reverts_each_stage() {
    let mut run = Run::new(3, &[1, 2], 0);
    run.options.batch_size = NonZeroUsize::new(2);
    run = run.to(&[4, 2]);
    assert_eq!(run.start().len(), 2);
    run.set_replicas(0, &[1, 2, 4]);
    run.schedule.abort(&run.view, &[].into());
    assert_eq!(run.removals(), [list(&[1, 2])]);
    assert_eq!(run.schedule.cancellations(), [id(1)].into());
    assert!(run.start().is_empty());

    run.set_replicas(0, &[1, 2]);
    run.set_replicas(1, &[1, 2]);
    assert_eq!(run.schedule.open_count(), 0);
    assert!(
        run.indexes()
            .all(|it| matches!(run.state(it), ReassignmentState::Failed(_)))
    );
    run.journal.forget_settled(&run.view);
    assert!(run.journal.is_empty());
}

#[test]
fn abort_starts_no_copy_for_a_partition_that_has_just_finished() {
    let mut run = Run::new(1, &[1, 2], 0).to(&[1, 3]);
    run.start();
    run.schedule.abort(&run.view, &[].into());
    run.complete_copies();
    assert!(run.start().is_empty());
    assert_eq!(run.schedule.open_count(), 0);
}

#[test]
fn cancellation_by_another_command_stops_further_copies() {
    let mut run = Run::new(2, &[1, 2], 5 * THROTTLE).to(&[1, 3]);
    assert_eq!(run.start().len(), 1);
    run.set_replicas(0, &[1, 2]);
    run.observe(60);
    assert!(run.start().is_empty());
    assert_eq!(run.schedule.open_count(), 0);
}

#[test]
fn journal_shows_a_run_between_two_copies() {
    let mut run = Run::new(2, &[1, 2], 5 * THROTTLE).to(&[1, 2, 3]);
    let is_unfinished = |run: &Run, schedule: &ReassignmentSchedule| {
        let mut journal = ReassignmentJournal::from_json(&run.journal.to_json()).unwrap();
        schedule.update_journal(&run.view, &mut journal);
        !journal.is_empty() && journal.pending_topics(&run.view).contains("t")
    };
    assert_eq!(run.start().len(), 1);
    run.complete_copies();
    assert!(is_unfinished(&run, &run.schedule));
    assert!(is_unfinished(&run, &ReassignmentSchedule::default()));
    let cancelling =
        ReassignmentSchedule::reverting(&run.view, &run.journal, |_| true, run.options);
    assert!(is_unfinished(&run, &cancelling));
    for (selected, is_pending) in [(0..1, true), (0..2, false)] {
        let mut journal = run.journal.clone();
        journal.forget_pending(&run.view, |id| selected.contains(&id.1));
        assert_eq!(journal.pending_topics(&run.view).contains("t"), is_pending);
    }

    run.observe(60);
    let before_request = run.view.clone();
    assert_eq!(run.start().len(), 1);
    assert!(run.journal.pending_topics(&before_request).contains("t"));
    assert!(!is_unfinished(&run, &run.schedule));
}

#[test]
fn half_filled_broker_is_not_drained() {
    let mut run = Run::new(2, &[1, 2], 5 * THROTTLE).to(&[4, 2]);
    assert_eq!(run.start(), [list(&[1, 2, 4])]);
    run.complete_copies();
    run.prepare(&[4, 2]).unwrap();
    assert_eq!(run.plan.pending.len(), 1);
    assert_eq!(run.plan.promoted_drained_brokers(&run.view), [].into());
}

#[test]
fn drain_of_a_finished_partition_is_undone_only_by_a_new_run() {
    let mut run = Run::new(1, &[1, 2], 0).to(&[1, 2, 3]);
    run.start();
    run.set_replicas(0, &[2, 3, 1]);
    assert_eq!(
        (run.state(0), run.start()),
        (ReassignmentState::Completed, vec![])
    );
    run.prepare(&[1, 2, 3]).unwrap();
    assert_eq!(
        run.plan.promoted_drained_brokers(&run.view),
        [BrokerId(1)].into()
    );
    assert_eq!((run.start(), run.next_leaders()), (vec![], list(&[1])));
    run.set_replicas(0, &[1, 3, 2]);
    assert_eq!(run.start(), [list(&[1, 2, 3])]);
}

#[test]
fn window_grows_only_while_its_copies_gain() {
    let started = |copied, written| {
        let mut run = Run::new(10, &[1, 2], 5 * THROTTLE).to(&[1, 3]);
        let mut count = run.start().len();
        for _ in 0..20 {
            run.indexes()
                .for_each(|index| run.append(1, index, written));
            run.append(3, 0, copied);
            run.observe(1);
            count += run.start().len();
        }
        count
    };
    assert_eq!(started(0, 0), 1);
    assert_eq!(started(100, 100), 1);
    // The followers of two partitions need 400 of the 500 bytes per second that they may take.
    assert_eq!(started(200, 100), 2);
    assert_eq!(started(200, 0), 4);
}

#[test]
fn partitions_with_the_fewest_spare_replicas_are_copied_first() {
    let mut run = Run::new(3, &[1, 2, 3], 0);
    run.options.batch_size = NonZeroUsize::new(1);
    run.view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    run.partition(1).reported_isr = list(&[1, 2]);
    run.partition(2).reported_isr = list(&[1]);
    run = run.to(&[1, 2, 3, 4]);

    for index in [2, 1, 0] {
        run.start();
        assert!(run.schedule.copying().eq([&id(index)]));
        run.complete_copies();
    }
}

#[test]
fn idle_copies_do_not_overtake_a_busy_partition_that_rejects_writes() {
    for (min_isr, count) in [(2, 1), (1, 2)] {
        let mut run = Run::new(3, &[1, 2], 0);
        run.view.cluster.topics.get_mut("t").unwrap().min_isr = min_isr;
        for index in [1, 2] {
            run.partition(index).reported_isr = list(&[1]);
        }
        run = run.to(&[1, 2, 3]);

        // The followers of either partition need 400 of the 500 bytes per second that they may take.
        for index in [1, 2] {
            run.append(1, index, 200);
        }
        run.observe(1);
        assert_eq!(run.start().len(), count);
    }
}

#[test]
fn broker_receives_no_more_than_the_throttle() {
    let mut run = Run::new(60, &[1], 0);
    for index in run.indexes() {
        let leader = index % 3 + 1;
        *run.partition(index) = Partition::new(index, list(&[leader]));
        run.append(leader, index, 2 * THROTTLE);
    }
    let targets = run.indexes().map(|it| (id(it), list(&[it % 3 + 1, 4])));
    let prepared =
        ReassignmentSchedule::new(&run.view, &run.journal, &targets.collect(), run.options);
    run.schedule = prepared.unwrap().1;
    let mut count = 0;
    for _ in 0..40 {
        count += run.start().len();
        run.complete_copies();
    }
    assert_eq!(count, 20);
}

#[test]
fn quiet_partitions_go_in_bulk_within_the_length_of_a_list() {
    for pace in [true, false] {
        let mut run = Run::new(3_000, &[1, 2, 3], 0);
        run.options.pace = pace;
        run = run.to(&[1, 2, 4]);
        let mut rounds = 0;
        while run.schedule.open_count() > 0 {
            run.start();
            let configs = run.schedule.configs(&run.view);
            assert!(configs.values().all(|it| it.len() < 32_767 / 2));
            run.complete_copies();
            rounds += 1;
        }
        assert_eq!(rounds, if pace { 7 } else { 4 });
    }
}

#[test]
fn copies_must_fit_into_the_fullest_directory_of_a_broker_that_takes_no_announcement() {
    let mut run = Run::new(3, &[1, 2], 100);
    *run.dirs(3) = Vec::from_iter([100_000, 250].map(|free| {
        let mut dir = LogDir::default();
        dir.path = format!("/{free}");
        (dir.usable_bytes, dir.total_bytes) = (Some(free), Some(free));
        dir
    }));
    run = run.to(&[1, 3]);
    run.schedule.reject_announcements(BrokerId(3));
    assert_eq!(run.start().len(), 2);
    assert!(matches!(run.state(2), ReassignmentState::Stuck(_)));
    run.dirs(3)[1].usable_bytes = Some(105);
    run.complete_copies();
    assert!(run.start().is_empty());
    assert!(matches!(run.state(2), ReassignmentState::Failed(it) if it.contains("free space")));

    run.prepare(&[1, 4]).unwrap();
    assert!(
        run.schedule.unverified_disks(&run.view)[0]
            .subject
            .to_string()
            .contains("fit on broker 4")
    );
}

#[test]
fn follower_is_throttled_only_if_its_leader_cannot_be() {
    let mut run = Run::new(1, &[1], 0).to(&[1, 2]);
    run.start();
    let configs = Vec::from_iter(run.schedule.configs(&run.view).into_keys());
    assert_eq!(configs, [LeaderReplicas("t".into()), LeaderRate(1)]);
    run.view.brokers.get_mut(&BrokerId(1)).unwrap().status = BrokerStatus::Unreachable;
    let configs = run.schedule.configs(&run.view);
    assert_eq!(
        configs
            .keys()
            .filter(|it| it.key().starts_with("follower"))
            .count(),
        2
    );
}

#[test]
fn lower_follower_rate_is_replaced_only_for_a_listed_replica() {
    for (rate, listed, is_replaced) in [
        (1, "*", true),
        (1, "0:1,0:2", true),
        (1, "0:1", false),
        (THROTTLE + 1, "*", false),
    ] {
        let mut run = Run::new(1, &[1], 0);
        run.view
            .brokers
            .get_mut(&BrokerId(2))
            .unwrap()
            .follower_rate = Some(rate);
        run = run.to(&[1, 2]);
        let names = run.schedule.follower_lists(&run.view).into_iter();
        let lists = names.map(|name| (name, listed.to_owned())).collect();
        run.schedule.find_limited_followers(&run.view, &lists);

        run.start();
        let configs = run.schedule.configs(&run.view);
        assert_eq!(configs.contains_key(&FollowerRate(2)), is_replaced);
    }
}

#[test]
fn written_copy_finishes_without_its_throttle() {
    for (written, copied, is_throttled) in [(1, 95, false), (1, 50, true), (0, 95, true)] {
        let mut run = Run::new(1, &[1, 2], 100 * THROTTLE).to(&[1, 3]);
        run.start();
        let (list, applied) = (LeaderReplicas("t".into()), run.schedule.configs(&run.view));
        run.journal.record(&run.view.cluster, &applied, &[].into());
        run.append(1, 0, written);
        run.append(3, 0, copied * THROTTLE);
        run.observe(60);
        assert_eq!(
            run.schedule.configs(&run.view).contains_key(&list),
            is_throttled
        );
        let finishing = run.schedule.finishing(&run.view);
        assert_eq!(run.journal.lists_any(&list, &finishing), !is_throttled);
        let updates = run
            .journal
            .restore(&run.view, &[list], &applied, &finishing);
        assert_eq!(updates.values().all(Option::is_some), is_throttled);
    }
}

#[test]
fn only_a_needed_value_counts_as_reset() {
    let list = LeaderReplicas("t".into());
    let values = |items: &str| BTreeMap::from([(list.clone(), items.to_owned())]);
    let was_reset =
        |needed, current| list.was_reset(&values("0:1,1:1"), &values(needed), &values(current));
    assert!(was_reset("1:1,2:1", ""));
    assert!(!was_reset("1:1,2:1", "1:1"));
    assert!(!was_reset("2:1", ""));
}

#[test]
fn fewer_racks_are_reported_unless_fewer_replicas_force_them() {
    let losses = |target: &[i32]| {
        let mut run = Run::new(1, &[1, 2, 3], 0);
        for (rack, name) in run
            .view
            .cluster
            .brokers
            .values_mut()
            .zip(["a", "b", "c", "a", "c"])
        {
            *rack = Some(name.into());
        }
        let run = run.to(target);
        run.plan.rack_losses(&run.view).len()
    };
    assert_eq!(
        [losses(&[1, 2, 4]), losses(&[1, 2, 5]), losses(&[1, 2])],
        [1, 0, 0]
    );
}
