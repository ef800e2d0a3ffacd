use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::ConfigError;
use crate::properties::{Properties, Property};
use crate::providers::Resolution;
use crate::reading::Reading;
use crate::values::Values;

/// The definition of a configuration key: its name, type, default and description.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Kafka's name, such as `request.timeout.ms`.
    pub name: &'static str,
    /// The value type.
    pub kind: Kind,
    /// The default value in properties syntax, if there is one.
    pub default: Option<&'static str>,
    /// A one-sentence description.
    pub doc: &'static str,
}

/// The type and valid range of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A 32-bit integer with inclusive bounds.
    Int {
        /// The smallest allowed value.
        min: i32,
        /// The largest allowed value.
        max: i32,
    },
    /// A 64-bit integer with inclusive bounds.
    Long {
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// A duration, written as a number of milliseconds, with inclusive bounds.
    Millis {
        /// The smallest allowed value.
        min: u32,
        /// The largest allowed value.
        max: u32,
    },
    /// Any text.
    String,
    /// Secret text, which is omitted from error messages.
    Password,
    /// A comma-separated list.
    List,
    /// `true` or `false`, case-insensitive.
    Bool,
    /// One of these words, case-insensitive.
    Enum(&'static [&'static str]),
}

/// A parsed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A [`Kind::Int`] value.
    Int(i32),
    /// A [`Kind::Long`] value.
    Long(i64),
    /// A [`Kind::Millis`] value.
    Duration(Duration),
    /// A [`Kind::String`] or [`Kind::Password`] value, trimmed as in Kafka.
    String(String),
    /// A [`Kind::List`] value.
    List(Vec<String>),
    /// A [`Kind::Bool`] value.
    Bool(bool),
    /// A [`Kind::Enum`] value, spelled as in the key's definition.
    Word(&'static str),
}

impl Kind {
    /// Parses a value. The error is a phrase such as "true or false", which the caller appends to
    /// "the value must be".
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        match self {
            Self::Int { min, max } => bounded(text, min, max, "").map(Value::Int),
            Self::Long { min, max } => bounded(text, min, max, "").map(Value::Long),
            Self::Millis { min, max } => bounded(text, min, max, " (milliseconds)")
                .map(|millis| Value::Duration(Duration::from_millis(millis.into()))),
            Self::String | Self::Password => Ok(Value::String(text.to_owned())),
            Self::List => {
                let items = text
                    .split(',')
                    .map(str::trim)
                    .filter(|item| !item.is_empty());
                Ok(Value::List(items.map(str::to_owned).collect()))
            }
            Self::Bool if text.eq_ignore_ascii_case("true") => Ok(Value::Bool(true)),
            Self::Bool if text.eq_ignore_ascii_case("false") => Ok(Value::Bool(false)),
            Self::Bool => Err("true or false".to_owned()),
            Self::Enum(words) => {
                let word = words.iter().find(|word| word.eq_ignore_ascii_case(text));
                word.map(|word| Value::Word(word))
                    .ok_or_else(|| format!("one of {}", words.join(", ")))
            }
        }
    }
}

fn bounded<T>(text: &str, min: T, max: T, unit: &str) -> Result<T, String>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    match text.parse::<T>() {
        Ok(number) if number >= min && number <= max => Ok(number),
        _ => Err(format!("a whole number from {min} to {max}{unit}")),
    }
}

/// Whether a key's value must never be shown. Only the name is checked, so unknown keys are covered
/// too.
pub fn is_secret(key: &str) -> bool {
    const PARTS: [&str; 6] = [
        "password",
        "secret",
        "jaas",
        "credential",
        "token",
        "private",
    ];
    const NAMES: [&str; 2] = ["ssl.keystore.key", "ssl.keystore.certificate.chain"];
    let key = key.to_ascii_lowercase();
    PARTS.iter().any(|part| key.contains(part)) || NAMES.iter().any(|name| key.ends_with(name))
}

/// Checks whether a secret property, such as `ssl.key.password=x`, was accidentally joined onto
/// `value`. A stray backslash or a missing line break can cause this.
///
/// If so, splits `value` at that property's `=`. The first part is safe to show, and the second is
/// the secret.
pub(crate) fn split_joined_secret(value: &str) -> Option<(&str, &str)> {
    let mut start = 0;
    for (at, _) in value.match_indices('=') {
        if is_secret(&value[start..at]) {
            return Some((&value[..at], &value[at + 1..]));
        }
        start = at;
    }
    None
}

