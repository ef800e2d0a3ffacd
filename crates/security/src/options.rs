//! A key-value map of settings. It tracks which keys were read, so that unused keys can be
//! reported.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::Invalid;

/// Security properties, or the options of a JAAS login module. Holds secrets, so it is not `Debug`.
#[derive(Clone, Default)]
pub(crate) struct Options(BTreeMap<String, Entry>);

#[derive(Clone)]
struct Entry {
    value: String,
    used: Cell<bool>,
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Options {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let entry = |value: V| Entry {
            value: value.into(),
            used: Cell::new(false),
        };
        Self(
            pairs
                .into_iter()
                .map(|(key, value)| (key.into(), entry(value)))
                .collect(),
        )
    }
}

impl Options {
    pub(crate) fn insert(&mut self, key: &str, value: String) {
        let used = Cell::new(self.is_used(key));
        self.0.insert(key.to_owned(), Entry { value, used });
    }

    /// The value of a key, even if it is empty.
    pub(crate) fn raw(&self, key: &str) -> Option<&str> {
        let entry = self.0.get(key)?;
        entry.used.set(true);
        Some(&entry.value)
    }

    /// The value of a key. An empty value counts as unset.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    pub(crate) fn owned(&self, key: &str) -> Option<String> {
        self.get(key).map(str::to_owned)
    }

    pub(crate) fn require(&self, key: &'static str) -> Result<&str, Invalid> {
        self.get(key)
            .ok_or_else(|| Invalid::new(key, "a value is required"))
    }

    /// Returns the element of `allowed` that equals the key's value, ignoring case, or `None` if
    /// the key is absent. Any other value is an error.
    pub(crate) fn one_of(
        &self,
        key: &'static str,
        allowed: &[&'static str],
    ) -> Result<Option<&'static str>, Invalid> {
        let Some(value) = self.raw(key) else {
            return Ok(None);
        };
        match allowed.iter().find(|word| word.eq_ignore_ascii_case(value)) {
            Some(word) => Ok(Some(word)),
            None => Err(Invalid::new(
                key,
                format!("the value must be one of {}", allowed.join(", ")),
            )),
        }
    }

    pub(crate) fn flag(&self, key: &'static str, default: bool) -> Result<bool, Invalid> {
        Ok(self
            .one_of(key, &["true", "false"])?
            .map_or(default, |word| word == "true"))
    }

    pub(crate) fn positive(&self, key: &'static str) -> Result<Option<u32>, Invalid> {
        let parse = |value: &str| {
            let number = value.parse().ok().filter(|&number| number > 0);
            number.ok_or_else(|| Invalid::new(key, "the value must be a positive integer"))
        };
        self.raw(key).map(parse).transpose()
    }

    pub(crate) fn millis(&self, key: &'static str) -> Result<Option<Duration>, Invalid> {
        let parse = |value: &str| value.parse().map(Duration::from_millis);
        let parsed = self.raw(key).map(parse).transpose();
        parsed.map_err(|_| Invalid::new(key, "the value must be 0 or more milliseconds"))
    }

    /// Fails if one of `keys` is set.
    pub(crate) fn reject(&self, keys: &[&'static str], reason: &str) -> Result<(), Invalid> {
        match keys.iter().find(|key| self.get(key).is_some()) {
            Some(key) => Err(Invalid::new(key, reason)),
            None => Ok(()),
        }
    }

    /// The entries whose keys start with `prefix`, without that prefix.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .keys()
            .filter_map(move |key| Some((key.strip_prefix(prefix)?, self.raw(key)?)))
    }

    /// Calls `read` with a copy of these options in which a setting named `<prefix><key>` overrides
    /// the setting `<key>`.
    pub(crate) fn scoped<T>(&self, prefix: &str, read: impl FnOnce(&Self) -> T) -> T {
        let plain = self.0.keys().map(|key| (key.as_str(), key));
        let prefixed = self
            .0
            .keys()
            .filter_map(|key| Some((key.strip_prefix(prefix)?, key)));
        let origins: BTreeMap<_, _> = plain.chain(prefixed).collect();
        let view: Self = origins
            .iter()
            .map(|(&key, &origin)| (key, &self.0[origin].value))
            .collect();
        let result = read(&view);
        for (key, origin) in origins {
            if view.is_used(key) {
                self.0[origin].used.set(true);
            }
        }
        result
    }

    pub(crate) fn is_used(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|entry| entry.used.get())
    }

    pub(crate) fn unused(&self) -> impl Iterator<Item = &str> {
        self.0
            .keys()
            .map(String::as_str)
            .filter(|key| !self.is_used(key))
    }
}
