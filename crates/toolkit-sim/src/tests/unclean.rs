//! No unclean election and no recovery truncates a record that a running broker has, unless it is
//! forced. Broker 1 is lost, and broker 3 has more committed records than broker 2, which Kafka would
//! elect.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::{Fault, Read, ReadScope};
use crate::scenario::{Command, Scenario};
use crate::{Report, simulate};

const SECOND: Duration = Duration::from_secs(1);
const WHOLE_RUN: u64 = 3_600;
const REPAIR: &str = "the operator ends the faults";
const SUCCESS: &str = "klamm succeeds";

fn outage(recovers: bool, forced: Option<BrokerId>) -> Scenario {
    let mut scenario = Scenario::new(Command::Unclean { recovers, forced }, &[1], &[3]);
    scenario.cluster.max_lag = 12 * SECOND;
    for topic in &mut scenario.cluster.topics {
        (topic.partitions, topic.min_isr) = (1, 1);
    }

    scenario.inject(Fault::Stall, 2, 8 * SECOND, 36);
    scenario.inject(Fault::Stall, 3, 20 * SECOND, 24);
    scenario.inject(Fault::Crash, 1, 44 * SECOND, WHOLE_RUN);
    scenario
}

fn deny_reads(scenario: &mut Scenario) {
    for broker in [2, 3] {
        let denial = Fault::Unreadable(Read::Records, ReadScope::Broker);
        scenario.inject(denial, broker, 44 * SECOND, WHOLE_RUN);
    }
}

fn run(scenario: &Scenario) -> Report {
    let report = simulate(0, |_| scenario.clone());
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report
}

#[test]
fn denied_read_elects_no_replica() {
    for recovers in [false, true] {
        let mut scenario = outage(recovers, None);
        deny_reads(&mut scenario);
        run(&scenario).assert_order(REPAIR, SUCCESS);
    }
}

#[test]
fn forced_election_and_only_live_replica_need_no_read() {
    let mut forced = outage(false, Some(BrokerId(2)));
    deny_reads(&mut forced);
    assert_eq!(run(&forced).time_of(REPAIR), None);

    for recovers in [false, true] {
        let mut alone = outage(recovers, None);
        deny_reads(&mut alone);
        alone.inject(Fault::Crash, 2, 44 * SECOND, WHOLE_RUN);
        assert_eq!(run(&alone).time_of(REPAIR), None);
    }
}

#[test]
fn paused_broker_keeps_its_log_after_it_is_fenced() {
    for recovers in [false, true] {
        for paused_at in [45, 59] {
            let mut scenario = outage(recovers, None);
            scenario.inject(Fault::Pause, 3, paused_at * SECOND, WHOLE_RUN);
            run(&scenario).assert_order(REPAIR, SUCCESS);
        }
    }
}

#[test]
fn replicas_that_return_during_the_command_keep_their_logs() {
    for recovers in [false, true] {
        for returns_after in (0..6).map(|step| step * SECOND * 3 / 2) {
            let mut scenario = outage(recovers, None);
            let end = scenario.command.start() + returns_after;
            for broker in [2, 3] {
                scenario.inject(Fault::Pause, broker, 45 * SECOND, 0);
                scenario
                    .faults
                    .last_mut()
                    .expect("it was just added")
                    .period
                    .end = end;
            }

            // The probe of the lost leader then waits for its timeout.
            scenario.inject(Fault::ClientCut, 1, 44 * SECOND, 30);
            run(&scenario);
        }
    }
}
