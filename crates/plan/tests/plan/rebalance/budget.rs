//! A rebalance with a limit on the bytes to copy.

use super::disks::layouts;
use super::*;

fn within(max_bytes: u64) -> ReassignmentGoal {
    let mut goal = goal();
    goal.max_bytes = Some(max_bytes);
    goal
}

#[test]
fn limited_runs_keep_the_limit_and_the_ceiling_and_finish_the_rebalance() {
    let families = untidy_layouts()
        .step_by(5)
        .chain(layouts(Layout::mixed_disks).take(3))
        .chain(layouts(Layout::skewed_keys).take(3));
    for (name, mut layout) in families {
        let mut limit = rebalance(&layout, &goal()).copied_bytes / 4;
        for run in 0.. {
            assert!(run < 20, "{name}");
            let outcome = rebalance(&layout, &within(limit));
            let report = &outcome.report;
            assert!(outcome.copied_bytes <= limit, "{name}");
            let has_grown = exceeds_ceiling(&layout, &outcome.after);
            assert!(!has_grown || report.repaired_partitions > 0, "{name}");

            layout = outcome.after;
            match report.remainder {
                Some(remainder) => limit = remainder.least_limit.unwrap_or(limit),
                None => break,
            }
        }
        assert_eq!(rack_violations(&layout), 0, "{name}");
        assert!(is_settled(&layout), "{name}");
    }
}

#[test]
fn limit_goes_to_the_fullest_broker() {
    let mut layout = Layout::empty("----");
    for (name, id, count) in [("a", 1, 20), ("b", 2, 12), ("c", 3, 8)] {
        for topic in 0..count {
            layout.add(&format!("{name}{topic}"), &[vec![id]], || 100);
        }
    }

    let outcome = rebalance(&layout, &within(300));
    assert!(
        outcome
            .after
            .stored()
            .into_values()
            .eq([1_700, 1_200, 800, 300])
    );
    assert_eq!(outcome.report.remainder.unwrap().bytes, 900);
}

#[test]
fn smallest_limit_is_named_if_no_move_fits() {
    for (name, layout) in layouts(Layout::skewed_keys).take(4) {
        let remainder = rebalance(&layout, &within(1)).report.remainder;
        let least = remainder.unwrap().least_limit.unwrap();
        assert_eq!(
            rebalance(&layout, &within(least - 1)).copied_bytes,
            0,
            "{name}"
        );
        assert_eq!(
            rebalance(&layout, &within(least)).copied_bytes,
            least,
            "{name}"
        );
    }
}
