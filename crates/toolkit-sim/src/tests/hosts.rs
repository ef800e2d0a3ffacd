//! Three hosts with separate files keep each other's refusals, and any of them can end one.

use std::ops::Range;

use klamm_protocol::BrokerId;

use crate::checker::Check;
use crate::report::Milestone;
use crate::scenario::Action::{self, CorrectPolicy, CreateTopic, Repair, Timer, Verify};
use crate::scenario::Host::{A, B, C};
use crate::scenario::{Damage, Scenario};
use crate::{Report, simulate};

const REFUSED: BrokerId = BrokerId(2);
const OTHER: BrokerId = BrokerId(1);

fn pass(agenda: &[Action]) -> Report {
    let report = simulate(0, |_| Scenario::of_hosts(agenda.to_vec()));
    let is_verified = report.count(Milestone::Checked(Check::Share)) > 0;
    let trace = report.trace.join("\n");
    assert!(report.has_passed() && is_verified, "{trace}\n{report}");
    report
}

/// `KLAMM_HOSTS_SEED` selects one seed instead, and prints its events.
fn pass_seeds(mut seeds: Range<u64>) -> Report {
    let selected = std::env::var("KLAMM_HOSTS_SEED").ok();
    if let Some(seed) = &selected {
        let seed: u64 = seed.parse().expect("KLAMM_HOSTS_SEED is a number");
        seeds = seed..seed + 1;
    }

    let mut total = Report::default();
    for seed in seeds {
        let report = simulate(seed, |rng| Scenario::random_hosts(seed, rng));
        if selected.is_some() {
            println!("{}", report.trace.join("\n"));
        }
        total.add(report);
    }
    assert!(total.has_passed(), "{total}");
    total
}

#[test]
fn seeded_hosts_keep_refusals_and_end_even() {
    let report = pass_seeds(0..4);
    for damage in Damage::ALL {
        assert!(report.count(Milestone::Damage(damage)) > 0, "{damage:?}");
    }
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim` runs it"]
fn many_seeded_hosts_keep_refusals_and_end_even() {
    pass_seeds(4..40);
}

#[test]
fn drain_after_a_new_topic_avoids_the_broker_that_another_host_has_demoted() {
    pass(&[
        Action::Damage(REFUSED, Damage::Compaction),
        Timer(A),
        CorrectPolicy,
        CreateTopic(REFUSED),
        Action::Drain(B, OTHER),
        Action::Restore(B, OTHER),
        Repair,
        Action::Restore(C, REFUSED),
        Verify,
    ]);
}

#[test]
fn balance_does_not_repeat_the_failed_trial_of_another_host() {
    let report = pass(&[
        Action::Damage(REFUSED, Damage::FailedTrial),
        Timer(A),
        Action::Balance(B),
        Repair,
        Action::Restore(C, REFUSED),
        Verify,
    ]);
    assert_eq!(report.count(Milestone::Admission("failed")), 1);
}

#[test]
fn timer_adds_no_leaders_after_the_restore_of_another_host() {
    pass(&[
        Action::Damage(REFUSED, Damage::HarmfulSetting),
        Timer(A),
        Repair,
        Action::Restore(B, REFUSED),
        Verify,
    ]);
}
