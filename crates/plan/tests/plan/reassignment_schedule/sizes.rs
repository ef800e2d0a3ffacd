//! Copies whose size a view does not show. Broker 4 receives them, and has room for 9,999 bytes.

use klamm_plan::LogSize;

use super::*;

const RECEIVER: BrokerId = BrokerId(4);

type Change = fn(&mut Run);

/// The ways in which broker 1 can hide its sizes.
const HIDINGS: [Change; 3] = [
    |run| run.refuse_connections(1),
    |run| run.time_out(1),
    |run| run.dirs(1)[0].replicas.clear(),
];

impl Run {
    fn with_free_space(mut self) -> Self {
        self.dirs(RECEIVER.0)[0].usable_bytes = Some(10_000);
        self
    }

    fn awaits_size(&self, index: i32) -> bool {
        self.awaits_size_of(index, None)
    }

    fn awaits_size_of(&self, index: i32, running: Option<i32>) -> bool {
        let cause = WaitCause::UnknownSize {
            broker: RECEIVER,
            running: running.map(id),
        };
        self.state(index) == ReassignmentState::Stuck(cause)
    }

    fn time_out(&mut self, broker: i32) {
        self.refuse_connections(broker);
        let broker = self.view.brokers.get_mut(&BrokerId(broker)).unwrap();
        broker.is_refusing = false;
    }

    /// Begins a run that gives broker 4 a replica of only this partition.
    fn extend(&mut self, index: i32) {
        let target = [self.partition(index).replicas.clone(), vec![RECEIVER]].concat();
        let targets = [(id(index), target)].into();
        (self.plan, self.schedule) =
            ReassignmentSchedule::new(&self.view, &self.journal, &targets, self.options).unwrap();
    }
}

/// Broker 1 alone has `t-0`, and broker 2 alone has `t-1`. Each has `bytes`.
fn two_leaders(bytes: u64) -> Run {
    let mut run = Run::new(2, &[1], bytes).with_free_space();
    run.options.pace = false;
    *run.partition(1) = Partition::new(1, list(&[2]));
    run.dirs(1)[0].replicas.remove(&id(1));
    run.append(2, 1, bytes);
    run
}

#[test]
fn sum_is_known_only_if_all_its_sizes_are() {
    use LogSize::{AtLeast, Known, Unknown};

    for (sizes, sum) in [
        (&[][..], Known(0)),
        (&[Known(1), Known(2)], Known(3)),
        (&[Known(1), AtLeast(2)], AtLeast(3)),
        (&[Unknown, Known(1)], AtLeast(1)),
        (&[Known(0), Unknown], Unknown),
    ] {
        assert_eq!(sizes.iter().copied().sum::<LogSize>(), sum);
    }
}

#[test]
fn copy_waits_until_its_size_is_known() {
    for (case, hide) in HIDINGS.into_iter().enumerate() {
        for dir_count in [1, 2] {
            let mut run = Run::new(1, &[1], 1_000).with_free_space();
            let mut second = run.dirs(4)[0].clone();
            second.path = "/b".to_owned();
            run.dirs(4).resize(dir_count, second);
            run = run.to(&[1, 4]);
            let readable = run.view.clone();
            assert_eq!(run.schedule.unverified_disks(&run.view), []);

            hide(&mut run);
            run.observe(3_600);
            assert_eq!(run.start().len(), 0, "case {case}");
            assert!(run.awaits_size(0), "case {case}");
            assert_eq!(run.schedule.unverified_disks(&run.view).len(), 1);

            run.view = readable;
            run.observe(1);
            assert_eq!(run.start().len(), 1, "case {case}");
        }
    }
}

