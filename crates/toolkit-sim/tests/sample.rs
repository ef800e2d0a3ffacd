//! The quick sample that `cargo test` runs. The binary runs the default seeds and the sweep.

use std::ops::ControlFlow;

use klamm_toolkit_sim::{Campaign, Cases};

fn assert_passes(campaign: &Campaign) {
    let report = campaign.run(|_| ControlFlow::Continue(()));
    assert!(
        report.runs() > 0 && report.has_passed(),
        "{report}\nreplay with: cargo run -p klamm-toolkit-sim -- ARGUMENTS"
    );
}

#[test]
fn seeds_pass() {
    assert_passes(&Campaign {
        seeds: 0..20,
        ..Campaign::default()
    });
}

#[test]
fn drain_survives_a_kill_at_every_step() {
    assert_passes(&Campaign {
        cases: Cases::Matching("drain/*/Kill*".to_owned()),
        ..Campaign::default()
    });
}

#[test]
fn sequences_have_only_known_failures() {
    assert_passes(&Campaign {
        sequences: (0..5).collect(),
        ..Campaign::default()
    });
}
