//! The plan file format. `docs/reference/plan-commands.md` specifies its main keys.
//!
//! Every later release must read version 1. The checksum covers the serialization of the types
//! below, so their field names and field order are part of the format.
//!
//! The checksum is `crc32c:` and eight hex digits, computed over the document without that key or
//! whitespace. These further keys are omitted if they are false, empty or 0:
//!
//! | Key | Value |
//! | --- | --- |
//! | `refused_brokers` | The fields of a [`Refusal`] for each broker, by id |
//! | `inferred` | Whether a restore without a file has made this plan |
//! | `deadline` | Whether a drain with a deadline has written this plan last |
//! | `needs_trial` | Whether a broker was drained because it had failed |
//! | `drain_reasons` | `failed_trial` or `failed_check` for each such broker, by id |
//! | `demoted_brokers` | By id: the harmful `settings`, and whether the broker is `drained` too |
//! | `topics` | The topics that a drain covers, each with its number of partitions at that time |
//! | `demoted_topics` | Those in which another host had already put its broker last |
//! | `unselected_leaders` | How many partitions of its topics a drain has left to its brokers |
//!
//! Only a roll writes `needs_trial` and `drain_reasons`. In a plan file, they and `demoted_brokers`
//! are read into its refusals.
//!
//! | Key of a partition | Value |
//! | --- | --- |
//! | `earlier_targets` | The targets of earlier runs, which the partition may still have |
//! | `restored` | Whether a restore has finished with it |
//! | `was_down` | Whether its first replica was down before the drain, and so is not awaited |
//! | `handed_over` | Whether only its leader has moved. `earlier_targets` is then a temporary order |
//! | `yields` | Whether a restore leaves the first place to another broker |

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::plan::MoveKind;
use crate::leaders::share::Scope;
use crate::{DrainReason, Move, Operation, Plan, Refusal, Refusals, State, Unfit};

const VERSION: u32 = 1;

/// Why a text is not a usable plan.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The text is not JSON, or does not describe a consistent plan.
    #[error("{0}")]
    Invalid(String),
    /// The plan has another format version.
    #[error("unsupported plan version {0}: this release reads version {VERSION}; upgrade klamm")]
    Version(u32),
    /// The content does not match the checksum.
    #[error("checksum mismatch; if the plan was edited on purpose, remove its \"checksum\" field")]
    Checksum,
}

/// The version field of a plan file, which is parsed first because every format version has it.
#[derive(Deserialize)]
#[serde(expecting = "a plan object")]
struct Header {
    klamm_plan_version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    klamm_plan_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
    cluster_id: String,
    operation: String,
    drained_brokers: Vec<i32>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    needs_trial: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    drain_reasons: BTreeMap<i32, DrainReason>,
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    refused_brokers: Refusals,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    demoted_brokers: BTreeMap<i32, Demotion>,
    #[serde(default, skip_serializing_if = "is_zero")]
    unselected_leaders: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    inferred: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deadline: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    topics: Scope,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    demoted_topics: BTreeSet<String>,
    state: State,
    partitions: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a demotion object")]
struct Demotion {
    settings: BTreeSet<String>,
    drained: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a partition object")]
struct Entry {
    topic: String,
    topic_id: Option<String>,
    partition: i32,
    original: Vec<i32>,
    target: Vec<i32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_targets: Vec<Vec<i32>>,
    elect: bool,
    applied: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restored: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_down: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    yields: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    handed_over: bool,
}

impl Plan {
    /// Serializes the plan with one partition per line.
    pub fn to_json(&self) -> String {
        let mut document = Document {
            klamm_plan_version: VERSION,
            checksum: None,
            cluster_id: self.cluster_id.clone(),
            operation: self.operation.name().to_owned(),
            drained_brokers: match &self.operation {
                Operation::Drain(brokers) => numbers(brokers),
                _ => Vec::new(),
            },
            needs_trial: !self.reasons.is_empty(),
            drain_reasons: self
                .reasons
                .iter()
                .map(|(id, &reason)| (id.0, reason))
                .collect(),
            refused_brokers: self.refusals.clone(),
            demoted_brokers: BTreeMap::new(),
            inferred: self.is_inferred,
            deadline: self.is_handover,
            topics: self.topics.clone(),
            demoted_topics: self.demoted_topics.clone(),
            unselected_leaders: self.unselected_leaders,
            state: self.state,
            partitions: self
                .moves
                .iter()
                .map(|change| Entry::new(change, self))
                .collect(),
        };
        document.checksum = Some(document.compute_checksum());
        // Quotes inside strings are escaped, so the pattern matches only the start of an entry.
        document
            .compact()
            .replace("{\"topic\":\"", "\n  {\"topic\":\"")
            + "\n"
    }

    /// Parses and validates a plan. Whitespace, key order and a byte order mark do not matter.
    pub fn from_json(text: &str) -> Result<Self, FormatError> {
        let mut plan = Self::parse(text)?;
        for broker in &plan.drained() & &take(&mut plan.reasons).into_keys().collect() {
            plan.refusals.record(broker, &Refusal::trial());
        }
        Ok(plan)
    }

