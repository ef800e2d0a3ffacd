//! Following the steps of `check` ends each outage, and loses no record that any replica still has.

use std::ops::ControlFlow;

use crate::report::Milestone;
use crate::{Campaign, Cases, Report};

/// The default run has all nodes and layouts.
fn pass(pattern: &str) -> Report {
    let campaign = Campaign {
        cases: Cases::Matching(format!("incidents/{pattern}")),
        ..Campaign::default()
    };

    let report = campaign.run(|_| ControlFlow::Continue(()));
    assert!(report.runs() > 0 && report.has_passed(), "{report}");
    report
}

#[test]
fn steps_cure_every_incident() {
    let report = pass("*/dedicated");
    for cure in [
        "start", "repair", "drain", "transfer", "stop", "kill", "recover",
    ] {
        assert!(report.count(Milestone::Cure(cure)) > 0, "{cure}: {report}");
    }
}

#[test]
fn last_leader_that_lost_power_waits_for_a_recovery() {
    for pattern in ["power-late-123/*", "power-early-123/*"] {
        let report = pass(pattern);
        assert_eq!(report.count(Milestone::Cure("recover")), report.runs());
    }
}

#[test]
fn better_log_survives_a_power_loss_with_a_min_isr_of_one() {
    for (history, is_stopped_log_better) in [("power-alone", true), ("power-late", false)] {
        let report = pass(&format!("{history}-123/min-isr-1"));
        let kept = report.count(Milestone::Cure("keep the stopped log"));
        assert_eq!(kept > 0, is_stopped_log_better, "{history}: {report}");
    }
}

#[test]
fn intact_replicas_need_no_unclean_election() {
    assert_eq!(pass("stale-123/*").count(Milestone::Cure("recover")), 0);
}