#[test]
fn copy_of_unknown_size_starts_on_a_forced_broker_and_on_one_that_reports_no_space() {
    let changes: [Change; 3] = [
        |run| run.schedule.force(&run.view, [RECEIVER].into()),
        |run| run.dirs(4)[0].usable_bytes = None,
        // The user may not describe log directories.
        |run| run.view.brokers.get_mut(&RECEIVER).unwrap().log_dirs = None,
    ];
    for (case, change) in changes.into_iter().enumerate() {
        for hide in HIDINGS {
            let mut run = Run::new(1, &[1], 1_000).with_free_space().to(&[1, 4]);
            hide(&mut run);
            change(&mut run);
            assert_eq!(run.start().len(), 1, "case {case}");
        }
    }
}

#[test]
fn forced_broker_gets_no_copy_that_is_known_to_be_too_large() {
    let mut run = Run::new(1, &[1], 20_000).with_free_space().to(&[1, 4]);
    run.time_out(1);
    run.schedule.force(&run.view, [RECEIVER].into());

    assert_eq!(run.start().len(), 0);
    assert!(matches!(run.state(0), ReassignmentState::Failed(_)));
}

#[test]
fn only_an_in_sync_follower_shows_the_size_that_its_leader_hides() {
    for hide in HIDINGS {
        for (isr, size, copies) in [
            (list(&[1, 2]), LogSize::Known(900), 1),
            (list(&[1]), LogSize::AtLeast(900), 0),
        ] {
            let mut run = Run::new(1, &[1, 2], 1_000).with_free_space();
            run.append(2, 0, 900);
            run = run.to(&[1, 2, 4]);

            run.partition(0).reported_isr = isr;
            hide(&mut run);

            assert_eq!(run.view.partition_size(&id(0)), size);
            assert_eq!(run.start().len(), copies);
            assert_eq!(run.awaits_size(0), copies == 0);
        }
    }
}

#[test]
fn running_copy_keeps_its_space_while_its_size_is_hidden() {
    for (bytes, copies) in [(6_000, 0), (4_000, 1)] {
        let mut run = two_leaders(bytes);
        let targets = [(id(0), list(&[1, 4])), (id(1), list(&[2, 4]))].into();
        (run.plan, run.schedule) =
            ReassignmentSchedule::new(&run.view, &run.journal, &targets, run.options).unwrap();

        // Only the copy of t-0 can start.
        run.dirs(2)[0].replicas.clear();
        assert_eq!(run.start(), [list(&[1, 4])]);

        run.append(2, 1, bytes);
        run.time_out(1);
        run.observe(1);
        assert_eq!(run.start().len(), copies, "{bytes} bytes");
    }
}

#[test]
fn earlier_copy_of_unknown_size_holds_up_the_others_only_while_it_can_advance() {
    for (status, copies) in [(BrokerStatus::Unreachable, 0), (BrokerStatus::Silent, 1)] {
        let mut run = two_leaders(1_000);
        run.extend(0);
        assert_eq!(run.start().len(), 1);

        run.append(4, 0, 10);
        run.time_out(1);
        run.view.brokers.get_mut(&BrokerId(1)).unwrap().status = status;
        run.journal = ReassignmentJournal::default();
        run.extend(1);

        assert_eq!(run.view.disk_space()[&RECEIVER].pending, LogSize::Unknown);
        let unverified = run.schedule.unverified_disks(&run.view);
        assert!(unverified[0].reason.contains("t-0"), "{unverified:?}");

        assert_eq!(run.start().len(), copies, "{status:?}");
        assert_eq!(run.awaits_size_of(1, Some(0)), copies == 0);
    }
}

#[test]
fn copy_keeps_its_throttle_while_only_the_new_replica_reports_a_size() {
    let mut run = Run::new(1, &[1], 1_000).to(&[1, 4]);
    run.start();
    run.append(1, 0, 100);
    run.append(4, 0, 500);
    run.observe(1);
    assert_eq!(run.schedule.finishing(&run.view), [id(0)].into());

    run.time_out(1);
    run.observe(1);
    assert_eq!(run.schedule.finishing(&run.view), [].into());
}
