//! The sweep must disrupt the step that a case names.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::report::{Deletion, Limit, Milestone};
use crate::steps::StepKind;
use crate::sweep::{SLOW_CANCELLATIONS, bases};
use crate::{Campaign, Cases, Report};

#[test]
fn case_is_killed_at_its_step() {
    let base = bases().into_iter().find(|it| it.name == "drain").unwrap();
    let steps = base.case().run().steps;
    let mut kinds = BTreeSet::new();
    for case in base
        .cases(&steps)
        .filter(|it| it.name.ends_with("Kill-Undo"))
    {
        let index: usize = case.name.split('/').nth(1).unwrap().parse().unwrap();
        let report = case.run();
        assert_eq!(report.steps[..=index], steps[..=index], "{}", case.name);
        assert_eq!(report.steps[index + 1].kind, StepKind::Start);
        assert_eq!(report.count(Milestone::Interruption), 1);
        assert_eq!(report.count(Milestone::Undo), 1);
        kinds.insert(steps[index].kind);
    }
    assert_eq!(
        kinds,
        [StepKind::Save, StepKind::Election, StepKind::Reorder].into()
    );
}

#[test]
fn pattern_selects_cases_and_observer_ends_them() {
    let runs = |pattern: &str, flow: ControlFlow<()>| {
        let campaign = Campaign {
            cases: Cases::Matching(pattern.to_owned()),
            ..Campaign::default()
        };
        campaign.run(|_| flow).runs()
    };
    let all = ControlFlow::Continue(());
    assert_eq!(runs("elect-plain", all), 1);
    assert_eq!(runs("elect-plain/0/Crash-1-*", all), 2);
    assert_eq!(runs("elect-plain/0/Crash-1", all), 0);
    assert_eq!(runs("elect-plain/*/*", ControlFlow::Break(())), 1);
}

fn run_cases(pattern: &str) -> Report {
    let campaign = Campaign {
        cases: Cases::Matching(pattern.to_owned()),
        ..Campaign::default()
    };
    campaign.run(|_| ControlFlow::Continue(()))
}

/// Runs a base undisturbed.
fn pass(name: &str) -> Report {
    let base = bases().into_iter().find(|it| it.name == name).unwrap();
    let report = base.case().run();
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report
}

#[test]
fn sticky_producer_fails_no_trial() {
    assert_eq!(
        pass("elect-sticky").count(Milestone::Admission("passed")),
        1
    );
    assert_eq!(pass("roll-sticky").count(Milestone::Continuation), 0);
}

#[test]
fn broker_that_rejects_writes_fails_its_trial() {
    // The election records its drain, whereas the repeated restore tests the broker again.
    for (name, trials) in [("elect-RejectsWrites", 1), ("restore-RejectsWrites", 2)] {
        assert_eq!(
            pass(name).count(Milestone::Admission("failed")),
            trials,
            "{name}"
        );
    }
}

/// The broker leads two partitions when it fails its trial. Wherever the kill comes, the run that
/// reports the broker as drained must have taken both back.
#[test]
fn next_election_completes_an_interrupted_drain() {
    let report = run_cases("elect-RejectsWrites/*/Kill-Continue");

    assert!(report.has_passed(), "{report}");
    assert!(
        report.count(Milestone::Admission("drained")) > 0,
        "{report}"
    );
}

#[test]
fn strict_election_defers_a_broker_that_differs() {
    for defect in [
        "ShortensRetention",
        "Compacts",
        "ClosesSecondPort",
        "RaisesMinIsr",
    ] {
        let report = pass(&format!("elect-{defect}"));

        // After a demotion, the repetition reports its record.
        let [deferred, drained] =
            ["deferred", "drained"].map(|result| report.count(Milestone::Admission(result)));
        assert!(deferred > 0, "{defect}");
        assert_eq!(deferred + drained, 2, "{defect}");

        // Only t2 inherits the brokers' min ISR.
        let harmful_election = match defect {
            "RaisesMinIsr" => "t2-0 (leader 1,",
            _ => "(leader 1,",
        };
        report.assert_order("node 1 exits", harmful_election);
    }
}

