//! Apache Kafka's reassignment file.

use std::path::Path;

use klamm_plan::Assignment;
use serde::{Deserialize, Serialize};

use crate::ui::errors::Problem;
use crate::ui::input;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
const VERSION: u8 = 1;
const MAX_BYTES: u64 = 256 << 20;

#[derive(Deserialize, Serialize)]
pub(super) struct File {
    version: u8,
    pub(super) partitions: Vec<Entry>,
    /// klamm's addition, which Apache Kafka's tool ignores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) min_isr_overrides: Vec<Override>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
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
    pub(super) fn new(assignments: &[Assignment], min_isr_overrides: Vec<Override>) -> Self {
        let entries = assignments.iter().map(|it| Entry {
            topic: it.partition.0.to_string(),
            partition: it.partition.1,
            replicas: it.replicas.iter().map(|id| id.0).collect(),
        });
        Self {
            version: VERSION,
            partitions: entries.collect(),
            min_isr_overrides,
        }
    }

    pub(super) fn read(path: &Path) -> Result<Self, Problem> {
        let text = input::file(path, MAX_BYTES).and_then(input::text);
        let cause = match text.and_then(|text| Ok(serde_json::from_str::<Self>(&text)?)) {
            Ok(file) if file.version == VERSION => return Ok(file),
            Ok(file) => format!("unsupported version {}", file.version),
            Err(error) => error.to_string(),
        };
        Err(
            Problem::misuse(format!("failed to read {}", path.display()))
                .because(cause)
                .next("pass the file that klamm reassignments --generate printed"),
        )
    }
}
