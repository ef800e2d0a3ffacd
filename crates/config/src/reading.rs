use std::collections::BTreeMap;

use crate::error::{ConfigError, Problem, Warning};
use crate::properties::{Properties, Property};
use crate::providers::Resolution;
use crate::table::{Key, Kind, Value, is_secret, split_joined_secret};
use crate::values::Values;

/// A validation in progress. It collects values, errors and warnings, so that all errors are
/// reported together.
#[derive(Debug)]
pub struct Reading<'a> {
    properties: &'a Properties,
    values: Values,
    problems: Vec<Problem>,
}

impl<'a> Reading<'a> {
    pub(crate) fn new(properties: &'a Properties, defaults: BTreeMap<&'static str, Value>) -> Self {
        Self {
            properties,
            values: Values {
                values: defaults,
                lines: BTreeMap::new(),
                warnings: Vec::new(),
            },
            problems: Vec::new(),
        }
    }

    pub(crate) fn take(&mut self, key: &Key, entry: &Property) {
        match key.kind.parse(&entry.value) {
            Ok(value) => {
                self.values.values.insert(key.name, value);
                self.values.lines.insert(key.name, entry.line);
            }
            Err(allowed) => {
                let shown = key.kind != Kind::Password && !is_secret(key.name);
                self.problems.push(Problem {
                    file: self.properties.file().to_owned(),
                    line: Some(entry.line),
                    key: entry.key.clone(),
                    value: shown.then(|| self.as_written(entry)),
                    what: format!("the value must be {allowed}"),
                });
            }
        }
    }

    fn as_written(&self, entry: &Property) -> String {
        let template = self.properties.template(&entry.key);
        let value = template.unwrap_or(&entry.value);
        match split_joined_secret(value) {
            Some((shown, _)) => format!("{shown}=[hidden]"),
            None => value.to_owned(),
        }
    }

    /// The parsed values, available before validation finishes. A key with an invalid value appears
    /// unset here, and makes [`Reading::finish`] fail.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Records an error for a key, which may be missing from the file.
    pub fn wrong(&mut self, key: &str, what: impl Into<String>) {
        let entry = self.properties.get(key);
        let shown = entry.filter(|_| !is_secret(key));
        let what = match self.properties.resolutions.get(key) {
            // The unresolved reference is the cause of whatever else is wrong with the value.
            Some(Resolution::Failed(cause)) => format!("cannot be resolved: {cause}"),
            _ => what.into(),
        };
        self.problems.push(Problem {
            file: self.properties.file().to_owned(),
            line: entry.map(|entry| entry.line),
            key: key.to_owned(),
            value: shown.map(|entry| self.as_written(entry)),
            what: self.properties.redact(key, &what),
        });
    }

    /// Records a warning for an entry.
    pub fn warn(&mut self, entry: &Property, what: &str) {
        self.values.warnings.push(Warning {
            file: self.properties.file().to_owned(),
            line: entry.line,
            key: entry.key.clone(),
            what: self.properties.redact(&entry.key, what),
        });
    }

    /// Whether the file sets the key, even to an invalid value.
    pub fn has(&self, key: &str) -> bool {
        self.properties.get(key).is_some()
    }

    /// The properties being validated.
    pub fn properties(&self) -> &'a Properties {
        self.properties
    }

    /// Returns the values, or all recorded errors.
    pub fn finish(mut self) -> Result<Values, ConfigError> {
        if self.problems.is_empty() {
            Ok(self.values)
        } else {
            for problem in &mut self.problems {
                problem
                    .what
                    .extend(problem.value.as_deref().and_then(syntax_hint));
            }
            Err(ConfigError::Problems(self.problems))
        }
    }
}

/// Returns a hint if an invalid value has quotes or a trailing comment, which properties files
/// treat as part of the value.
fn syntax_hint(value: &str) -> Option<&'static str> {
    if value.starts_with(['"', '\'']) {
        Some(" (quotes are part of the value: remove them)")
    } else if value.contains(" #") {
        Some(" (a comment must be on its own line)")
    } else {
        None
    }
}
