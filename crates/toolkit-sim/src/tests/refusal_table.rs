//! Each command against each row of the manual's table of refusals.
//!
//! Broker 1 is the only follower of `t0`, whose leader is broker 2. Each command is about to give
//! it that leadership, or to approve the stop that would.

mod commands;

use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::plan::Expectation;
use klamm_client::leadership::plan::policy::Overrides;
use klamm_protocol::BrokerId;

use self::commands::{Command, Flags, Outcome, Site};
use crate::cluster::Cluster;
use crate::fault::{BadChange, Fault, Read, ReadScope};
use crate::scenario::{ClusterSpec, DeniedApi, TopicSpec};
use crate::traffic::Traffic;

const SUCCESSOR: BrokerId = BrokerId(1);
const LEADER: BrokerId = BrokerId(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    HarmfulSetting,
    BrokenListener,
    Gap,
    Lag,
    StalledLink,
    RefusedConnections,
    TimedOutConnections,
    FailedTrial,
    FailingRead,
    DeniedRead,
}

impl Evidence {
    const ALL: [Self; 10] = [
        Self::HarmfulSetting,
        Self::BrokenListener,
        Self::Gap,
        Self::Lag,
        Self::StalledLink,
        Self::RefusedConnections,
        Self::TimedOutConnections,
        Self::FailedTrial,
        Self::FailingRead,
        Self::DeniedRead,
    ];

    fn cluster(self) -> ClusterSpec {
        let topic = |name: &str, first_broker, replication_factor| TopicSpec {
            name: name.to_owned(),
            partitions: 1,
            replication_factor,
            min_isr: 1,
            traffic: Traffic::Steady,
            first_broker,
            is_imbalanced: name == "t0",
        };

        // The leader's other follower shows that a fault is the successor's.
        let mut spec = ClusterSpec {
            topics: vec![topic("t0", SUCCESSOR, 2), topic("t1", LEADER, 2)],
            fetch_backoff: Duration::from_millis(50),
            // No ISR shrinks during the commands.
            max_lag: Duration::from_secs(3_600),
            has_second_listener: true,
            ..Default::default()
        };
        match self {
            Self::HarmfulSetting => spec.defect = Some((SUCCESSOR, BadChange::ShortensRetention)),
            Self::BrokenListener => spec.defect = Some((SUCCESSOR, BadChange::ClosesSecondPort)),
            Self::FailedTrial => spec.defect = Some((SUCCESSOR, BadChange::RejectsWrites)),
            Self::Gap => spec.corrected = Some(SUCCESSOR),
            Self::DeniedRead => spec.denied = Some(DeniedApi::DescribeBrokerConfigs),
            // Only a partition that the successor leads can show its link.
            Self::StalledLink => spec.topics.push(topic("t2", SUCCESSOR, 3)),
            _ => {}
        }
        spec
    }

    /// Returns the successor's fault, which begins just before the command.
    fn fault(self) -> Option<Fault> {
        match self {
            Self::Lag => Some(Fault::Lag),
            Self::StalledLink => Some(Fault::LinkCut),
            Self::RefusedConnections => Some(Fault::ClosedPort),
            Self::TimedOutConnections => Some(Fault::ClientCut),
            Self::FailingRead => Some(Fault::Unreadable(Read::Configs, ReadScope::Broker)),
            _ => None,
        }
    }

    /// Returns the flags with which a command must refuse, and those with which it must proceed.
    fn flags(self) -> [Flags; 2] {
        let mut accepting = Overrides::default();
        match self {
            Self::HarmfulSetting => {
                let key = Expectation::Key("log.retention.ms".into());
                accepting.keys = [key].into_iter().collect();
            }
            Self::BrokenListener => accepting.listeners = ["SASL_PLAINTEXT".to_owned()].into(),
            Self::DeniedRead => {}
            _ => accepting.brokers = [SUCCESSOR].into(),
        }

        let refusing = Flags {
            strict: self == Self::DeniedRead,
            overrides: Overrides::default(),
        };
        let accepting = Flags {
            strict: false,
            overrides: accepting,
        };
        [refusing, accepting]
    }
}

/// What a command has done about the successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It has failed, and the successor does not lead.
    Refused,
    /// It has succeeded, and has elected the successor or approved the stop.
    Accepted,
    /// It has succeeded without the successor.
    Avoided,
    /// It has elected the successor, but has failed.
    Unconfirmed,
}

impl Verdict {
    fn of(command: Command, outcome: &Outcome) -> Self {
        let approves_stop = matches!(command, Command::CheckStop | Command::RollWithoutDrain);
        match (outcome.exit.is_ok(), outcome.has_elected) {
            (true, true) => Self::Accepted,
            (true, false) if approves_stop => Self::Accepted,
            (true, false) => Self::Avoided,
            (false, true) => Self::Unconfirmed,
            (false, false) => Self::Refused,
        }
    }

    /// Returns the verdicts for the [flags](Evidence::flags) of a row.
    fn expected(evidence: Evidence, command: Command) -> Vec<Self> {
        use Command::{Balance, CheckStop, Reassign, Roll, RollWithoutDrain};
        use Evidence::{
            DeniedRead, FailedTrial, FailingRead, Lag, RefusedConnections, StalledLink,
            TimedOutConnections,
        };

        match (evidence, command) {
            // A balance has a choice, and its view shows these faults.
            (Lag | StalledLink | RefusedConnections | TimedOutConnections, Balance) => {
                vec![Self::Avoided; 2]
            }
            // Only an election can show this fault.
            (FailedTrial, CheckStop | RollWithoutDrain) => vec![Self::Accepted; 2],
            // The link ends with the stop of its follower.
            (StalledLink, CheckStop | RollWithoutDrain) => vec![Self::Accepted; 2],
            (StalledLink, Roll) => vec![Self::Avoided, Self::Unconfirmed],
            // No override makes a success of a partition that cannot commit.
            (StalledLink, _) => vec![Self::Refused, Self::Unconfirmed],
            // These also need the min ISR, which any broker may be asked for. No override replaces
            // that read, so only the refusal is certain.
            (FailingRead, Roll | Reassign) => vec![Self::Refused],
            // A reassignment must read the throttles that it replaces.
            (DeniedRead, Reassign) => vec![Self::Refused; 2],
            _ => vec![Self::Refused, Self::Accepted],
        }
    }
}

#[test]
fn every_command_follows_every_row() {
    let mut deviations = Vec::new();
    for evidence in Evidence::ALL {
        for command in Command::ALL {
            let expected = Verdict::expected(evidence, command);
            for (flags, expected) in evidence.flags().iter().zip(expected) {
                let cluster = Cluster::boot(evidence.cluster(), Vec::new(), Rng::with_seed(0));
                let outcome = Site::run(cluster, evidence.fault(), command, flags);

                let verdict = Verdict::of(command, &outcome);
                if verdict != expected {
                    deviations.push(format!(
                        "{command:?} with {evidence:?} is {verdict:?}, not {expected:?}: {:?}",
                        outcome.exit
                    ));
                }
            }
        }
    }
    assert!(deviations.is_empty(), "\n{}", deviations.join("\n"));
}
