//! Three hosts with separate files keep each other's refusals, and any of them can end one.

use std::ops::Range;

use klamm_protocol::BrokerId;

use crate::checker::Check;
use crate::report::Milestone;
use crate::scenario::Action::{self, CorrectPolicy, CreateTopic, Repair, Timer, Verify};
use crate::scenario::Host::{A, B, C};
use crate::scenario::{Damage, Scenario};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const REFUSED: BrokerId = BrokerId(2);
const OTHER: BrokerId = BrokerId(1);

fn pass(agenda: &[Action]) -> Report {
    pass_scenario(Scenario::of_hosts(agenda.to_vec()))
}

fn pass_scenario(scenario: Scenario) -> Report {
    let report = simulate(0, |_| scenario);
    let is_verified = report.count(Milestone::Checked(Check::Share)) > 0;
    let trace = report.trace.join("\n");
    assert!(report.has_passed() && is_verified, "{trace}\n{report}");
    report
}

/// `KLAMM_HOSTS_SEED` selects one seed instead. A selected or failed run prints its events.
fn pass_seeds(mut seeds: Range<u64>) -> Report {
    let selected = std::env::var("KLAMM_HOSTS_SEED").ok();
    if let Some(seed) = &selected {
        let seed: u64 = seed.parse().expect("KLAMM_HOSTS_SEED is a number");
        seeds = seed..seed + 1;
    }

    let mut total = Report::default();
    for seed in seeds {
        let report = simulate(seed, |rng| Scenario::random_hosts(seed, rng));
        if selected.is_some() || !report.has_passed() {
            println!("{}", report.trace.join("\n"));
        }
        total.add(report);
    }
    println!("{total}");
    assert!(total.has_passed());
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
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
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

#[test]
fn restore_of_a_drain_keeps_the_demotion_that_the_drain_has_made() {
    for damage in Damage::ALL {
        let mut scenario = Scenario::of_hosts(vec![
            Action::Damage(REFUSED, damage),
            Action::DrainToFile(A, OTHER),
            Action::RestoreFile(A, OTHER),
            Action::Rebalance,
            Repair,
            Action::Restore(B, REFUSED),
            Verify,
        ]);

        // The damaged broker is then the only successor.
        let topic = &mut scenario.cluster.topics[0];
        (topic.replication_factor, topic.min_isr) = (2, 1);

        let report = pass_scenario(scenario);
        assert!(!is_elected_before_repair(&report), "{damage:?}");
    }
}

#[test]
fn refused_restore_keeps_its_broker_drained_until_the_next_one() {
    for damage in Damage::ALL {
        let report = pass(&[
            Action::Drain(A, REFUSED),
            Action::Damage(REFUSED, damage),
            Action::Restore(A, REFUSED),
            Action::Rebalance,
            Repair,
            Action::Restore(A, REFUSED),
            Verify,
        ]);

        report.assert_order("klamm fails", "next: Repair");
        assert!(!is_elected_before_repair(&report), "{damage:?}");
    }
}

#[test]
fn restore_returns_the_leaders_on_a_host_that_has_only_repeated_the_demotion() {
    let mut scenario = Scenario::of_hosts(vec![
        Action::Damage(REFUSED, Damage::HarmfulSetting),
        Timer(A),
        Action::Drain(B, OTHER),
        Action::Restore(B, OTHER),
        Repair,
        Action::Restore(B, REFUSED),
        Verify,
    ]);

    let topic = &mut scenario.cluster.topics[0];
    (topic.replication_factor, topic.min_isr) = (2, 1);
    pass_scenario(scenario);
}

#[test]
fn timer_passes_again_although_a_new_topic_has_preferred_the_refused_broker() {
    for damage in [Damage::HarmfulSetting, Damage::Compaction] {
        pass(&[
            Action::Damage(REFUSED, damage),
            CreateTopic(REFUSED),
            Timer(A),
            Repair,
            Action::Restore(B, REFUSED),
            Verify,
        ]);
    }
}

#[test]
fn failed_broker_goes_behind_one_that_was_drained_before() {
    pass(&[
        Action::DrainToFile(B, OTHER),
        Action::Damage(REFUSED, Damage::FailedTrial),
        Timer(A),
        Action::RestoreFile(B, OTHER),
        Repair,
        Action::Restore(C, REFUSED),
        Verify,
    ]);
}

#[test]
fn timer_ends_its_demotion_once_a_few_gaps_are_closed() {
    let mut scenario = Scenario::of_hosts(vec![
        Action::Damage(REFUSED, Damage::Gap),
        Timer(A),
        Action::Rebalance,
        Repair,
        Verify,
    ]);

    // A topic without records has no gap, so the broker does not appear drained.
    scenario.cluster.topics[1].traffic = Traffic::Idle;
    pass_scenario(scenario);
}

/// Whether Kafka's rebalancer has elected the refused broker.
fn is_elected_before_repair(report: &Report) -> bool {
    let events = report.trace.iter();
    events
        .skip_while(|event| !event.contains("next: Rebalance"))
        .take_while(|event| !event.contains("next: Repair"))
        .any(|event| event.contains(&format!("(leader {REFUSED},")))
}
