//! The rebalance of brokers that have several disks.

use klamm_plan::advice::Mitigation;
use klamm_plan::{LogDir, Reassignment};
use klamm_protocol::ErrorCode;

use super::layouts::log_normal;
use super::machines::*;
use super::*;
use crate::reassignment_goal::adding;
use crate::unfinished::advises;

fn rebalanced(view: &View) -> View {
    execute(view, &place(view, &goal())).0
}

fn stored(view: &View) -> Vec<u64> {
    dirs(view, 1).iter().map(log_bytes).collect()
}

/// One broker with topics of log-normal size, each with up to four partitions.
fn topics(rng: &mut Rng, count: usize, sigma: f64) -> Layout {
    let mut layout = Layout::empty("-");
    for topic in 0..count {
        let bytes = 5e8 * log_normal(rng, sigma);
        let lists = vec![vec![1]; rng.usize(1..=4)];
        let size = || (bytes * (0.9 + 0.2 * rng.f64())) as u64;
        layout.add(&format!("t{topic}"), &lists, size);
    }
    layout
}

/// Returns a use below which no placement can bring the fullest disk. Two of the largest replicas
/// must share a disk, if there is one more of them than there are disks.
fn lower_bound(dirs: &[LogDir]) -> f64 {
    let mut sizes: Vec<_> = dirs.iter().flat_map(|dir| dir.replicas.values()).collect();
    sizes.sort_by(|one, other| other.cmp(one));
    let together = (sizes[dirs.len() - 1] + sizes[dirs.len()]).max(*sizes[0]);

    let total = |dir: &LogDir| dir.total_bytes.unwrap() as f64;
    let used: f64 = dirs.iter().map(|dir| usage(dir) * total(dir)).sum();
    let mean = used / dirs.iter().map(total).sum::<f64>();
    let with_largest = dirs
        .iter()
        .map(|dir| usage(dir) + (together as f64 - log_bytes(dir) as f64) / total(dir));
    with_largest.fold(f64::INFINITY, f64::min).max(mean)
}

/// Rebalances seeded brokers, and asserts the medians of the fullest disk over its lower bound,
/// and of the part of the bytes that is copied.
fn assert_medians(seeds: u64, limits: [f64; 2], input: impl Fn(&mut Rng, usize, f64) -> View) {
    let is_full = std::env::var_os("KLAMM_FULL").is_some();
    let seeds = if is_full { 10 * seeds } else { seeds };
    let [mut peaks, mut copies] = <[Vec<f64>; 2]>::default();
    let mut unsettled = 0;
    for seed in 0..seeds {
        let mut rng = Rng::with_seed(seed);
        let disks = rng.choice([2, 3, 4, 6, 8, 12]).unwrap();
        let use_of_fullest = 0.7 + 0.25 * rng.f64();
        let before = input(&mut rng, disks, use_of_fullest);

        let (after, copied) = execute(&before, &place(&before, &goal()));
        assert!(fullest(&after) <= fullest(&before), "seed {seed}");
        peaks.push(fullest(&after) / lower_bound(dirs(&before, 1)));
        copies.push(copied as f64 / stored(&before).iter().sum::<u64>() as f64);
        unsettled += u64::from(!place(&after, &goal()).assignments.is_empty());
    }

    let [peak, copied] = [peaks, copies].map(median);
    assert!(peak <= limits[0] && copied <= limits[1], "{peak}, {copied}");
    assert!(unsettled * 10 <= seeds, "{unsettled} of {seeds}");
}

#[test]
fn unevenly_grown_disks_end_close_to_their_bound() {
    assert_medians(20, [1.05, 0.12], |rng, disks, fullest| {
        let layout = topics(rng, 30 * disks, 1.7);
        let mut view = as_kafka_places(&layout, &vec![1; disks], 0, fullest);

        let first = &mut dirs_mut(&mut view, 1)[0];
        let other_files = first.usable_bytes.unwrap() / 4 * rng.u64(0..=1);
        first.usable_bytes = Some(first.usable_bytes.unwrap() - other_files);
        view
    });
}

#[test]
fn new_disk_is_filled() {
    assert_medians(20, [1.05, 0.25], |rng, disks, fullest| {
        let layout = topics(rng, 30 * disks, 1.2);
        as_kafka_places(&layout, &vec![1; disks + 1], 1, fullest)
    });
}

