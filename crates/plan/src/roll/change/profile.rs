//! What a node reports about itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::value::{SECRET, UNITS, canonical_value, is_same};

/// A node's settings, features and directory id. It holds no secret.
///
/// A setting that Kafka accepts in several units appears only in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a node profile object")]
#[non_exhaustive]
pub struct NodeProfile {
    /// The highest `metadata.version` that the node supports.
    pub max_metadata_version: Option<i16>,
    /// The cluster's finalized feature levels.
    pub finalized_features: BTreeMap<String, i16>,
    /// The id of the metadata log directory. Kafka reports none for a static voter, in ZooKeeper
    /// mode, or before 3.9.
    pub directory_id: Option<String>,
    settings: BTreeMap<SettingSource, BTreeMap<String, String>>,
    secret_keys: BTreeSet<String>,
}

/// Where a setting has a value, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SettingSource {
    /// The node's dynamic configuration.
    Node,
    /// The dynamic default of the cluster.
    Cluster,
    /// The node's properties file.
    File,
    /// Kafka's default.
    Default,
}

impl NodeProfile {
    /// Creates a profile from each source's keys and values. An unset value is empty, and a
    /// sensitive one is `None`.
    pub fn new<'a>(
        settings: impl IntoIterator<Item = (SettingSource, &'a str, Option<&'a str>)>,
    ) -> Self {
        let mut profile = Self::default();
        for (source, key, value) in settings {
            if value.is_none_or(|value| may_have_credentials(key, value)) {
                profile.secret_keys.insert(key.to_owned());
            }

            let value = match value {
                Some(url) if may_have_credentials(key, url) => without_credentials(url),
                Some(value) => value.to_owned(),
                None if source == SettingSource::Default => String::new(),
                None => SECRET.to_owned(),
            };
            profile
                .settings
                .entry(source)
                .or_default()
                .insert(key.to_owned(), value);
        }

        profile.settings.values_mut().for_each(convert_units);
        profile
    }

    /// Returns the effective value of a setting, if the node has that key.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.value_in(self.source(key)?, key)
    }

    /// Iterates over the configured settings whose values are withheld, so that a change of them is
    /// invisible. Kafka withholds secrets, and the keys that it does not know, such as a plugin's.
    pub fn hidden_keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.secret_keys.iter().map(String::as_str);
        keys.filter(|key| self.source(key) != Some(SettingSource::Default))
    }

    pub(super) fn source(&self, key: &str) -> Option<SettingSource> {
        let mut sources = self.settings.iter();
        sources.find_map(|(&source, values)| values.contains_key(key).then_some(source))
    }

    pub(super) fn value_in(&self, source: SettingSource, key: &str) -> Option<&str> {
        Some(self.settings.get(&source)?.get(key)?)
    }

    /// Returns the value in the file, if a different dynamic value overrides it.
    pub(super) fn overridden(&self, key: &str) -> Option<&str> {
        let in_file = self.value_in(SettingSource::File, key)?;
        (!is_same(key, in_file, self.value(key)?)).then_some(in_file)
    }

    pub(super) fn set(&mut self, source: SettingSource, key: &str, value: &str) {
        let values = self.settings.entry(source).or_default();
        values.insert(key.to_owned(), value.to_owned());
    }

    /// Replaces the values of `key` in all sources with those of `other`.
    pub(super) fn copy_setting(&mut self, other: &Self, key: &str) {
        for values in self.settings.values_mut() {
            values.remove(key);
        }
        for (&source, values) in &other.settings {
            if let Some(value) = values.get(key) {
                self.set(source, key, value);
            }
        }
    }

    /// Iterates over the keys, once for each of their sources.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.settings
            .values()
            .flatten()
            .map(|(key, _)| key.as_str())
    }

    /// Whether the value of `key` is withheld, or would be under its listener prefix.
    pub(super) fn is_secret(&self, key: &str) -> bool {
        let is_prefixed = key.starts_with("listener.name.");
        self.secret_keys
            .iter()
            .any(|secret| secret == key || (is_prefixed && key.ends_with(secret)))
    }
}

/// Kafka does not treat a URL as sensitive, even if it has a password or a token.
pub(super) fn may_have_credentials(key: &str, value: &str) -> bool {
    key.ends_with(".url") && value.contains(['@', '?'])
}

/// Keeps only the part between the user information and the query.
fn without_credentials(url: &str) -> String {
    let start = url.rfind('@').map_or(0, |at| at + 1);
    let end = url.find('?').unwrap_or(url.len());

    format!("{} {SECRET}", url.get(start..end).unwrap_or_default())
}

/// Replaces each time in minutes or hours by its key in milliseconds, unless that key is set.
fn convert_units(values: &mut BTreeMap<String, String>) {
    for unit in UNITS {
        if let Some(value) = values.remove(unit.key)
            && values.get(unit.key_in_millis).is_none_or(String::is_empty)
        {
            let millis = canonical_value(unit.key, &value);
            values.insert(unit.key_in_millis.to_owned(), millis);
        }
    }
}
