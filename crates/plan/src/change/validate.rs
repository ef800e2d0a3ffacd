//! Finds the mistakes in [`Expectations`] before any node restarts.
//!
//! A mistake is a misspelt key, or a value that is not a number or a boolean although the key's
//! default is.

use std::collections::BTreeSet;

use thiserror::Error;

use super::profile::may_have_credentials;
use super::value::{UNITS, canonical_key, canonical_value, is_same};
use super::{Expectation, Expectations, NodeProfile, SettingSource};
use crate::matches_glob;

/// The most edits by which a misspelt key differs from the right one.
const MAX_EDITS: usize = 3;

/// Why an [`Expectation`] cannot be used. No message has a value, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ExpectationError {
    /// The text has none of the forms.
    #[error(
        "must be one of KEY=VALUE, KEY, a pattern of keys, release=MAJOR.MINOR, directory or none"
    )]
    Invalid,
    /// The release is not `MAJOR.MINOR`.
    #[error("a release must have the form release=4.4; Kafka does not report its patch version")]
    InvalidRelease,
    /// A pattern of keys has a value.
    #[error("a pattern allows any value; omit the value, or name one key")]
    PatternWithValue,
    /// `none` is combined with a change.
    #[error("'none' cannot be combined with a change; any undeclared change fails anyway")]
    NotAlone,
    /// This setting, or the release, is expected to have two values.
    #[error("{0} has two different expected values; keep one")]
    Conflict(String),
    /// No node has the first key, which resembles the second.
    #[error("no node has the setting {0}; did you mean {1}?")]
    Misspelt(String, String),
    /// No node has this key.
    #[error(
        "no node has the setting {0}; if the restart adds it, give its whole key without a value"
    )]
    Unknown(String),
    /// Kafka does not report the value of this key.
    #[error(
        "klamm withholds the value of {0}, which may be a secret; give the key without a value"
    )]
    Secret(String),
    /// Kafka's default of this key is of the described type, but the expected value is not.
    #[error("the value of {0} must be {1}")]
    WrongType(String, &'static str),
}

impl Expectations {
    /// Checks the expectations against each other, and against the `profiles` of the nodes.
    ///
    /// Returns the keys and patterns that no node has yet, but that the restart may add: those of a
    /// listener, a plugin or a new release.
    pub fn validate(&self, profiles: &[&NodeProfile]) -> Result<Vec<String>, ExpectationError> {
        self.require_consistency()?;
        let mut known = BTreeSet::from_iter(profiles.iter().flat_map(|it| it.keys()));
        known.extend(UNITS.map(|it| it.0));
        known.extend(["none", "directory", "release"]);
        let mut new_keys = Vec::new();
        for expectation in self.iter() {
            let Some(key) = expectation.key() else {
                continue;
            };
            let has_value = matches!(expectation, Expectation::Value(..));
            let is_url =
                matches!(expectation, Expectation::Value(_, it) if may_have_credentials(key, it));
            if is_url || has_value && profiles.iter().any(|it| it.is_secret(key)) {
                return Err(ExpectationError::Secret(key.to_owned()));
            }
            if let Expectation::Value(_, value) = expectation {
                require_type(key, value, profiles)?;
            }
            if known.iter().any(|it| matches_glob(key, it)) {
                continue;
            }
            let is_prefixed =
                key.starts_with("listener.name.") && known.iter().any(|it| key.ends_with(it));
            if !is_prefixed && !expectation.is_pattern() {
                if let Some(similar) = most_similar(key, &known) {
                    return Err(ExpectationError::Misspelt(
                        key.to_owned(),
                        similar.to_owned(),
                    ));
                }
                if !key.contains('.') || has_value {
                    return Err(ExpectationError::Unknown(key.to_owned()));
                }
            }
            new_keys.push(key.to_owned());
        }
        Ok(new_keys)
    }

    fn require_consistency(&self) -> Result<(), ExpectationError> {
        if self.iter().count() > 1 && self.iter().any(|it| *it == Expectation::Nothing) {
            return Err(ExpectationError::NotAlone);
        }
        let required = Vec::from_iter(self.iter().filter_map(|it| match it {
            Expectation::Release(release) => Some(("release", release.clone())),
            Expectation::Value(key, value) => {
                Some((canonical_key(key), canonical_value(key, value)))
            }
            _ => None,
        }));
        for (key, value) in &required {
            if required
                .iter()
                .any(|it| it.0 == *key && !is_same(key, &it.1, value))
            {
                return Err(ExpectationError::Conflict((*key).to_owned()));
            }
        }
        Ok(())
    }
}

/// Only the default shows the type: a rack or a name in the file may look like a number.
fn require_type(key: &str, value: &str, profiles: &[&NodeProfile]) -> Result<(), ExpectationError> {
    let default =
        |it: &&NodeProfile| type_of(it.value_in(SettingSource::Default, canonical_key(key))?);
    match profiles.iter().find_map(default) {
        Some(required) if type_of(value) != Some(required) => {
            Err(ExpectationError::WrongType(key.to_owned(), required))
        }
        _ => Ok(()),
    }
}

fn type_of(value: &str) -> Option<&'static str> {
    if value.parse::<f64>().is_ok() {
        Some("a number without a unit")
    } else if value.to_lowercase().parse::<bool>().is_ok() {
        Some("true or false")
    } else {
        None
    }
}

/// Besides typing errors, this recognizes most topic keys: a broker's key has the prefix `log.`, or
/// the same words in another order.
fn most_similar<'a>(typed: &str, known: &BTreeSet<&'a str>) -> Option<&'a str> {
    let typed = typed.to_lowercase();
    let distances = known.iter().map(|&key| match words(key) == words(&typed) {
        true => (0, key),
        false => (strsim::osa_distance(&typed, key), key),
    });
    let (edits, key) = distances.min()?;
    (edits <= MAX_EDITS && edits * 3 <= key.len()).then_some(key)
}

fn words(key: &str) -> BTreeSet<&str> {
    key.split(['.', '_']).filter(|&it| it != "log").collect()
}
