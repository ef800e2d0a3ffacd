use klamm_protocol::records::ControlType;
use thiserror::Error;

use super::{Batch, Entry};
use crate::RecordType;

/// Selects records from a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The first offset to include.
    pub from: Option<i64>,
    /// The last offset to include.
    pub to: Option<i64>,
    /// The record types to include; empty means all.
    pub kinds: Vec<String>,
}

/// The error for an unknown record type name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown record type {0:?}")]
pub struct UnknownKind(pub String);

/// The type name for records of user topics.
pub(super) const DATA: &str = "data";
/// The type name that matches all control records.
const CONTROL: &str = "control";

impl Filter {
    /// Adds a type by case-insensitive name: one of [`RecordType::all`], a control type such as
    /// `COMMIT`, `control` for all control records, or `data`.
    pub fn add_kind(&mut self, name: &str) -> Result<(), UnknownKind> {
        let mut control = (0..=6).map(|code| ControlType::from_code(code).to_string());
        let found = RecordType::find(name)
            .map(|kind| kind.name.to_owned())
            .or_else(|| control.find(|known| known.eq_ignore_ascii_case(name)))
            .or_else(|| {
                let mut others = [CONTROL, DATA].into_iter();
                let other = others.find(|known| known.eq_ignore_ascii_case(name));
                other.map(str::to_owned)
            });
        self.kinds
            .push(found.ok_or_else(|| UnknownKind(name.to_owned()))?);
        Ok(())
    }

    /// Whether a batch may contain matching records.
    pub fn takes_batch(&self, batch: &Batch) -> bool {
        let last = batch.inner().last_offset().0;
        self.from.is_none_or(|from| last >= from) && !self.is_past(batch)
    }

    /// Whether a batch starts after the offset range.
    pub fn is_past(&self, batch: &Batch) -> bool {
        // Only magic 2 stores the first offset.
        let first = batch.header().map(|header| header.base_offset.0);
        self.to.zip(first).is_some_and(|(to, first)| first > to)
    }

    /// Whether a record matches.
    pub fn takes(&self, entry: &Entry) -> bool {
        self.from.is_none_or(|from| entry.offset >= from)
            && self.to.is_none_or(|to| entry.offset <= to)
            && (self.kinds.is_empty()
                || self
                    .kinds
                    .iter()
                    .any(|kind| *kind == entry.kind || (entry.is_control && kind == CONTROL)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_type_filter_accepts_names_case_insensitively() {
        let mut filter = Filter::default();
        for name in [
            "topicrecord",
            "OffsetCommitValue",
            "commit",
            "Control",
            "data",
        ] {
            filter.add_kind(name).unwrap();
        }
        let expected = ["TopicRecord", "OffsetCommit", "COMMIT", "control", "data"];
        assert_eq!(filter.kinds, expected);
        let error = filter.add_kind("TopicRecords").unwrap_err();
        assert_eq!(error.to_string(), r#"unknown record type "TopicRecords""#);
    }
}