#[test]
fn disks_of_mixed_sizes_end_equally_full() {
    assert_medians(20, [1.05, 0.2], |rng, disks, fullest| {
        let layout = topics(rng, 30 * disks, 1.2);
        as_kafka_places(&layout, &[1, 2].repeat(6)[..disks], 0, fullest)
    });
}

#[test]
fn few_large_replicas_end_close_to_their_bound() {
    assert_medians(200, [1.1, 0.15], |rng, disks, fullest| {
        let mut layout = Layout::empty("-");
        let lists = vec![vec![1]; rng.usize(3 * disks..=5 * disks)];
        layout.add("t", &lists, || rng.u64(10..100) << 30);
        as_kafka_places(&layout, &vec![1; disks], 0, fullest)
    });
}

#[test]
fn one_run_evens_out_the_brokers_and_their_disks() {
    let mut peaks = Vec::new();
    for (seed, (name, layout)) in (0..).zip(untidy_layouts().step_by(4)) {
        let mut rng = Rng::with_seed(seed);
        let disks = rng.usize(2..=4);
        let before = as_kafka_places(&layout, &vec![1; disks], 0, 0.6);

        let filling = place(&before, &goal());
        let (after, _) = execute(&before, &filling);
        let report = filling.rebalance.unwrap();
        let has_grown = fullest(&after) > fullest(&before);
        assert!(
            !has_grown || !report.overfilled_brokers.is_empty(),
            "{name}"
        );
        assert!(!has_grown || report.repaired_partitions > 0, "{name}");

        for (id, effect) in filling.fullest_disks {
            let own = dirs(&after, id.0);
            let highest = own.iter().map(usage).fold(0.0, f64::max);
            assert_eq!(effect.after, (highest * 100.0) as u32, "{name}");
            peaks.push(highest / lower_bound(own));
        }
    }

    let peak = median(peaks);
    assert!(peak <= 1.05, "{peak}");
}

#[test]
fn no_disk_ends_fuller_than_the_fullest_was() {
    let mut moved = 0;
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let racks = "-".repeat(rng.usize(2..=5));
        let mut layout = Layout::empty(&racks);
        for topic in 0..rng.usize(2..=5) {
            let brokers = rng.usize(2..=racks.len());
            let count = rng.usize(2..=8);
            let lists = striped(&mut rng, &racks[..brokers], count, 2);
            let bytes = rng.u64(100..500);
            layout.add(&format!("t{topic}"), &lists, || {
                (bytes + rng.u64(..50)) << 30
            });
        }
        let before = as_kafka_places(&layout, &[1; 4], 0, 0.5 + 0.45 * rng.f64());

        let mut limited = goal();
        limited.max_bytes = Some(rng.u64(..2_000) << 30);
        for goal in [goal(), limited] {
            let (after, copied) = execute(&before, &place(&before, &goal));
            assert!(fullest(&after) <= fullest(&before), "seed {seed}");
            assert!(copied <= goal.max_bytes.unwrap_or(u64::MAX), "seed {seed}");
            moved += usize::from(copied > 0);
        }
    }
    assert!(moved > 300, "{moved}");
}

#[test]
fn new_broker_with_twelve_disks_gets_its_share_from_one_run() {
    let mut layout = Layout::empty("-------");
    for topic in 0..35 {
        layout.add(
            &format!("t{topic}"),
            &ring(&[1, 2, 3, 4, 5, 6], 24, 3),
            || 20 << 30,
        );
    }
    let before = as_kafka_places(&layout, &[1; 12], 0, 0.7);

    for goal in [goal(), adding(7)] {
        let (after, copied) = execute(&before, &place(&before, &goal));
        // The old brokers give evenly from their disks, which then need few moves.
        let received: u64 = dirs(&after, 7).iter().map(log_bytes).sum();
        assert!(copied * 10 <= received * 11, "{copied} for {received}");
        for dir in dirs(&after, 7) {
            assert!(log_bytes(dir) * 100 >= total(&layout) / 7 / 12 * 90);
        }
        assert_eq!(place(&after, &goal).log_dirs, [].into());
    }
}

