//! Following the steps of `check` ends each outage, and loses no record that an intact replica has.

use std::ops::ControlFlow;

use crate::report::Milestone;
use crate::{Campaign, Cases, Report};

/// The default run has all nodes and layouts.
fn pass(pattern: &str) -> Report {
    let campaign = Campaign {
        seeds: 0..0,
        cases: Cases::Matching(format!("incidents/{pattern}")),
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
fn intact_replicas_need_no_unclean_election() {
    assert_eq!(pass("stale-123/*").count(Milestone::Cure("recover")), 0);
}