#[test]
fn mismatching_controller_stops_the_roll() {
    for name in [
        "roll-controllers-missed-upgrade",
        "roll-controllers-AddsSetting",
    ] {
        pass(name).assert_order("klamm fails", "Finished");
    }
}

/// Each of these cases has found a fault in the toolkit or the checkers.
#[test]
fn regression_cases_pass() {
    for name in [
        "elect-LinkCut/1/Pause-3-late",
        "restore-FollowerCut/9/ControllerCut-2-late",
        "roll-combined/2/Bounce-1-late",
        "recover/6/Drain-1-late",
        "recover/8/ControllerCut-3-late",
        "reassign-CutsLink/42/Kill-Continue",
        "reassign-batch/24/Pause-2-late",
        "reassign-Isolates/14/ClosedPort-1-early",
        "reassign-small-disk-Rejected/7/ClosedPort-1-early",
        "reassign-RaisesMinIsr+proxies/0/ClosedPort-1-early",
        "reassign-RejectsWrites/20/Crash-1-early",
        "reassign-RejectsWrites/19/LostJournal",
        "retire-cordoned-Isolates/20/Kill-Undo",
        "restore-RejectsWrites+combined/17/ControllerCut-3-late",
        "elect-RejectsWrites/3/Kill-Continue",
        "elect-RejectsWrites/6/Kill-Continue",
        "roll-no-drain/16/Kill-Revert",
        "roll-RejectsWrites-correct/35/Crash-1-late",
        "drain-ShortensRetention/9/Pause-3-late",
        "restore-ShortensRetention/1/Kill-Undo",
        "restore-RejectsWrites/5/Pause-3-early",
        "retire-cordoned-Isolates/15/TopicCreation-3-early",
        "elect-RaisesMinIsr/4/Crash-1-late",
        "hooks-ShortensRetention/9/Kill-Continue",
    ] {
        let report = run_cases(name);
        assert!(
            report.runs() == 1 && report.has_passed(),
            "{name}: {report}"
        );
    }
}

/// A fix of the fault must delete its record.
#[test]
fn each_recorded_slow_cancellation_still_occurs() {
    for (name, _) in SLOW_CANCELLATIONS {
        let report = run_cases(name);
        let count = report.count(Milestone::Limit(Limit::SlowCancellation));
        assert!(report.has_passed() && count == 1, "{name}: {report}");
    }
}

/// Broker 1 compacts its logs, and the disruption comes as the election begins.
#[test]
fn each_excused_deletion_has_a_case() {
    for (disruption, deletion) in [
        ("Crash-3-early", Deletion::FailoverBeforeDemotion),
        ("Crash-3-late", Deletion::OnlySuccessor),
        ("Rebalance-1-early", Deletion::RebalanceBeforeDemotion),
        ("Reassignment-1-late", Deletion::ForeignReassignment),
        ("TemporaryTopic-1-early", Deletion::NewTopic),
    ] {
        let report = run_cases(&format!("elect-Compacts/2/{disruption}"));
        let count = report.count(Milestone::Limit(Limit::Deletion(deletion)));
        assert!(report.has_passed() && count > 0, "{disruption}: {report}");
    }
}

#[test]
fn weighted_balance_moves_only_a_lasting_load() {
    let even = "load: led [2, 2, 2]";
    pass("balance-bytes").assert_order("klamm sends ElectLeaders", even);
    assert_eq!(pass("balance-bytes-ended-job").time_of("klamm sends"), None);
}

#[test]
fn faulty_follower_fails_no_proven_leader() {
    assert_eq!(pass("drain-Stall").count(Milestone::Admission("failed")), 0);
}

/// The default run has the other kinds of traffic too.
#[test]
fn advice_cures_every_set_of_cut_links() {
    let report = run_cases("links/*/acksall-shrunk-2");
    assert!(report.runs() == 64 && report.has_passed(), "{report}");
    for cure in ["repair", "transfer", "stop"] {
        assert!(report.count(Milestone::Cure(cure)) > 0, "{report}");
    }
}

#[test]
fn copies_avoid_a_small_disk_unless_the_broker_chooses() {
    let failure = |name: &str| pass(&format!("reassign-small-disk-{name}")).time_of("klamm fails");
    assert_eq!(failure("Honoured"), None);
    assert!(failure("Ignored").is_some() && failure("Rejected").is_some());
}
