//! The policy is the four rules of "What klamm refuses" in the manual, with their exceptions.

use klamm_plan::policy::Command::{self, CheckStop, Move, Reassignment, Roll};
use klamm_plan::policy::Evidence;

/// Requires that `evidence` refuses a broker in exactly the commands that `rule` selects. `rule`
/// also receives whether the command is strict.
fn assert_rule(evidence: Evidence, rule: impl Fn(Command, bool) -> bool) {
    for (flag, strict) in [(false, false), (false, true), (true, false), (true, true)] {
        for command in [
            Move { pace: flag, strict },
            Roll {
                expect: flag,
                strict,
            },
            Reassignment { strict },
            CheckStop { strict },
        ] {
            let is_refused = command.refuses(evidence);
            assert_eq!(
                is_refused,
                rule(command, strict),
                "{command:?}: {evidence:?}"
            );
        }
    }
}

#[test]
fn narrow_gap_only_warns() {
    assert_rule(Evidence::ExcusedGap, |_, _| false);
}

#[test]
fn only_strict_refuses_a_failed_comparison() {
    assert_rule(Evidence::Unreadable, |_, strict| strict);
}

#[test]
fn reassignment_and_declared_roll_refuse_harm_without_strict() {
    for harm in [Evidence::HarmfulSetting, Evidence::WideGap] {
        assert_rule(harm, |command, strict| {
            strict || matches!(command, Reassignment { .. } | Roll { expect: true, .. })
        });
    }
}

#[test]
fn only_the_override_ignores_a_recorded_refusal() {
    // A check has no file.
    assert_rule(Evidence::RecordedRefusal, |command, _| {
        command != Command::OVERRIDE && !matches!(command, CheckStop { .. })
    });
}

#[test]
fn missing_permission_takes_a_second_flag() {
    for denial in [Evidence::DeniedSettings, Evidence::DeniedLogs] {
        assert_rule(denial, |command, strict| match command {
            Move { pace: flag, .. } | Roll { expect: flag, .. } => flag && strict,
            Reassignment { .. } => strict,
            CheckStop { .. } => strict && denial == Evidence::DeniedLogs,
        });
    }
}

#[test]
fn broken_listener_refuses_in_a_reassignment_and_a_paced_strict_move() {
    assert_rule(Evidence::BrokenListener, |command, strict| match command {
        Move { pace, .. } => pace && strict,
        _ => matches!(command, Reassignment { .. }),
    });
}

#[test]
fn gap_after_a_restart_stops_every_roll() {
    assert_rule(Evidence::GapAfterRestart, |command, _| {
        matches!(command, Roll { .. })
    });
}