#[test]
fn empty_replicas_are_spread_over_the_disks() {
    let mut layout = Layout::empty("--");
    layout.add("old", &vec![vec![1]; 3], || 1 << 30);
    layout.add("new", &vec![vec![1]; 24], || 0);
    let before = as_kafka_places(&layout, &[1; 3], 0, 0.5);

    let mut goal = adding(2);
    goal.topics = vec!["new".into()];
    let (after, _) = execute(&before, &place(&before, &goal));
    assert!(dirs(&after, 2).iter().all(|dir| dir.replicas.len() == 4));
}

#[test]
fn directories_of_one_volume_are_not_named() {
    let mut layout = Layout::empty("---");
    layout.add("t", &ring(&[1, 2], 24, 1), || 100);
    for size in [2_000, 100_000] {
        layout.disks = (1..=3).map(|id| (BrokerId(id), size)).collect();
        let mut shared = layout.view();
        for id in 1..=3 {
            let mut second = dirs(&shared, id)[0].clone();
            second.replicas.clear();
            dirs_mut(&mut shared, id).push(second);
        }

        let filling = place(&shared, &goal());
        assert_eq!(filling.assignments.len(), 8);
        assert!(filling.log_dirs.is_empty() && filling.fullest_disks.is_empty());
    }
}

#[test]
fn two_added_disks_are_filled_by_one_run() {
    let after = rebalanced(&broker_with(&[&[50; 12], &[], &[]]));
    assert_eq!(stored(&after), [200; 3]);
}

#[test]
fn small_relief_moves_nothing_unless_it_ends_the_risk() {
    let relieved = |fuller: usize, emptier: usize| {
        let view = broker_with(&[&vec![10; fuller], &vec![10; emptier]]);
        !place(&view, &goal()).assignments.is_empty()
    };
    assert!(!relieved(52, 48));
    assert!(relieved(56, 44));
    assert!(relieved(91, 83));
}

#[test]
fn cordoned_directory_gives_but_does_not_take() {
    let mut view = broker_with(&[&[100; 8], &[], &[100; 2]]);
    dirs_mut(&mut view, 1)[0].is_cordoned = true;
    dirs_mut(&mut view, 1)[1].is_cordoned = true;
    assert_eq!(stored(&rebalanced(&view)), [500, 0, 500]);
}

#[test]
fn disk_that_cannot_be_relieved_does_not_hold_up_the_others() {
    let view = broker_with(&[&[100; 8], &[100; 6], &[]]);
    let mut goal = goal();
    goal.excluded_topics = vec!["d0".into()];

    let filling = place(&view, &goal);
    assert_eq!(stored(&execute(&view, &filling).0), [800, 300, 300]);
    assert_eq!(filling.rebalance.unwrap().uneven_log_dirs, ids(&[1]));
}

#[test]
fn broker_with_an_offline_directory_or_a_running_move_is_named_and_left_alone() {
    let changes: [fn(&mut LogDir); 2] = [
        |dir| dir.error = Some(ErrorCode::KAFKA_STORAGE_ERROR),
        |dir| _ = dir.future_replicas.insert(("d0".into(), 0), 0),
    ];
    for change in changes {
        let mut view = broker_with(&[&[100; 8], &[100], &[]]);
        change(&mut dirs_mut(&mut view, 1)[2]);

        let filling = place(&view, &goal());
        assert_eq!(filling.assignments, []);
        assert_eq!(filling.rebalance.unwrap().unsettled_log_dirs, ids(&[1]));
    }
}

#[test]
fn running_copy_takes_the_room_of_its_disk() {
    let mut layout = Layout::empty("--");
    layout.add("running", &[vec![2]], || 850);
    layout.add("t", &vec![vec![1]; 8], || 100);
    let mut view = as_kafka_places(&layout, &[1, 1], 1, 0.85);
    dirs_mut(&mut view, 1)[1]
        .replicas
        .insert(("running".into(), 0), 0);
    let mut running = Reassignment::default();
    running.adding.push(BrokerId(1));
    view.reassignments.insert(("running".into(), 0), running);

    let mut goal = goal();
    goal.topics = vec!["t".into()];
    let log_dirs = place(&view, &goal).log_dirs;
    assert!(log_dirs.keys().all(|&(_, id)| id != BrokerId(1)));
}

