//! The goal of a generated file.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, ReassignmentGoal};
use serde::{Deserialize, Serialize};

use crate::ui::number::node_id;

/// The stored form of a [`ReassignmentGoal`]. A misspelt key must not disable the final check.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "a goal object")]
pub(super) struct Goal {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remove_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    add_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excluded_brokers: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remove_log_dirs: Vec<StoredLogDir>,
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

/// A log directory, which is stored as `ID:PATH`.
#[derive(Clone, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
struct StoredLogDir((BrokerId, String));

/// Parses `ID:PATH`.
pub(in crate::commands::reassignments) fn parse_log_dir(
    text: &str,
) -> Result<(BrokerId, String), &'static str> {
    let (id, path) = text.split_once(':').unwrap_or_default();
    match node_id(id) {
        Ok(id) if !path.is_empty() => Ok((id, path.to_owned())),
        _ => Err("expected a broker id and a log directory, such as 1:/data/kafka"),
    }
}

impl TryFrom<String> for StoredLogDir {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_log_dir(&text).map(Self)
    }
}

impl From<StoredLogDir> for String {
    fn from(StoredLogDir((id, path)): StoredLogDir) -> Self {
        format!("{id}:{path}")
    }
}

impl From<ReassignmentGoal> for Goal {
    fn from(goal: ReassignmentGoal) -> Self {
        Self {
            remove_brokers: goal.remove_brokers.iter().map(|id| id.0).collect(),
            add_brokers: goal.add_brokers.iter().map(|id| id.0).collect(),
            excluded_brokers: goal.excluded_brokers.iter().map(|id| id.0).collect(),
            remove_log_dirs: goal.remove_log_dirs.into_iter().map(StoredLogDir).collect(),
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
        goal.excluded_brokers = stored.excluded_brokers.into_iter().map(BrokerId).collect();
        goal.remove_log_dirs = stored
            .remove_log_dirs
            .into_iter()
            .map(|dir| dir.0)
            .collect();
        goal.rebalance = stored.rebalance;
        goal.replication_factor = stored.replication_factor;
        goal.allow_lower = stored.allow_lower;
        goal.topics = stored.topics;
        goal.excluded_topics = stored.excluded_topics;
        goal.partitions = stored.partitions;
        goal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_directory_is_stored_with_its_broker() {
        let text = r#"{"remove_log_dirs":["1:/data/a:b"]}"#;
        let goal = ReassignmentGoal::from(serde_json::from_str::<Goal>(text).unwrap());
        assert_eq!(
            goal.remove_log_dirs,
            [(BrokerId(1), "/data/a:b".into())].into()
        );
        assert_eq!(serde_json::to_string(&Goal::from(goal)).unwrap(), text);

        for invalid in ["/data/a", "1", "1:", "x:/data/a", "-1:/data/a"] {
            assert!(parse_log_dir(invalid).is_err(), "{invalid}");
        }
    }
}
