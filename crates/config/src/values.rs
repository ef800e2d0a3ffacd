use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::Warning;
#[cfg(doc)]
use crate::table::Kind;
use crate::table::Value;

/// The parsed values of a properties file, with defaults for the keys that it omits.
#[derive(Clone, Debug)]
pub struct Values {
    pub(crate) values: BTreeMap<&'static str, Value>,
    pub(crate) lines: BTreeMap<&'static str, u32>,
    pub(crate) warnings: Vec<Warning>,
}

impl Values {
    /// The warnings recorded during validation.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// The line that sets this key, or `None` if the default applies.
    pub fn line(&self, name: &str) -> Option<u32> {
        self.lines.get(name).copied()
    }

    /// Whether the key was explicitly set to a valid value, rather than left at its default.
    pub fn is_given(&self, name: &str) -> bool {
        self.lines.contains_key(name)
    }

    /// The value of a key, given or default.
    pub fn value(&self, name: &str) -> Option<&Value> {
        self.values.get(name)
    }

    /// The value of a key of kind [`Kind::Millis`].
    pub fn duration(&self, name: &str) -> Option<Duration> {
        match self.value(name) {
            Some(Value::Duration(duration)) => Some(*duration),
            _ => None,
        }
    }

    /// The value of a key of kind [`Kind::Long`].
    pub fn long(&self, name: &str) -> Option<i64> {
        match self.value(name) {
            Some(Value::Long(number)) => Some(*number),
            _ => None,
        }
    }

    /// The value of a key of kind [`Kind::Bool`].
    pub fn bool(&self, name: &str) -> Option<bool> {
        match self.value(name) {
            Some(Value::Bool(yes)) => Some(*yes),
            _ => None,
        }
    }

    /// The value of a key of kind [`Kind::Int`].
    pub fn int(&self, name: &str) -> Option<i32> {
        match self.value(name) {
            Some(Value::Int(number)) => Some(*number),
            _ => None,
        }
    }

    /// The value of a key of kind [`Kind::String`] or [`Kind::Password`].
    pub fn string(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            Some(Value::String(text)) => Some(text),
            _ => None,
        }
    }

    /// The value of a key of kind [`Kind::Enum`].
    pub fn word(&self, name: &str) -> Option<&'static str> {
        match self.value(name) {
            Some(Value::Word(word)) => Some(word),
            _ => None,
        }
    }

    /// The items of a key of kind [`Kind::List`]; empty if the key has no value.
    pub fn list(&self, name: &str) -> &[String] {
        match self.value(name) {
            Some(Value::List(items)) => items,
            _ => &[],
        }
    }
}
