use std::fmt;

use crate::properties::{OVERRIDE_LINE, PropertiesError};

/// All errors in a configuration, so that they can be fixed together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file has a syntax error.
    #[error(transparent)]
    Syntax(#[from] PropertiesError),
    /// Invalid or missing entries; never empty.
    #[error("{}", Lines(.0))]
    Problems(Vec<Problem>),
}

/// An invalid or missing entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name of the properties file, for messages.
    pub file: String,
    /// The entry's line number, starting at 1. It is 0 if the entry was set with `Properties::set`
    /// instead of in the file, and `None` if the key is missing.
    pub line: Option<u32>,
    /// The property key that is invalid or missing.
    pub key: String,
    /// The value as written, or `None` if it is secret or missing.
    pub value: Option<String>,
    /// A clause that describes the error and the valid values.
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            key,
            value,
            what,
        } = self;
        write_location(f, file, *line)?;
        match value {
            Some(value) => write!(f, " {key}={value}: {what}"),
            None => write!(f, " {key}: {what}"),
        }
    }
}

/// A warning about an entry in a properties file, such as an unknown key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The name of the properties file, for messages.
    pub file: String,
    /// The entry's line number, starting at 1, or 0 if the entry was set with `Properties::set`
    /// instead of in the file.
    pub line: u32,
    /// The property key that the warning is about.
    pub key: String,
    /// The message, which follows the key when displayed.
    pub what: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            key,
            what,
        } = self;
        write_location(f, file, Some(*line))?;
        write!(f, " {key} {what}")
    }
}

fn write_location(f: &mut fmt::Formatter<'_>, file: &str, line: Option<u32>) -> fmt::Result {
    match line {
        Some(OVERRIDE_LINE) => f.write_str("override:"),
        Some(line) => write!(f, "{file}:{line}:"),
        None => write!(f, "{file}:"),
    }
}

struct Lines<'a>(&'a [Problem]);

impl fmt::Display for Lines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate() {
            let newline = if index == 0 { "" } else { "\n" };
            write!(f, "{newline}{problem}")?;
        }
        Ok(())
    }
}
