mod admissions;
mod clocks;
mod dir_moves;
mod drains;
mod hosts;
mod incidents;
mod light_traffic;
mod lookups;
mod lost_reorders;
mod new_replicas;
mod orders;
mod pairs;
mod pauses;
mod postcondition;
mod records;
mod refusal_table;
mod removals;
mod restarts;
mod roll_admission;
mod roll_failures;
mod roll_parallel;
mod roll_settings;
mod rolls;
mod sampling;
mod simultaneous;
mod standing;
mod sweep;
mod throttles;
mod unclean;
mod unread;

use std::time::Duration;

use crate::checker::Check;
use crate::fault::{BadChange, Boundary, CommandFailure, Fault};
use crate::report::Milestone;
use crate::scenario::{Access, DeniedApi, Mistake, Restart, Scenario};
use crate::{Campaign, DEFAULT_SEEDS, Report, run, simulate};

impl Scenario {
    /// Asserts that all checks pass, and that no command has to be repeated.
    fn pass(&self, seed: u64) -> Report {
        let report = simulate(seed, |_| self.clone());
        let is_repeated =
            report.count(Milestone::Repetition) + report.count(Milestone::Continuation) > 0;
        let trace = report.trace.join("\n");
        assert!(report.has_passed() && !is_repeated, "{trace}\n{report}");
        report
    }
}

impl Report {
    /// Drops the events before the first one that contains `text`.
    fn since(mut self, text: &str) -> Self {
        let first = self.trace.iter().position(|it| it.contains(text));
        self.trace.drain(..first.expect(text));
        self
    }

    /// Returns the time of the first event that contains `text`.
    fn time_of(&self, text: &str) -> Option<Duration> {
        self.times_of(text).next()
    }

    fn times_of(&self, text: &str) -> impl Iterator<Item = Duration> {
        self.trace
            .iter()
            .filter(move |line| line.contains(text))
            .filter_map(|line| line.split_whitespace().next()?.parse().ok())
            .map(Duration::from_secs_f64)
    }

    /// Asserts that both events occur, and that the first `later` follows the first `earlier`.
    #[track_caller]
    fn assert_order(&self, earlier: &str, later: &str) {
        let times = self.time_of(earlier).zip(self.time_of(later));
        assert!(
            times.is_some_and(|(first, second)| first < second),
            "{earlier:?} must precede {later:?}:\n{}",
            self.trace.join("\n")
        );
    }
}

/// Each of these seeds has found a fault in the toolkit or the checkers that the default seeds do
/// not reach.
#[test]
fn regression_seeds_pass() {
    let mut failures = Vec::new();
    for seed in [
        1831, 2943, 3161, 3472, 3805, 4789, 9_100_097, 9_100_391, 9_101_002, 9_101_038, 9_101_463,
        9_101_839, 9_102_189, 9_104_691, 9_200_217, 9_201_229, 9_200_482, 9_200_560, 9_201_297,
        9_202_021, 9_203_239, 9_204_383, 9_300_082, 9_300_991, 9_301_121, 9_301_125, 9_301_688,
        9_301_744, 9_303_360, 9_304_761, 9_304_942, 9_307_338, 9_307_944, 9_308_082, 9_308_103,
        9_308_365, 9_308_491, 9_309_060, 9_309_290, 9_402_528, 9_403_275, 9_700_548, 9_801_810,
        41_001_871, 41_003_450, 41_004_055, 41_004_137, 41_005_587, 41_006_431, 41_007_201,
        41_007_287, 41_007_554, 41_009_801, 41_010_366, 41_010_918, 41_011_001, 41_011_405,
        41_011_984, 9_200_002, 9_201_911, 9_204_121,
        // A restart command fails after another node has received the change.
        9_302_850,
        // A reorder times out on a paused broker, while another tool reassigns the partition.
        9_307_600,
        // After a roll's drain, a crash returns a partition of an excluded topic to the broker.
        9_202_220,
        // A trial's partition can return only to a follower with the limit from before the roll.
        9_201_021,
        // The operator has excluded the only topic of a broker that is written, so it has no trial.
        9_305_021,
        // A correction must begin with an isolated leader, and not with the follower it strands.
        9_308_261,
        // Another tool's reassignment prefers the drained broker again, which is no restore of it.
        9_201_233, 9_307_582,
    ] {
        let report = crate::run(seed);
        if !report.has_passed() {
            failures.push(format!("seed {seed}: {report}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn seeds_pass_and_cover_every_fault() {
    let campaign = Campaign {
        seeds: DEFAULT_SEEDS,
        ..Campaign::default()
    };
    let mut report = campaign.run(|_| std::ops::ControlFlow::Continue(()));
    // No default seed closes a controller's port.
    report.add(run(451));
    assert!(
        report.has_passed(),
        "{report}\nreplay with: cargo run -p klamm-toolkit-sim -- --seed N"
    );

    let mut missing = vec![
        Milestone::Interruption,
        Milestone::ParallelStep,
        Milestone::Continuation,
        Milestone::Repetition,
        Milestone::Revert,
        Milestone::Admission("failed"),
        Milestone::Admission("drained"),
        Milestone::Boundary(Boundary::Confirmation),
        Milestone::ExternalRestart,
        Milestone::Correction,
        Milestone::FailedVerification,
        Milestone::Recopy,
        Milestone::Mistake(Mistake::Continues),
        Milestone::Mistake(Mistake::BadCorrection),
    ];
    missing.extend(Boundary::OF_ROLL.map(Milestone::Boundary));
    missing.extend(CommandFailure::ALL.map(Milestone::CommandFailure));
    missing.extend(Fault::ALL.map(Milestone::Fault));
    missing.extend(BadChange::RANDOM.map(Milestone::BadChange));
    missing.extend(
        [
            Restart::Graceful,
            Restart::Instant,
            Restart::Kill,
            Restart::ReplacePod,
        ]
        .map(Milestone::Restart),
    );
    missing.extend([Access::Direct, Access::Proxies, Access::Tunnel].map(Milestone::Access));
    missing.extend(
        [DeniedApi::DescribeQuorum, DeniedApi::DescribeBrokerConfigs].map(Milestone::Denied),
    );
    missing.extend(
        [
            Check::Stop,
            Check::Election,
            Check::Success,
            Check::Commit,
            Check::BadChange,
            Check::Reorder,
            Check::Recovery,
            Check::Preparation,
            Check::Refusal,
            Check::Warning,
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
