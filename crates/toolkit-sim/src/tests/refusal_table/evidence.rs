//! The rows of the table: a cluster with each kind of evidence, and the flags that accept it.

use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::plan::Expectation;
use klamm_protocol::BrokerId;

use super::SUCCESSOR;
use super::commands::Flags;
use crate::cluster::Cluster;
use crate::fault::{BadChange, Fault, Read, ReadScope};
use crate::scenario::{ClusterSpec, DeniedApi, TopicSpec};
use crate::traffic::Traffic;

/// The topics, each with its only replica list and its leader.
const TOPICS: [(&str, &[i32], i32); 7] = [
    ("refused", &[1, 2], 2),
    ("other", &[3, 2], 2),
    // Its follower shows that a fault is the successor's.
    ("kept", &[2, 3], 2),
    // No command selects these, except for a roll and a check. The last one has no records.
    ("preferred", &[1, 3], 3),
    ("followed", &[3, 1, 2], 3),
    ("empty", &[3, 1, 2], 3),
    ("excluded", &[1, 3], 3),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    HarmfulSetting,
    Compaction,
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
    pub(super) const ALL: [Self; 11] = [
        Self::HarmfulSetting,
        Self::Compaction,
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

    pub(super) fn boot(self) -> Cluster {
        let mut spec = ClusterSpec {
            fetch_backoff: Duration::from_millis(50),
            // No ISR shrinks during the commands.
            max_lag: Duration::from_secs(3_600),
            has_second_listener: true,
            ..Default::default()
        };
        let mut topics = TOPICS.to_vec();
        match self {
            Self::HarmfulSetting => spec.defect = Some((SUCCESSOR, BadChange::ShortensRetention)),
            Self::Compaction => spec.defect = Some((SUCCESSOR, BadChange::Compacts)),
            Self::BrokenListener => spec.defect = Some((SUCCESSOR, BadChange::ClosesSecondPort)),
            Self::FailedTrial => spec.defect = Some((SUCCESSOR, BadChange::RejectsWrites)),
            Self::Gap => spec.corrected = Some(SUCCESSOR),
            Self::DeniedRead => spec.denied = Some(DeniedApi::DescribeBrokerConfigs),
            // Only a partition that the successor leads can show its link.
            Self::StalledLink => topics.push(("led", &[1, 2, 3], 1)),
            _ => {}
        }

        let mut cluster = Cluster::boot(spec, Vec::new(), Rng::with_seed(0));
        for (name, replicas, leader) in topics {
            let topic = TopicSpec {
                name: name.to_owned(),
                partitions: 1,
                replication_factor: replicas.len(),
                min_isr: 1,
                traffic: match name {
                    "empty" => Traffic::Idle,
                    _ => Traffic::Steady,
                },
                first_broker: BrokerId(replicas[0]),
                is_imbalanced: false,
            };
            let replicas = replicas.iter().copied().map(BrokerId).collect();
            cluster.create_assigned_topic(&topic, &replicas, BrokerId(leader));
        }
        cluster
    }

    /// Whether this is a passing fault that needs no comparison.
    pub(super) fn shows_in_view(self) -> bool {
        matches!(
            self,
            Self::Lag | Self::StalledLink | Self::RefusedConnections | Self::TimedOutConnections
        )
    }

    /// Returns the successor's fault, which begins just before the command.
    pub(super) fn fault(self) -> Option<Fault> {
        match self {
            Self::Lag => Some(Fault::Lag),
            Self::StalledLink => Some(Fault::LinkCut),
            Self::RefusedConnections => Some(Fault::ClosedPort),
            Self::TimedOutConnections => Some(Fault::ClientCut),
            Self::FailingRead => Some(Fault::Unreadable(Read::Configs, ReadScope::Broker)),
            _ => None,
        }
    }

    /// Returns the flags with which a command must refuse.
    pub(super) fn refusing_flags(self) -> Flags {
        Flags {
            strict: self == Self::DeniedRead,
            ..Default::default()
        }
    }

    /// Returns the flags with which a command must proceed.
    pub(super) fn accepting_flags(self) -> Flags {
        let expect = |key: &str| [Expectation::Key(key.into())].into_iter().collect();

        let mut flags = Flags::default();
        let overrides = &mut flags.overrides;
        match self {
            Self::HarmfulSetting => overrides.keys = expect("log.retention.ms"),
            Self::Compaction => overrides.keys = expect("log.cleanup.policy"),
            Self::BrokenListener => overrides.listeners = ["SASL_PLAINTEXT".to_owned()].into(),
            Self::DeniedRead => {}
            _ => overrides.brokers = [SUCCESSOR].into(),
        }
        flags
    }
}
