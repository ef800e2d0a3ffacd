//! Apache Kafka's reassignment file.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_plan::{Assignment, BrokerId, PartitionId};
use serde::{Deserialize, Serialize};

use crate::ui::errors::Problem;
use crate::ui::input;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
const VERSION: u8 = 1;
const MAX_BYTES: u64 = 256 << 20;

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
}

#[derive(Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
    #[serde(skip_serializing)]
    log_dirs: Option<Vec<String>>,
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
        cluster_id: &str,
        assignments: &[Assignment],
        min_isr_overrides: Vec<Override>,
    ) -> Self {
        let entries = assignments.iter().map(|it| Entry {
            topic: it.partition.0.to_string(),
            partition: it.partition.1,
            replicas: it.replicas.iter().map(|id| id.0).collect(),
            log_dirs: None,
        });
        Self {
            version: Some(VERSION),
            cluster_id: Some(cluster_id.to_owned()),
            partitions: entries.collect(),
            min_isr_overrides,
        }
    }

    pub(super) fn read(path: &Path) -> Result<Self, Problem> {
        let text = input::file(path, MAX_BYTES).and_then(input::text);
        let cause = match text.and_then(|text| Ok(serde_json::from_str::<Self>(&text)?)) {
            Ok(file) => match file.version {
                None | Some(VERSION) => return Ok(file),
                Some(version) => format!("unsupported version {version}"),
            },
            Err(error) => error.to_string(),
        };
        Err(
            Problem::misuse(format!("failed to read {}", path.display()))
                .because(cause)
                .next("pass the file that klamm reassignments --generate printed"),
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
            let invalid = |cause: &str, next: &str| {
                Problem::misuse(format!("cannot execute {}", path.display()))
                    .because(format!(
                        "partition {}-{} {cause}",
                        entry.topic, entry.partition
                    ))
                    .next(next)
            };
            if entry.log_dirs.iter().flatten().any(|dir| dir != "any") {
                let next = "remove log_dirs, or use kafka-reassign-partitions.sh";
                return Err(invalid(
                    "names a log directory, which klamm does not support",
                    next,
                ));
            }
            let id = (entry.topic.as_str().into(), entry.partition);
            let replicas = entry.replicas.iter().copied().map(BrokerId).collect();
            if targets.insert(id, replicas).is_some() {
                return Err(invalid("is listed twice", "remove one of its entries"));
            }
        }
        Ok(targets)
    }
}

pub(super) fn foreign_cluster(path: &Path, planned: &str, actual: &str) -> Problem {
    Problem::failure(format!("{} belongs to another cluster", path.display()))
        .because(format!(
            "it is for cluster {planned}, but this is cluster {actual}"
        ))
        .next("check the bootstrap servers and the path")
}
