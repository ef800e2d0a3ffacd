//! Apache Kafka's reassignment file.

mod goal;
mod keys;
mod lines;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use klamm_plan::{Assignment, BrokerId, Cluster, PartitionId, ReassignmentGoal, ReplicaDirs};
use serde::{Deserialize, Serialize};

use self::goal::Goal;
pub(super) use self::goal::parse_log_dir;
use self::keys::UnknownKeys;
use super::kafka_tool;
use crate::ui::errors::Problem;
use crate::ui::input;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
const EXAMPLE: &str =
    r#"{"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}"#;
const VERSION: u8 = 1;
/// The size limit: enough for 100,000 partitions of a topic with the longest name.
pub(super) const MAX_BYTES: u64 = 32 << 20;
/// The entry of `log_dirs` that leaves the choice to the broker.
const ANY_DIRECTORY: &str = "any";

/// The requested replicas of each partition.
pub(super) type Targets = BTreeMap<PartitionId, Vec<BrokerId>>;

/// Apache Kafka's tool ignores the fields after `partitions`.
#[derive(Deserialize, Serialize)]
pub(super) struct File {
    version: Option<u8>,
    pub(super) partitions: Vec<Entry>,
    /// For `--lower-min-isr` and `--restore-min-isr`. `--execute` reads the cluster instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) min_isr_overrides: Vec<Override>,
    cluster_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    goal: Option<Goal>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) topic_ids: BTreeMap<String, String>,
    #[serde(flatten, skip_serializing)]
    unknown: UnknownKeys,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    log_dirs: Option<Vec<String>>,
    /// Whether the entry only moves replicas between log directories.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keep_order: bool,
    #[serde(flatten, skip_serializing)]
    unknown: UnknownKeys,
}

/// A topic whose `min.insync.replicas` must be lower during the reassignment.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Override {
    pub(super) topic: String,
    /// The min ISR that is in effect before the reassignment.
    pub(super) temporary: usize,
    /// The topic's own value, or `None` if it inherits the brokers' default.
    pub(super) original: Option<usize>,
}

impl File {
    pub(super) fn new(
        cluster: &Cluster,
        assignments: &[Assignment],
        min_isr_overrides: Vec<Override>,
    ) -> Self {
        let entries = assignments.iter().map(|it| Entry {
            topic: it.partition.0.to_string(),
            partition: it.partition.1,
            replicas: it.replicas.iter().map(|id| id.0).collect(),
            log_dirs: None,
            keep_order: false,
            unknown: UnknownKeys::new(),
        });
        let topic_ids = assignments.iter().filter_map(|it| {
            let name = &it.partition.0;
            Some((name.to_string(), cluster.topics.get(name)?.id?.to_string()))
        });
        Self {
            version: Some(VERSION),
            cluster_id: Some(cluster.id.clone()),
            partitions: entries.collect(),
            min_isr_overrides,
            goal: None,
            topic_ids: topic_ids.collect(),
            unknown: UnknownKeys::new(),
        }
    }

    pub(super) fn with_goal(self, goal: ReassignmentGoal) -> Self {
        let goal = Some(goal.into());
        Self { goal, ..self }
    }

    /// Names the directories of these replicas. A partition without any gets no `log_dirs`.
    pub(super) fn with_log_dirs(mut self, dirs: &ReplicaDirs) -> Self {
        for entry in &mut self.partitions {
            let named: Vec<_> = entry
                .replicas
                .iter()
                .map(|&id| dirs.get(&(entry.id(), BrokerId(id))))
                .collect();
            if named.iter().any(Option::is_some) {
                let or_any =
                    |path: Option<&String>| path.map_or(ANY_DIRECTORY, String::as_str).into();
                entry.log_dirs = Some(named.into_iter().map(or_any).collect());
            }
        }
        self
    }

    /// Marks the partitions that only move between log directories.
    pub(super) fn keeping_order(mut self, in_place: &BTreeSet<PartitionId>) -> Self {
        for entry in &mut self.partitions {
            entry.keep_order = in_place.contains(&entry.id());
        }
        self
    }

    pub(super) fn keep_order(&self) -> BTreeSet<PartitionId> {
        let marked = self.partitions.iter().filter(|entry| entry.keep_order);
        marked.map(Entry::id).collect()
    }

    /// Renders the file with one partition on each line.
    pub(super) fn to_json(&self) -> String {
        lines::render(self)
    }

    pub(super) fn goal(&self) -> ReassignmentGoal {
        self.goal.clone().unwrap_or_default().into()
    }