    /// Like [`Self::from_json`], but keeps the reasons of a roll's drain.
    pub(crate) fn parse(text: &str) -> Result<Self, FormatError> {
        let text = text.trim_start_matches('\u{feff}');
        let invalid = |error: serde_json::Error| FormatError::Invalid(error.to_string());
        let header: Header = serde_json::from_str(text).map_err(invalid)?;
        if header.klamm_plan_version != VERSION {
            return Err(FormatError::Version(header.klamm_plan_version));
        }

        let mut document: Document = serde_json::from_str(text).map_err(invalid)?;
        // The checksum covers the document without its own field.
        if let Some(stored) = document.checksum.take()
            && stored != document.compute_checksum()
        {
            return Err(FormatError::Checksum);
        }
        document.into_plan().map_err(FormatError::Invalid)
    }
}

impl Document {
    fn compact(&self) -> String {
        serde_json::to_string(self).expect("a plan is always serializable as JSON")
    }

    fn compute_checksum(&self) -> String {
        format!("crc32c:{:08x}", crc32c::crc32c(self.compact().as_bytes()))
    }

    fn into_plan(mut self) -> Result<Plan, String> {
        if self.needs_trial && self.drain_reasons.is_empty() {
            // A plan without `drain_reasons` has only this flag.
            let brokers = self.drained_brokers.iter();
            self.drain_reasons = brokers.map(|&id| (id, DrainReason::FailedTrial)).collect();
        }
        let reasons = self.drain_reasons.keys().map(|id| ("drain_reasons", id));
        let demotions = self
            .demoted_brokers
            .keys()
            .map(|id| ("demoted_brokers", id));
        for (key, id) in reasons.chain(demotions) {
            if !self.drained_brokers.contains(id) {
                return Err(format!("{key} names broker {id}, which is not drained"));
            }
        }

        let operation = match self.operation.as_str() {
            "drain" => Operation::Drain(self.drained_brokers.into_iter().map(BrokerId).collect()),
            _ if !self.drained_brokers.is_empty() => {
                return Err("drained_brokers must be empty unless the operation is drain".into());
            }
            "transfer" => Operation::Transfer,
            "balance" => Operation::Balance,
            "elect" => Operation::Elect,
            other => return Err(format!("unknown operation '{other}'")),
        };

        let mut seen = BTreeSet::new();
        let mut moves = Vec::new();
        let mut yielded = BTreeSet::new();
        for entry in &self.partitions {
            let invalid = |cause| format!("partition {}-{}: {cause}", entry.topic, entry.partition);
            if !seen.insert((&entry.topic, entry.partition)) {
                return Err(invalid("listed twice"));
            }
            let change = entry.to_move().map_err(invalid)?;
            yielded.extend(entry.yields.then(|| change.id()));
            moves.push(change);
        }
        let mut plan = Plan {
            cluster_id: self.cluster_id,
            operation,
            reasons: BTreeMap::new(),
            refusals: self.refused_brokers,
            is_inferred: self.inferred,
            is_handover: self.deadline,
            topics: self.topics,
            demoted_topics: self.demoted_topics,
            unselected_leaders: self.unselected_leaders,
            yielded,
            unfit: Unfit::default(),
            slow_followers: BTreeSet::new(),
            state: self.state,
            moves,
        };
        for (id, reason) in self.drain_reasons {
            plan.raise_reason(BrokerId(id), reason);
        }
        for (id, demotion) in self.demoted_brokers {
            let mut refusal = Refusal::default();
            refusal.has_gaps = demotion.settings.is_empty();
            refusal.settings = demotion.settings;
            if plan.state != State::Restored {
                plan.refusals.record(BrokerId(id), &refusal);
            }
        }
        Ok(plan)
    }
}

impl Entry {
    fn new(change: &Move, plan: &Plan) -> Self {
        Self {
            topic: change.topic.to_string(),
            topic_id: change.topic_id.map(|id| id.to_string()),
            partition: change.partition,
            original: numbers(&change.original),
            target: numbers(&change.target),
            earlier_targets: change.earlier_targets.iter().map(numbers).collect(),
            elect: change.elect,
            applied: change.applied,
            restored: change.restored,
            was_down: change.was_down,
            yields: plan.yielded.contains(&change.id()),
            handed_over: change.only_elects(),
        }
    }

    fn to_move(&self) -> Result<Move, &'static str> {
        let sorted = |order: &[i32]| {
            let mut order = order.to_vec();
            order.sort_unstable();
            order
        };
        let replicas = sorted(&self.original);
        if replicas.is_empty() || !replicas.is_sorted_by(|a, b| a < b) {
            return Err("original must list at least one replica, and each only once");
        }
        if self.partition < 0 || replicas[0] < 0 {
            return Err("partition indexes and broker ids must not be negative");
        }
        let mut targets = self.earlier_targets.iter().chain([&self.target]);
        if targets.any(|order| sorted(order) != replicas) {
            return Err("a target must have the same replicas as original");
        }

        let ids = |order: &Vec<i32>| order.iter().copied().map(BrokerId).collect();
        let topic_id = self.topic_id.as_deref().map(str::parse).transpose();
        Ok(Move {
            topic: self.topic.as_str().into(),
            topic_id: topic_id.map_err(|_| "invalid topic_id")?,
            partition: self.partition,
            original: ids(&self.original),
            target: ids(&self.target),
            elect: self.elect,
            earlier_targets: self.earlier_targets.iter().map(ids).collect(),
            applied: self.applied,
            restored: self.restored,
            was_down: self.was_down,
            kind: if self.handed_over {
                MoveKind::ElectOnly
            } else {
                MoveKind::Reorder
            },
            found: None,
        })
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

fn numbers<'a>(ids: impl IntoIterator<Item = &'a BrokerId>) -> Vec<i32> {
    ids.into_iter().map(|id| id.0).collect()
}
