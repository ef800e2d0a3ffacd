//! Descriptions of messages, fields and error codes.
//!
//! The texts are in `crates/explain/about`, whose README explains the lookup rules.

mod formats;

use std::sync::OnceLock;

use klamm_protocol::ErrorCode;

use crate::node::Place;

const FIELDS: &str = include_str!("../about/fields.tsv");
const STRUCTS: &str = include_str!("../about/structs.tsv");
const MESSAGES: &str = include_str!("../about/messages.tsv");
const ERRORS: &str = include_str!("../about/errors.tsv");

/// Looks up the description of a message, struct or field.
pub fn find(place: Place) -> Option<&'static str> {
    match place {
        Place::Message(name) => message(name),
        Place::Struct { message, name } => structure(message, name),
        Place::Field {
            message,
            owner,
            name,
        } => field(message, owner, name),
    }
}

fn field(message: &str, owner: &str, name: &str) -> Option<&'static str> {
    static TABLE: OnceLock<Table> = OnceLock::new();
    let table = TABLE.get_or_init(|| Table::parse(FIELDS));
    formats::find(message, name)
        .or_else(|| table.find(&format!("{message}.{owner}.{name}")))
        .or_else(|| table.find(&format!("{owner}.{name}")))
        .or_else(|| table.find(name))
}

fn structure(message: &str, name: &str) -> Option<&'static str> {
    static TABLE: OnceLock<Table> = OnceLock::new();
    let table = TABLE.get_or_init(|| Table::parse(STRUCTS));
    table
        .find(&format!("{message}.{name}"))
        .or_else(|| table.find(name))
}

/// Looks up a message's description by schema name.
pub fn message(name: &str) -> Option<&'static str> {
    static TABLE: OnceLock<Table> = OnceLock::new();
    let table = TABLE.get_or_init(|| Table::parse(MESSAGES));
    let api = name
        .strip_suffix("Request")
        .or_else(|| name.strip_suffix("Response"));
    formats::find(name, "")
        .or_else(|| table.find(name))
        .or_else(|| table.find(api?))
}

/// The description of an error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorText {
    /// The meaning of the error.
    pub meaning: &'static str,
    /// The recommended action; empty if there is none.
    pub next_step: &'static str,
}

/// Looks up the description of an error code.
pub fn error(code: ErrorCode) -> Option<ErrorText> {
    let mut cells = error_row(code)?.split('\t').skip(3);
    Some(ErrorText {
        meaning: cells.next()?,
        next_step: cells.next().unwrap_or_default(),
    })
}

/// Looks up the class name of the exception that Apache Kafka throws for an error code.
pub(crate) fn exception(code: ErrorCode) -> Option<&'static str> {
    let class = error_row(code)?.split('\t').nth(2)?;
    (!class.is_empty()).then_some(class)
}

fn error_row(code: ErrorCode) -> Option<&'static str> {
    let code = code.0.to_string();
    ERRORS
        .lines()
        .find(|row| row.split('\t').next() == Some(&code))
}

/// A lookup table of documentation texts, as `(key, description)` pairs.
struct Table(Vec<(&'static str, &'static str)>);

impl Table {
    fn parse(text: &'static str) -> Self {
        let rows = text.lines().filter(|row| !row.starts_with('#'));
        let mut rows: Vec<_> = rows.filter_map(|row| row.split_once('\t')).collect();
        rows.sort_unstable();
        Self(rows)
    }

    fn find(&self, key: &str) -> Option<&'static str> {
        let index = self.0.binary_search_by_key(&key, |(key, _)| key).ok()?;
        Some(self.0[index].1)
    }
}
