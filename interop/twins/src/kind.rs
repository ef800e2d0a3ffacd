//! Classifies differences, ignoring the affected entity. One kind usually has one cause.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

use crate::history::Outcome;

/// The fields that differ, with both sides' error codes if those differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind {
    api: &'static str,
    parts: BTreeSet<String>,
}

impl Kind {
    pub(crate) fn of(apache: &Outcome, klamm: &Outcome) -> Self {
        let mut parts = BTreeSet::new();
        fields("response", &apache.response, &klamm.response, &mut parts);
        records(&apache.records, &klamm.records, &mut parts);
        let api = apache.exchange.api;
        Self { api, parts }
    }

    /// Classifies the difference between two images, given as records.
    pub(crate) fn of_images(apache: &[Value], klamm: &[Value]) -> Self {
        let mut parts = BTreeSet::new();
        records(apache, klamm, &mut parts);
        let api = "the metadata";
        Self { api, parts }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.api)?;
        self.parts
            .iter()
            .try_for_each(|part| write!(f, "\n    {part}"))
    }
}

/// Collects the names of fields that differ or exist on only one side. List items are distinguished
/// only by their values.
fn fields(path: &str, apache: &Value, klamm: &Value, parts: &mut BTreeSet<String>) {
    match (apache, klamm) {
        (Value::Object(these), Value::Object(those)) => {
            for name in these.keys().chain(those.keys()) {
                let path = format!("{path}.{name}");
                fields(&path, &apache[name], &klamm[name], parts);
            }
        }
        (Value::Array(these), Value::Array(those)) if these.len() == those.len() => {
            for (apache, klamm) in these.iter().zip(those) {
                fields(path, apache, klamm, parts);
            }
        }
        _ if apache == klamm => {}
        _ if path.ends_with(".errorCode") => {
            parts.insert(format!("{path}: {apache}, klamm {klamm}"));
        }
        _ => {
            parts.insert(path.to_owned());
        }
    }
}

fn records(apache: &[Value], klamm: &[Value], parts: &mut BTreeSet<String>) {
    for (side, these, those) in [("apache", apache, klamm), ("klamm", klamm, apache)] {
        for record in these.iter().filter(|record| !those.contains(record)) {
            let kinds = record.as_object().into_iter().flatten();
            parts.extend(kinds.map(|(name, fields)| {
                let fields = fields.as_object().into_iter().flatten();
                let fields: Vec<&str> = fields.map(|(name, _)| name.as_str()).collect();
                format!("{side}: {name} {}", fields.join(", "))
            }));
        }
    }
}
