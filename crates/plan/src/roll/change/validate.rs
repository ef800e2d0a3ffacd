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
    /// listener, a plugin or a new release. Without a profile, any key passes.
    pub fn validate(&self, profiles: &[&NodeProfile]) -> Result<Vec<String>, ExpectationError> {
        self.require_consistency()?;

        let mut known: BTreeSet<_> = profiles.iter().flat_map(|profile| profile.keys()).collect();
        known.extend(UNITS.map(|unit| unit.key));
        known.extend(["none", "directory", "release"]);

        let mut new_keys = Vec::new();
        for expectation in self.iter() {
            let Some(key) = expectation.key() else {
                continue;
            };

            if let Expectation::Value(_, value) = expectation {
                require_visible_value(key, value, profiles)?;
                require_type(key, value, profiles)?;
            }

            let is_known = known.iter().any(|known| matches_glob(key, known));
            if !is_known && !profiles.is_empty() {
                require_plausible_key(expectation, key, &known)?;
                new_keys.push(key.to_owned());
            }
        }

        Ok(new_keys)
    }

    fn require_consistency(&self) -> Result<(), ExpectationError> {
        let expects_nothing = self
            .iter()
            .any(|expectation| *expectation == Expectation::Nothing);
        if expects_nothing && self.iter().count() > 1 {
            return Err(ExpectationError::NotAlone);
        }

        let required: Vec<_> = self.iter().filter_map(required_value).collect();
        for (key, value) in &required {
            let has_conflict = required
                .iter()
                .any(|(other_key, other)| other_key == key && !is_same(key, other, value));
            if has_conflict {
                return Err(ExpectationError::Conflict((*key).to_owned()));
            }
        }
        Ok(())
    }
}

/// Returns the canonical key and value that `expectation` requires, if it requires any.
fn required_value(expectation: &Expectation) -> Option<(&str, String)> {
    match expectation {
        Expectation::Release(release) => Some(("release", release.clone())),
        Expectation::Value(key, value) => Some((canonical_key(key), canonical_value(key, value))),
        _ => None,
    }
}

/// Fails if the profiles withhold the value of `key`, so that it could never be verified.
fn require_visible_value(
    key: &str,
    value: &str,
    profiles: &[&NodeProfile],
) -> Result<(), ExpectationError> {
    let is_secret = profiles.iter().any(|profile| profile.is_secret(key));
    if is_secret || may_have_credentials(key, value) {
        return Err(ExpectationError::Secret(key.to_owned()));
    }
    Ok(())
}

/// Fails if a `key` that no node has is more likely a mistake than a key that the restart adds.
fn require_plausible_key(
    expectation: &Expectation,
    key: &str,
    known: &BTreeSet<&str>,
) -> Result<(), ExpectationError> {
    let is_listener_override =
        key.starts_with("listener.name.") && known.iter().any(|known| key.ends_with(known));
    if is_listener_override || expectation.is_pattern() {
        return Ok(());
    }

    if let Some(similar) = most_similar(key, known) {
        return Err(ExpectationError::Misspelt(
            key.to_owned(),
            similar.to_owned(),
        ));
    }

    let has_value = matches!(expectation, Expectation::Value(..));
    if has_value || !key.contains('.') {
        return Err(ExpectationError::Unknown(key.to_owned()));
    }
    Ok(())
}

/// Fails if `value` has another type than the default of `key`. Only the default shows the type: a
/// rack or a name in the file may look like a number.
fn require_type(key: &str, value: &str, profiles: &[&NodeProfile]) -> Result<(), ExpectationError> {
    let required = profiles
        .iter()
        .filter_map(|profile| profile.value_in(SettingSource::Default, canonical_key(key)))
        .find_map(type_of);

    match required {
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

/// Returns the `known` key that was probably meant. Besides typing errors, this recognizes most
/// topic keys: a broker's key has the prefix `log.`, or the same words in another order.
fn most_similar<'a>(typed: &str, known: &BTreeSet<&'a str>) -> Option<&'a str> {
    let typed = typed.to_lowercase();
    let distance = |key: &str| {
        if words(key) == words(&typed) {
            0
        } else {
            strsim::osa_distance(&typed, key)
        }
    };

    let (edits, key) = known.iter().map(|&key| (distance(key), key)).min()?;
    (edits <= MAX_EDITS && edits * 3 <= key.len()).then_some(key)
}

fn words(key: &str) -> BTreeSet<&str> {
    key.split(['.', '_'])
        .filter(|&word| word != "log")
        .collect()
}
