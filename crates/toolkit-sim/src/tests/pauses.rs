//! One pause of a steady producer, or one interruption of the search for it, must not change the
//! result of a trial.
//!
//! The producer pauses for 5 s while an election, a restore, a roll or a reassignment admits a broker
//! that rejects it. `cargo test -p klamm-toolkit-sim --lib -- --ignored pauses` starts the pause at
//! each second from the first write that klamm sees until the trial's last election.

use std::time::Duration;

use klamm_client::leadership::RollOptions;
use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Command, ElectSpec, OFFSETS_TOPIC, Placement, RollSpec, START, Scenario};
use crate::steps::StepKind;
use crate::traffic::Traffic;
use crate::{Report, simulate};

const SECOND: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(5);
/// How long klamm watches the traffic before it elects the broker for a steady partition.
const WATCH: Duration = Duration::from_secs(10);
const VERDICT: &str = "producers do not write to broker";

#[test]
fn pause_before_the_election_admits_no_rejecting_broker() {
    // The pause begins at the end of the watch, at its start, or in between.
    let offsets = [SECOND, WATCH, WATCH / 2].into_iter().cycle();

    // An election and a restore also get a second partition.
    let [_, elect, restore, ..] = rejecting_brokers(4);
    let scenarios = rejecting_brokers(1).into_iter().chain([elect, restore]);
    for (scenario, before) in scenarios.zip(offsets) {
        assert_refusal(&scenario, Timeline::of(&scenario).election - before);
    }
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn pause_at_any_second_admits_no_rejecting_leader_of_one_partition() {
    pause_at_each_second(1);
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn pause_at_any_second_admits_no_rejecting_leader_of_two_partitions() {
    pause_at_each_second(4);
}

#[test]
fn interrupted_search_admits_no_rejecting_broker() {
    let offsets = [SECOND, WATCH / 2].into_iter().cycle();
    for (scenario, before) in rejecting_brokers(1).iter().zip(offsets) {
        assert_no_admission(scenario, Timeline::of(scenario).election - before, 3);
    }
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn interruption_at_any_second_admits_no_rejecting_broker() {
    for scenario in rejecting_brokers(1) {
        let election = Timeline::of(&scenario).election;
        for before in 1..=WATCH.as_secs() {
            for seconds in [3, 25] {
                assert_no_admission(&scenario, election - Duration::from_secs(before), seconds);
            }
        }
    }
}

#[test]
fn pause_after_an_interruption_admits_no_rejecting_broker() {
    for mut scenario in rejecting_brokers(1) {
        // The watch of a roll survives a shorter interruption.
        let is_roll = matches!(scenario.command, Command::Roll(_));
        let seconds = if is_roll { 13 } else { 3 };
        let interruption = Timeline::of(&scenario).election - WATCH / 2;
        close_port(&mut scenario, interruption, seconds);

        // The pause covers the start of the repeated search.
        let second_search = Timeline::of(&scenario).election - WATCH;
        assert_refusal(&scenario, second_search - SECOND);
    }
}

#[test]
fn pause_after_an_interrupted_search_of_a_roll_admits_no_rejecting_broker() {
    let [_, _, _, mut roll, ..] = rejecting_brokers(1);
    let search = Timeline::of(&roll).first_election - SECOND;
    close_port(&mut roll, search, 13);
    assert_refusal(&roll, Timeline::of(&roll).first_election - SECOND);
}

#[test]
fn interrupted_search_elects_no_unreachable_broker() {
    let mut scenario = election(true);
    scenario.strict = false;
    let start = Timeline::of(&scenario).election - WATCH / 2;
    scenario.inject(Fault::ClientCut, 1, start, 60);

    let report = simulate(0, |_| scenario);
    let trace = report.trace.join("\n");
    let failure = report.time_of("klamm fails").expect(&trace);
    let mut elections = report.times_of("t0-0 (leader 1");
    assert!(
        elections.all(|time| !(start..=failure).contains(&time)),
        "{trace}"
    );
}

#[test]
fn interrupted_search_is_repeated_for_a_healthy_broker() {
    // The search lasts until the port closes, because the producer pauses.
    let mut scenario = election(true);
    let start = START + SECOND;
    scenario.cluster.defect = None;
    scenario.cluster.producer_pause = START - SECOND..start + SECOND;
    scenario.inject(Fault::ClosedPort, 1, start, 3);

    let report = scenario.pass(0);
    let trace = report.trace.join("\n");
    assert_eq!(report.time_of("klamm fails"), None, "{trace}");
    assert_eq!(report.count(Milestone::Admission("passed")), 1, "{trace}");
    let election = election_after(&report, START, &scenario);
    assert!(election > start + WATCH, "{trace}");
}

#[test]
fn write_seen_during_a_copy_counts() {
    let scenario = reassignment(Placement::Replace(BrokerId(1)));
    assert_refusal(
        &scenario,
        Timeline::of(&scenario).first_election - 2 * SECOND,
    );
}

#[test]
fn write_seen_beside_an_idle_leader_counts() {
    let scenario = idle_leader();
    assert_refusal(
        &scenario,
        Timeline::of(&scenario).first_election - 2 * SECOND,
    );
}

#[test]
fn failed_read_does_not_spare_an_idle_leader_its_trial() {
    let scenario = idle_leader();
    let before_search = Timeline::of(&scenario).first_election - 2 * SECOND;
    assert_no_admission(&scenario, before_search, 13);
}

#[test]
fn steady_offset_commits_do_not_replace_a_paused_producer() {
    const HOUR: Duration = Duration::from_secs(3_600);

    // The pause covers the search for the first partition, or begins during its trial.
    for (factor, pause_start) in [(3, START - SECOND), (2, START + 2 * SECOND)] {
        let mut scenario = election(true);
        let mut offsets = scenario.cluster.topics[0].clone();
        offsets.name = OFFSETS_TOPIC.to_owned();
        scenario.cluster.topics.push(offsets);

        let topic = &mut scenario.cluster.topics[0];
        topic.replication_factor = factor;
        topic.min_isr = factor - 1;
        topic.traffic = Traffic::Bursty {
            burst: HOUR,
            pause: PAUSE,
            phase: HOUR - pause_start,
        };

        let report = simulate(0, |_| scenario);
        let verdict = report.time_of(VERDICT).expect("the trial fails");
        let is_tested = report.time_of("t0-0 was written steadily") == Some(verdict);
        let trace = report.trace.join("\n");
        assert!(is_tested && report.has_passed(), "{trace}\n{report}");
    }
}

#[test]
fn healthy_broker_is_elected_at_the_first_write() {
    let light = Traffic::Bursty {
        burst: 2 * SECOND,
        pause: 4 * SECOND,
        phase: Duration::ZERO,
    };
    for (traffic, result, max_seconds) in [
        (Traffic::Idle, "untested", 3),
        (Traffic::Steady, "passed", 2),
        (light, "passed", 2),
    ] {
        let mut scenario = election(true);
        scenario.cluster.defect = None;
        scenario.cluster.topics[0].traffic = traffic;

        let report = scenario.pass(0);
        let delay = election_after(&report, START, &scenario) - START;
        assert!(delay < max_seconds * SECOND, "{traffic:?}: {delay:?}");
        assert_eq!(report.count(Milestone::Admission(result)), 1, "{traffic:?}");
    }
}

/// The times of a failed trial, in a run without a pause.
struct Timeline {
    /// By this time, klamm has seen a partition grow.
    first_write: Duration,
    first_election: Duration,
    /// The election for the steady partition.
    election: Duration,
}

impl Timeline {
    fn of(scenario: &Scenario) -> Self {
        let report = simulate(0, |_| scenario.clone());
        let verdict = report.time_of(VERDICT).expect("the trial fails");
        let command = report
            .steps
            .iter()
            .rfind(|step| step.kind == StepKind::Start && step.at + WATCH < verdict)
            .expect("a command has started");

        let first_election = election_after(&report, command.at, scenario);
        let election = election_after(&report, first_election + WATCH, scenario);
        let first_write = match scenario.command {
            // A reassignment compares the log sizes from its first round on.
            Command::Reassign(_) => command.at + SECOND,
            _ => first_election,
        };
        Self {
            first_write,
            first_election,
            election,
        }
    }
}

/// Returns the time at which klamm first elects the scenario's broker after `start`.
fn election_after(report: &Report, start: Duration, scenario: &Scenario) -> Duration {
    let broker = scenario.nodes.first().copied();
    report
        .steps
        .iter()
        .find(|step| step.kind == StepKind::Election && step.node == broker && step.at >= start)
        .expect("the broker is elected")
        .at
}

/// Tries each second from the first write that klamm sees, until the last election. From then on,
/// the partitions receive no record with or without a pause.
fn pause_at_each_second(partitions: i32) {
    for scenario in rejecting_brokers(partitions) {
        let times = Timeline::of(&scenario);
        let mut start = times.first_write;
        while start < times.election + SECOND {
            assert_refusal(&scenario, start);
            start += SECOND;
        }
    }
}

/// Pauses the producers at `start`. The command that is running then must fail the broker.
fn assert_refusal(scenario: &Scenario, start: Duration) {
    let mut paused = scenario.clone();
    paused.cluster.producer_pause = start..start + PAUSE;
    let report = simulate(0, |_| paused);

    let is_refused = report.time_of(VERDICT).is_some_and(|verdict| {
        report
            .times_of("klamm succeeds")
            .all(|success| !(start..=verdict).contains(&success))
    });
    let trace = report.trace.join("\n");
    assert!(is_refused && report.has_passed(), "{trace}\n{report}");
}

/// Closes the port of the scenario's broker at `start`. The command that is running then must fail.
fn assert_no_admission(scenario: &Scenario, start: Duration, seconds: u64) {
    let mut closed = scenario.clone();
    close_port(&mut closed, start, seconds);
    let report = simulate(0, |_| closed);

    let next = |text| report.times_of(text).find(|&time| time >= start);
    let has_failed = next("klamm fails")
        .is_some_and(|failure| next("klamm succeeds").is_none_or(|success| success > failure));
    let trace = report.trace.join("\n");
    assert!(has_failed && report.has_passed(), "{trace}\n{report}");
}

fn close_port(scenario: &mut Scenario, start: Duration, seconds: u64) {
    let broker = scenario.nodes.first().expect("the scenario has a broker");
    scenario.inject(Fault::ClosedPort, broker.0, start, seconds);
}

/// Returns each kind of command, with a new leader that rejects the producers of the only topic.
fn rejecting_brokers(partitions: i32) -> [Scenario; 6] {
    let mut restore = Scenario::new(Command::DrainAndRestore, &[1], &[3]);
    restore.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));

    let spec = RollSpec {
        change: Some(BadChange::RejectsWrites),
        settle: RollOptions::default().settle,
        ..RollSpec::GOOD
    };
    let roll = Scenario::new(Command::Roll(spec), &[1], &[3]);

    let replace = reassignment(Placement::Replace(BrokerId(1)));
    let mut retire = reassignment(Placement::Retire(BrokerId(1)));
    retire.cluster.cordoned = Some(BrokerId(1));

    let mut scenarios = [
        election(true),
        election(false),
        restore,
        roll,
        replace,
        retire,
    ];
    for scenario in &mut scenarios {
        scenario.cluster.topics[0].partitions = partitions;
    }
    scenarios
}

/// Returns a rejecting broker that already leads idle partitions.
fn idle_leader() -> Scenario {
    // The first run finds only the idle partitions in sync, so broker 1 is proven in the second.
    let spec = ElectSpec {
        runs: 2,
        has_plan: true,
    };
    let mut scenario = Scenario::new(Command::Elect(spec), &[1], &[3, 3]);
    scenario.inject(Fault::Stall, 1, Duration::ZERO, 27);

    let cluster = &mut scenario.cluster;
    cluster.returned = Some(BrokerId(1));
    cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));
    cluster.topics[0].traffic = Traffic::Idle;
    cluster.max_lag = Duration::from_secs(12);
    cluster.catch_up_rate = Some(2);
    scenario
}

fn election(has_plan: bool) -> Scenario {
    let spec = ElectSpec { runs: 1, has_plan };
    let mut scenario = Scenario::new(Command::Elect(spec), &[1], &[3]);
    scenario.strict = true;
    scenario.cluster.returned = Some(BrokerId(1));
    scenario.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));
    scenario
}

fn reassignment(placement: Placement) -> Scenario {
    let mut scenario = Scenario::new(Command::Reassign(placement), &[4], &[3]);
    let new = scenario.cluster.add_empty_broker();
    scenario.cluster.defect = Some((new, BadChange::RejectsWrites));
    scenario
}
