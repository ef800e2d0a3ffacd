//! The configs that a reassignment needs while it copies.
//!
//! The running copies get `leader.replication.throttled.replicas` and
//! `leader.replication.throttled.rate`. The follower throttle is set only for an unpaced run, or if
//! a leader cannot be throttled.
//!
//! The min ISR is never lowered for a partition that already rejects writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::journal::items;
use crate::{BrokerStatus, ReassignmentPlan, View};

/// A config that changes for the duration of a reassignment, with its broker id or topic name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TemporaryConfig {
    /// A topic's `min.insync.replicas`.
    MinIsr(String),
    /// A topic's `leader.replication.throttled.replicas`.
    LeaderReplicas(String),
    /// A topic's `follower.replication.throttled.replicas`.
    FollowerReplicas(String),
    /// A broker's `leader.replication.throttled.rate`.
    LeaderRate(i32),
    /// A broker's `follower.replication.throttled.rate`.
    FollowerRate(i32),
    /// A broker's `replica.alter.log.dirs.io.max.bytes.per.second`.
    DirRate(i32),
    /// A broker's `cordoned.log.dirs`. Kafka cancels no move out of a cordoned directory.
    Cordon(i32),
}

/// The values that brokers and topics have set for themselves.
pub type ConfigValues = BTreeMap<TemporaryConfig, String>;

/// New values of configs. `None` deletes a value.
pub type ConfigUpdates = BTreeMap<TemporaryConfig, Option<String>>;

impl TemporaryConfig {
    /// Returns Kafka's name of the config.
    pub fn key(&self) -> &'static str {
        match self {
            Self::MinIsr(_) => "min.insync.replicas",
            Self::LeaderReplicas(_) => "leader.replication.throttled.replicas",
            Self::FollowerReplicas(_) => "follower.replication.throttled.replicas",
            Self::LeaderRate(_) => "leader.replication.throttled.rate",
            Self::FollowerRate(_) => "follower.replication.throttled.rate",
            Self::DirRate(_) => "replica.alter.log.dirs.io.max.bytes.per.second",
            Self::Cordon(_) => "cordoned.log.dirs",
        }
    }

    /// Returns the topic, unless this is a broker's config.
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::MinIsr(name) | Self::LeaderReplicas(name) | Self::FollowerReplicas(name) => {
                Some(name)
            }
            Self::LeaderRate(_) | Self::FollowerRate(_) | Self::DirRate(_) | Self::Cordon(_) => {
                None
            }
        }
    }

    /// Returns the broker, unless this is a topic's config.
    pub fn broker(&self) -> Option<BrokerId> {
        match *self {
            Self::LeaderRate(id)
            | Self::FollowerRate(id)
            | Self::DirRate(id)
            | Self::Cordon(id) => Some(BrokerId(id)),
            _ => None,
        }
    }

    /// Whether this is a min ISR, and not part of a throttle.
    pub fn is_min_isr(&self) -> bool {
        matches!(self, Self::MinIsr(_))
    }

    /// Whether this is a rate, or a list of throttled replicas. Only those may outlast a run.
    pub fn is_throttle(&self) -> bool {
        !matches!(self, Self::MinIsr(_) | Self::Cordon(_))
    }

    /// Whether this is a list of throttled replicas.
    pub fn is_list(&self) -> bool {
        matches!(self, Self::LeaderReplicas(_) | Self::FollowerReplicas(_))
    }

    /// Whether the `current` value lacks something that was `applied`, and is still `needed`.
    pub fn was_reset(
        &self,
        applied: &ConfigValues,
        needed: &ConfigValues,
        current: &ConfigValues,
    ) -> bool {
        let expected = &items(applied.get(self)) & &items(needed.get(self));
        !expected.is_subset(&items(current.get(self)))
    }
}

impl fmt::Display for TemporaryConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key();
        match self.broker() {
            Some(id) => write!(f, "{key} of broker {id}"),
            None => write!(f, "{key} of topic {}", self.topic().unwrap_or_default()),
        }
    }
}

impl ReassignmentPlan {
    /// Returns the min ISRs, and the configs that limit each broker to `rate` bytes per second.
    ///
    /// As with Kafka's tool, every old replica is throttled as a leader, and every new one as a
    /// follower. Only a [configurable](View::is_configurable) broker gets a rate.
    pub fn configs(&self, view: &View, rate: u64) -> ConfigValues {
        use TemporaryConfig::{FollowerRate, FollowerReplicas, LeaderRate, LeaderReplicas, MinIsr};

        let mut values = ConfigValues::new();
        let mut lists: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for assignment in self.assignments() {
            if assignment.adding.is_empty() {
                continue;
            }

            let (name, index) = &assignment.partition;
            let now = view.cluster.partition(name, *index);
            let present = now.iter().flat_map(|partition| &partition.replicas);
            let replicas: BTreeSet<_> = present.chain(&assignment.adding).collect();

            for &id in replicas {
                let (list, limit) = if assignment.adding.contains(&id) {
                    (FollowerReplicas(name.to_string()), FollowerRate(id.0))
                } else {
                    (LeaderReplicas(name.to_string()), LeaderRate(id.0))
                };
                lists.entry(list).or_default().push(format!("{index}:{id}"));
                if view.is_configurable(id) {
                    values.insert(limit, rate.to_string());
                }
            }
        }

        for (list, items) in lists {
            values.insert(list, items.join(","));
        }
        for (name, min_isr) in &self.min_isrs {
            values.insert(MinIsr(name.to_string()), min_isr.to_string());
        }
        values
    }
}

impl View {
    /// Whether a broker can accept a config change, and report its result.
    pub fn is_configurable(&self, id: BrokerId) -> bool {
        matches!(
            self.status(id),
            Some(BrokerStatus::Responding | BrokerStatus::Slow)
        )
    }

    /// Whether a running reassignment may copy from or to a broker.
    pub(crate) fn is_copying(&self, broker: BrokerId) -> bool {
        self.reassignments.iter().any(|((name, index), running)| {
            let partition = self.cluster.partition(name, *index);
            running.adding.contains(&broker)
                || partition.is_none_or(|partition| partition.replicas.contains(&broker))
        })
    }
}