/// Whether `key` looks like a line of a PEM block. A private key that is pasted without
/// continuation backslashes is parsed as one such key per line. Only the last line may be short.
fn is_base64_line(key: &str, follows_base64_line: bool) -> bool {
    const MIN_LENGTH: usize = 32;
    (follows_base64_line || key.len() >= MIN_LENGTH)
        && key
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
}

const STRAY_PEM: &str = "looks like part of a PEM block: ignored (end each line of a multi-line \
                         value with a backslash)";

/// The configuration keys that a program supports, like Kafka's `ConfigDef`.
#[derive(Clone, Copy, Debug)]
pub struct KeyTable {
    /// The supported keys.
    pub keys: &'static [Key],
    /// Kafka keys that have no effect here and cause a warning. A name ending in `.` is a prefix.
    pub unused: &'static [&'static str],
    /// Keys that do not apply to this program and are ignored without a warning. A name ending in
    /// `.` is a prefix.
    pub silent: &'static [&'static str],
}

impl KeyTable {
    /// Looks up a key's definition by name.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Parses every entry. Reports all invalid values as errors, and each unknown key as a warning.
    pub fn read(&self, properties: &Properties) -> Result<Values, ConfigError> {
        self.begin(properties).finish()
    }

    /// Parses every entry, and lets the caller add checks that span several keys.
    pub fn begin<'a>(&self, properties: &'a Properties) -> Reading<'a> {
        let mut reading = Reading::new(properties, self.defaults());
        let mut follows_encoded_line = false;
        for entry in properties.effective() {
            let is_encoded =
                self.key(&entry.key).is_none() && is_base64_line(&entry.key, follows_encoded_line);
            if is_encoded && !follows_encoded_line {
                let hidden = Property {
                    key: "[hidden]".to_owned(),
                    ..entry.clone()
                };
                reading.warn(&hidden, STRAY_PEM);
            }
            follows_encoded_line = is_encoded;
            if is_encoded {
                continue;
            }
            if let Some(Resolution::Failed(cause)) = properties.resolutions.get(&entry.key) {
                let message = format!("cannot be resolved: {cause}");
                match self.key(&entry.key) {
                    Some(key) => reading.wrong(key.name, message),
                    None => reading.warn(entry, &message),
                }
                continue;
            }
            match self.key(&entry.key) {
                Some(key) => reading.take(key, entry),
                None if matches(self.silent, &entry.key) => {}
                None => reading.warn(entry, &self.no_such_key(&entry.key)),
            }
        }
        reading
    }

    fn defaults(&self) -> BTreeMap<&'static str, Value> {
        let with_default = |key: &'static Key| Some((key, key.default?));
        self.keys
            .iter()
            .filter_map(with_default)
            .map(|(key, default)| {
                let value = key.kind.parse(default);
                (key.name, value.expect("every key's default is valid"))
            })
            .collect()
    }

    fn no_such_key(&self, typed: &str) -> String {
        if matches(self.unused, typed) {
            return "has no effect here: ignored".to_owned();
        }
        match self.nearest(typed) {
            // Renaming `log.retention.days=30` without converting it would delete records.
            Some(name) if name.ends_with(".ms") && !typed.ends_with("ms") => {
                format!("is not a known key: ignored (did you mean {name}, in milliseconds?)")
            }
            Some(name) => format!("is not a known key: ignored (did you mean {name}?)"),
            None => "is not a known key: ignored".to_owned(),
        }
    }

    /// The closest known key to a mistyped one.
    fn nearest(&self, typed: &str) -> Option<&'static str> {
        const MAX_EDITS: usize = 3;
        let others = [self.unused, self.silent].concat();
        let names = self.keys.iter().map(|key| key.name).chain(others);
        let scored = names
            .filter(|name| name.len().abs_diff(typed.len()) <= MAX_EDITS)
            .map(|name| (strsim::levenshtein(typed, name), name));
        let (edits, name) = scored.min()?;
        (edits <= MAX_EDITS && edits * 3 <= name.len()).then_some(name)
    }
}

/// Whether `key` matches an entry of `list`. An entry that ends in `.` matches every key with that
/// prefix.
fn matches(list: &[&str], key: &str) -> bool {
    list.iter().any(|name| match name.strip_suffix('.') {
        Some(_) => key.starts_with(name),
        None => key == *name,
    })
}

#[cfg(test)]
mod tests;