#[test]
fn limit_counts_the_moves_and_names_the_smallest() {
    let view = broker_with(&[&[100; 8], &[]]);
    let within = |max_bytes| {
        let mut goal = goal();
        goal.max_bytes = Some(max_bytes);
        let filling = place(&view, &goal);
        let copied = execute(&view, &filling).1;
        let remainder = filling.rebalance.unwrap().remainder.unwrap();
        (copied, remainder.bytes, remainder.least_limit)
    };
    assert_eq!(within(250), (200, 200, None));
    assert_eq!(within(99), (0, 400, Some(100)));
}

#[test]
fn limit_relieves_a_nearly_full_disk_before_the_brokers_are_levelled() {
    let mut layout = Layout::empty("---");
    layout.add("a", &vec![vec![1]; 19], || 50);
    layout.add("b", &vec![vec![2]; 17], || 50);
    let mut view = as_kafka_places(&layout, &[1, 1], 1, 0.95);

    // Broker 2 stores the most, on two disks, and would get the whole limit.
    layout.add("c", &vec![vec![2]; 17], || 50);
    view.cluster = layout.cluster.clone();
    let second = &mut dirs_mut(&mut view, 2)[1];
    second.replicas = (0..17).map(|index| (("c".into(), index), 50)).collect();
    second.usable_bytes = Some(150);

    let mut goal = goal();
    goal.max_bytes = Some(200);
    let (after, copied) = execute(&view, &place(&view, &goal));
    assert!(fullest(&after) < 0.9 && copied == 200);
}

#[test]
fn check_advises_the_rebalance_only_if_it_relieves_the_full_disk() {
    let advice = |view: &View| {
        [Mitigation::EvenOutDisks, Mitigation::FreeDiskSpace].map(|step| advises(view, step))
    };
    let spacious = broker_with(&[&[190; 5], &[100]]);
    assert_eq!(advice(&spacious), [true, false]);
    assert!(fullest(&rebalanced(&spacious)) < 0.9);

    let mut reassigning = spacious;
    let id = ("d1".into(), 0);
    reassigning
        .reassignments
        .insert(id, Reassignment::default());
    let giant = broker_with(&[&[950], &[100]]);
    let crowded = broker_with(&[&[190; 5], &[800]]);
    for view in [reassigning, giant, crowded] {
        assert_eq!(advice(&view), [false, true]);
    }
}

#[test]
fn full_disk_is_relieved_while_a_peer_rules_out_copies() {
    let mut layout = Layout::empty("---");
    layout.add("t", &vec![vec![1, 2]; 19], || 50);
    let stop: fn(&mut View) = |view| {
        view.brokers.remove(&BrokerId(2));
        view.cluster.brokers.remove(&BrokerId(2));
    };
    let hang: fn(&mut View) = |view| {
        view.brokers.get_mut(&BrokerId(2)).unwrap().status = BrokerStatus::Hung;
    };
    let cordon_peer: fn(&mut View) = |view| {
        for dir in dirs_mut(view, 2) {
            dir.is_cordoned = true;
        }
    };

    for block in [stop, hang, cordon_peer] {
        let mut view = as_kafka_places(&layout, &[1, 1], 1, 0.95);
        block(&mut view);
        assert!(advises(&view, Mitigation::EvenOutDisks));

        let filling = place(&view, &goal());
        assert_eq!(filling.copy_obstacles.len(), 1);
        assert_eq!(filling.in_place(&view).len(), filling.assignments.len());
        assert!(filling.log_dirs.keys().all(|(_, broker)| broker.0 == 1));

        let mut limited = goal();
        limited.max_bytes = Some(120);
        assert_eq!(execute(&view, &place(&view, &limited)).1, 100);

        // With nothing left to move, the obstacle is the result.
        let (after, _) = execute(&view, &filling);
        assert!(dirs(&after, 1).iter().all(|dir| usage(dir) < 0.6));
        assert!(goal().place(&after, &Default::default()).is_err());
    }
}

#[test]
fn excluded_broker_still_has_its_disks_evened_out() {
    let view = broker_with(&[&[190; 5], &[100]]);
    let mut goal = goal();
    goal.excluded_brokers.insert(BrokerId(1));
    assert!(fullest(&execute(&view, &place(&view, &goal)).0) < 0.9);
}
