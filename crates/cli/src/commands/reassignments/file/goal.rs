//! The goal of a generated file.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, ReassignmentGoal};
use serde::{Deserialize, Serialize};

/// The stored form of a [`ReassignmentGoal`]. A misspelt key must not disable the final check.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "a goal object")]
pub(super) struct Goal {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remove_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    add_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rebalance: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication_factor: Option<usize>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    allow_lower: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    topics: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excluded_topics: Vec<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    partitions: BTreeSet<i32>,
}

impl From<ReassignmentGoal> for Goal {
    fn from(goal: ReassignmentGoal) -> Self {
        Self {
            remove_brokers: goal.remove_brokers.iter().map(|id| id.0).collect(),
            add_brokers: goal.add_brokers.iter().map(|id| id.0).collect(),
            rebalance: goal.rebalance,
            replication_factor: goal.replication_factor,
            allow_lower: goal.allow_lower,
            topics: goal.topics,
            excluded_topics: goal.excluded_topics,
            partitions: goal.partitions,
        }
    }
}

impl From<Goal> for ReassignmentGoal {
    fn from(stored: Goal) -> Self {
        let mut goal = Self::default();
        goal.remove_brokers = stored.remove_brokers.into_iter().map(BrokerId).collect();
        goal.add_brokers = stored.add_brokers.into_iter().map(BrokerId).collect();
        goal.rebalance = stored.rebalance;
        goal.replication_factor = stored.replication_factor;
        goal.allow_lower = stored.allow_lower;
        goal.topics = stored.topics;
        goal.excluded_topics = stored.excluded_topics;
        goal.partitions = stored.partitions;
        goal
    }
}
