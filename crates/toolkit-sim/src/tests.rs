mod rolls;

use crate::checker::Check;
use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Access, DeniedApi, Restart};
use crate::{run, run_all};

#[test]
fn seeds_pass_and_cover_every_fault() {
    let report = run_all(0..200, |_| {});
    assert!(
        report.violations.is_empty(),
        "{report}\nreplay with: cargo run -p klamm-toolkit-sim -- --seed N"
    );

    let mut missing = vec![
        Milestone::Interruption,
        Milestone::ParallelStep,
        Milestone::Continuation,
        Milestone::Revert,
        Milestone::StopRefused,
    ];
    missing.extend(Fault::ALL.map(Milestone::Fault));
    missing.extend(BadChange::ALL.map(Milestone::BadChange));
    missing.extend([Restart::Graceful, Restart::Kill, Restart::ReplacePod].map(Milestone::Restart));
    missing.extend([Access::Direct, Access::Proxies, Access::Tunnel].map(Milestone::Access));
    missing.extend(
        [DeniedApi::DescribeQuorum, DeniedApi::DescribeBrokerConfigs].map(Milestone::Denied),
    );
    missing.extend(
        [
            Check::Stop,
            Check::Election,
            Check::Success,
            Check::BadChange,
            Check::Progress,
        ]
        .map(Milestone::Checked),
    );
    missing.retain(|it| !report.milestones.contains_key(it));
    assert_eq!(missing, []);
}

#[test]
fn seed_replays_every_request() {
    for seed in 0..10 {
        let report = run(seed);
        assert!(report.requests > 0);
        assert_eq!(report, run(seed), "seed {seed}");
    }
}