    /// Whether each partition that `cluster` lacks was deleted since klamm wrote the file. A topic
    /// without a recorded id may be misspelt instead.
    pub(super) fn proves_deletions(&self, cluster: &Cluster) -> bool {
        let present_ids: BTreeSet<_> = cluster
            .topics
            .values()
            .filter_map(|topic| Some(topic.id?.to_string()))
            .collect();
        let is_deleted = |name: &str| {
            self.topic_ids
                .get(name)
                .is_some_and(|id| !present_ids.contains(id))
        };

        self.partitions
            .iter()
            .filter(|entry| cluster.partition(&entry.topic, entry.partition).is_none())
            .all(|entry| is_deleted(&entry.topic))
    }

    pub(super) fn read(path: &Path) -> Result<Self, Problem> {
        let text = input::file(path, MAX_BYTES).and_then(input::text);
        if let Ok(text) = &text
            && let Some(problem) = kafka_tool::saved_output(path, text)
        {
            return Err(problem);
        }
        let cause = match text.and_then(|text| Ok(serde_json::from_str::<Self>(&text)?)) {
            Ok(file) => match file.version {
                None | Some(VERSION) => return Ok(file),
                Some(version) => format!("unsupported version {version}"),
            },
            Err(error) => input::shortened(&error.to_string()),
        };
        Err(
            Problem::misuse(format!("failed to read {}", path.display()))
                .because(cause)
                .next(format!(
                    "pass the file that --generate printed, or plain JSON such as {EXAMPLE}"
                )),
        )
    }

    /// Fails if the file was generated for another cluster.
    pub(super) fn require_cluster(&self, path: &Path, actual: &str) -> Result<(), Problem> {
        match &self.cluster_id {
            Some(planned) if planned != actual => Err(foreign_cluster(path, planned, actual)),
            _ => Ok(()),
        }
    }

    pub(super) fn targets(&self, path: &Path) -> Result<Targets, Problem> {
        let mut targets = Targets::new();
        for entry in &self.partitions {
            let replicas = entry.replicas.iter().copied().map(BrokerId).collect();
            if targets.insert(entry.id(), replicas).is_some() {
                let problem = entry.invalid(path, "is listed twice");
                return Err(problem.next("remove one of its entries"));
            }
        }
        Ok(targets)
    }

    /// Returns the log directories that the file does not leave open.
    pub(super) fn log_dirs(&self, path: &Path) -> Result<ReplicaDirs, Problem> {
        let mut named = ReplicaDirs::new();
        for entry in &self.partitions {
            let dirs = entry.log_dirs.as_deref().unwrap_or_default();
            if dirs.iter().all(|dir| dir == ANY_DIRECTORY) {
                continue;
            }
            if dirs.len() != entry.replicas.len() {
                let problem = entry.invalid(path, "has different numbers of replicas and log_dirs");
                return Err(problem.next("give each replica one entry, or remove log_dirs"));
            }

            for (&id, dir) in entry.replicas.iter().zip(dirs) {
                if dir != ANY_DIRECTORY {
                    named.insert((entry.id(), BrokerId(id)), dir.clone());
                }
            }
        }
        Ok(named)
    }
}

impl Entry {
    fn id(&self) -> PartitionId {
        (self.topic.as_str().into(), self.partition)
    }

    fn invalid(&self, path: &Path, cause: &str) -> Problem {
        Problem::misuse(format!("cannot execute {}", path.display())).because(format!(
            "partition {}-{} {cause}",
            self.topic, self.partition
        ))
    }
}

pub(super) fn foreign_cluster(path: &Path, planned: &str, actual: &str) -> Problem {
    Problem::failure(format!("{} belongs to another cluster", path.display()))
        .because(format!(
            "it is for cluster {planned}, but this is cluster {actual}"
        ))
        .next("check the bootstrap servers and the path")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::escape::json_line;

    #[test]
    fn rollback_file_of_0_7_opens_whole() {
        let path = Path::new("../plan/tests/plan/b8078a97/reassignment-rollback.json");
        let file = File::read(path).unwrap();
        assert_eq!(json_line(&file), std::fs::read_to_string(path).unwrap());
        let lists = Vec::from_iter(file.targets(path).unwrap().into_values());
        assert_eq!(lists, [[2, 1].map(BrokerId), [1, 2].map(BrokerId)]);
    }

    #[test]
    fn log_directories_are_read_and_written_by_position() {
        let parse = |dirs: &str| {
            let entry = format!(r#"{{"topic":"t","partition":0,"replicas":[2,1]{dirs}}}"#);
            serde_json::from_str::<File>(&format!(r#"{{"partitions":[{entry}]}}"#)).unwrap()
        };
        let path = Path::new("f");

        let named = parse(r#","log_dirs":["any","/a"]"#);
        let dirs = named.log_dirs(path).unwrap();
        assert_eq!(dirs, [((("t".into(), 0), BrokerId(1)), "/a".into())].into());
        assert_eq!(parse("").with_log_dirs(&dirs).to_json(), named.to_json());
        assert!(parse(r#","log_dirs":["/a"]"#).log_dirs(path).is_err());
    }
}
