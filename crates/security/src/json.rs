//! Reads the top-level fields of a JSON object.
//!
//! This crate uses `miniserde` because linking `serde_json` adds `PartialEq` implementations for
//! integers, which break type inference in programs that depend on the client.

use miniserde::json::{Number, Object, Value};

pub(crate) struct Fields(Object);

impl Fields {
    /// Parses a JSON object. Any other input yields an object without fields.
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes).map(miniserde::json::from_str) {
            Ok(Ok(Value::Object(object))) => Self(object),
            _ => Self(Object::new()),
        }
    }

    pub(crate) fn string(&self, name: &str) -> Option<&str> {
        match self.0.get(name)? {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn unsigned(&self, name: &str) -> Option<u64> {
        match self.0.get(name)? {
            Value::Number(Number::U64(number)) => Some(*number),
            _ => None,
        }
    }
}
