//! Clusters whose counts say little about their disks.

use super::*;

pub(super) type Family = fn(&mut Rng, &str) -> Layout;

/// Iterates over some layouts of a family, each with its description.
pub(super) fn layouts(family: Family) -> impl Iterator<Item = (String, Layout)> {
    let shapes = ["------", "abcabc", "abababab", "abcabcabcabc"];
    (0..).zip(shapes.repeat(2)).map(move |(seed, racks)| {
        let layout = family(&mut Rng::with_seed(seed), racks);
        (format!("seed {seed}, {racks}"), layout)
    })
}

/// Rebalances a family, and returns the medians of the fullest disk and of the bytes copied.
fn medians(family: Family) -> [f64; 2] {
    let mut peaks = Vec::new();
    let mut copied = Vec::new();
    for (name, before) in layouts(family) {
        let outcome = rebalance(&before, &goal());
        let after = &outcome.after;
        assert_eq!(rack_violations(after), 0, "{name}");
        assert!(is_settled(after), "{name}");
        assert!(!exceeds_ceiling(&before, after), "{name}");

        peaks.push(after.fullest_over_share());
        copied.push(outcome.copied_bytes as f64 / total(&before) as f64);
    }

    [peaks, copied].map(median)
}

#[test]
fn mixed_disks_end_equally_full() {
    let [peak, copied] = medians(Layout::mixed_disks);
    assert!(peak <= 1.1 && copied <= 0.25, "{peak}, {copied}");
}

#[test]
fn skewed_keys_are_evened_out_although_the_counts_are_equal() {
    let [peak, copied] = medians(Layout::skewed_keys);
    assert!(peak <= 1.1 && copied <= 0.25, "{peak}, {copied}");
}

#[test]
fn giant_partitions_are_spread() {
    let [peak, copied] = medians(Layout::giants);
    assert!(peak <= 1.25 && copied <= 0.4, "{peak}, {copied}");
}

#[test]
fn small_topics_are_spread_although_the_bytes_are_even() {
    for (name, layout) in layouts(Layout::small_topics) {
        let outcome = rebalance(&layout, &goal());
        assert_eq!(outcome.report.uneven_counts, [].into(), "{name}");
        assert!(outcome.copied_bytes < total(&layout) / 20, "{name}");
        assert!(is_settled(&outcome.after), "{name}");
    }
}

#[test]
fn large_replica_moves_if_that_relieves_the_fullest_broker() {
    let mut layout = Layout::empty("----");
    layout.add("ledger", &[vec![1, 2]], || 3_000);
    layout.add("audit", &[vec![4, 2]], || 1_000);
    layout.add("events", &[vec![3, 1]], || 2_500);

    let after = rebalance(&layout, &goal()).after;
    assert!(after.stored().values().all(|&bytes| bytes <= 4_000));
}

#[test]
fn rack_repair_prefers_the_disk_that_stays_below_the_fullest() {
    let mut layout = Layout::empty("abcca");
    layout.add("small", &vec![vec![3]; 5], || 100);
    for (name, id) in [("a", 1), ("b", 2), ("c", 4), ("d", 5)] {
        layout.add(name, &vec![vec![id]; 20], || 100);
    }
    layout.add("archive", &[vec![1, 2, 5]], || 350);
    let sizes = [4_000, 4_000, 1_000, 4_000, 4_000];
    layout.disks = (1..).map(BrokerId).zip(sizes).collect();

    let Outcome { after, report, .. } = rebalance(&layout, &goal());
    let archive = after.cluster.partition("archive", 0).unwrap();
    let brokers: BTreeSet<_> = archive.replicas.iter().copied().collect();
    assert_eq!(brokers, ids(&[1, 2, 4]));
    assert_eq!(report.overfilled_brokers, [].into());
}

#[test]
fn bloated_broker_is_named_and_not_emptied() {
    let mut layout = Layout::empty("-----");
    layout.add("t", &ring(&[1, 2, 3, 4, 5], 20, 3), || 100);
    layout.bloated = Some(BrokerId(2));

    let outcome = rebalance(&layout, &goal());
    assert_eq!(outcome.filling.assignments, []);
    assert_eq!(outcome.filling.bloated_brokers, ids(&[2]));
    assert_eq!(outcome.report.before[&BrokerId(2)].bytes, Some(6_000));
    assert_eq!(outcome.report.uneven_disks, [].into());
}

#[test]
fn empty_logs_are_evened_out_by_their_counts() {
    let mut layout = Layout::empty("------");
    layout.add("t", &ring(&[1, 2, 3], 24, 2), || 0);

    let after = rebalance(&layout, &goal()).after;
    assert!((1..=6).all(|id| count(&after, id, 2) == 8));
}

#[test]
fn extreme_sizes_end_the_search() {
    let mut layout = Layout::empty("aabb");
    let mut sizes = [u64::MAX >> 5, 1, 0].into_iter().cycle();
    layout.add("t", &ring(&[1, 2, 3], 12, 2), || sizes.next().unwrap());
    assert!(!place(&layout.view(), &goal()).assignments.is_empty());
}

#[test]
fn fill_gives_a_large_disk_more_bytes_but_the_same_leaderships() {
    let mut layout = Layout::empty("----");
    layout.add("t", &ring(&[1, 2, 3], 60, 2), || 100);
    let sizes = [10_000, 10_000, 10_000, 20_000];
    layout.disks = (1..).map(BrokerId).zip(sizes).collect();

    let filling = place(&layout.view(), &crate::reassignment_goal::adding(4));
    let led = filling.assignments.iter();
    let led = led.filter(|assignment| assignment.replicas[0] == BrokerId(4));
    assert!(filling.has_unequal_disks);
    assert_eq!([filling.assignments.len(), led.count()], [48, 15]);
}

#[test]
fn one_broker_with_smaller_replicas_makes_no_other_bloated() {
    let mut layout = Layout::empty("----");
    layout.add("t", &ring(&[1, 2, 3], 24, 3), || 100);
    let mut view = layout.view();
    let dirs = view
        .brokers
        .get_mut(&BrokerId(3))
        .unwrap()
        .log_dirs
        .as_mut();
    dirs.unwrap()[0]
        .replicas
        .values_mut()
        .for_each(|bytes| *bytes /= 2);

    let filling = goal().place(&view, &Default::default()).unwrap();
    assert_eq!(filling.bloated_brokers, ids(&[]));
    let after = filling.rebalance.unwrap().after;
    assert!(
        after.values().all(|usage| usage.bytes <= Some(1_900)),
        "{after:?}"
    );
}
