//! Finds the settings that have changed how clients must connect to a listener.
//!
//! One key can apply to several listeners, and a listener's own key overrides it. So the values in
//! effect are compared for each listener that exists in both profiles.

use std::collections::BTreeSet;

use super::NodeProfile;
use super::value::without_listener_prefix;

const PROTOCOLS: &str = "listener.security.protocol.map";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// Whether `key` can change the security of a listener.
pub(super) fn is_security_key(key: &str) -> bool {
    [PROTOCOLS, MECHANISMS, CLIENT_AUTH].contains(&without_listener_prefix(key))
}

/// Returns each key that has changed a listener's protocol or `ssl.client.auth`, or has removed one
/// of its SASL mechanisms, with the name of that listener.
pub(super) fn changed_security(before: &NodeProfile, after: &NodeProfile) -> Vec<(String, String)> {
    let mut changed = Vec::new();
    for name in &listener_names(before) & &listener_names(after) {
        let keys = changed_keys(&name, before, after);
        changed.extend(keys.into_iter().map(|key| (key, name.clone())));
    }
    changed
}

fn changed_keys(listener: &str, before: &NodeProfile, after: &NodeProfile) -> Vec<String> {
    let Some((old_protocol, protocol)) = protocol(before, listener).zip(protocol(after, listener))
    else {
        return Vec::new();
    };
    if old_protocol != protocol {
        return vec![PROTOCOLS.to_owned()];
    }

    let mut keys = Vec::new();
    if protocol.starts_with("SASL_") {
        let setting = Setting::of(listener, MECHANISMS);
        // Kafka compares the names of mechanisms with their case.
        let enabled = |profile| -> BTreeSet<_> {
            items(setting.value(profile).unwrap_or_default()).collect()
        };
        if !enabled(before).is_subset(&enabled(after)) {
            keys.push(setting.deciding_key(before, after));
        }
    }

    if protocol.ends_with("SSL") {
        let setting = Setting::of(listener, CLIENT_AUTH);
        let mode = |profile| match &*protocol {
            // Kafka ignores the key without a prefix on such a listener (KIP-684).
            "SASL_SSL" => setting.own_value(profile).unwrap_or("none"),
            _ => setting.value(profile).unwrap_or("none"),
        };
        if !mode(before).eq_ignore_ascii_case(mode(after)) {
            keys.push(setting.deciding_key(before, after));
        }
    }
    keys
}

/// A setting that a listener can override.
struct Setting {
    shared_key: &'static str,
    own_key: String,
}

impl Setting {
    fn of(listener: &str, shared_key: &'static str) -> Self {
        let own_key = format!("listener.name.{}.{shared_key}", listener.to_lowercase());
        Self {
            shared_key,
            own_key,
        }
    }

    fn own_value<'p>(&self, profile: &'p NodeProfile) -> Option<&'p str> {
        configured(profile, &self.own_key)
    }

    fn value<'p>(&self, profile: &'p NodeProfile) -> Option<&'p str> {
        self.own_value(profile)
            .or_else(|| configured(profile, self.shared_key))
    }

    /// Returns the key whose change explains a different value in effect.
    fn deciding_key(&self, before: &NodeProfile, after: &NodeProfile) -> String {
        if self.own_value(before).or(self.own_value(after)).is_some() {
            self.own_key.clone()
        } else {
            self.shared_key.to_owned()
        }
    }
}

fn listener_names(profile: &NodeProfile) -> BTreeSet<String> {
    items(profile.value("listeners").unwrap_or_default())
        .filter_map(|listener| Some(listener.split_once("://")?.0.to_uppercase()))
        .collect()
}

fn protocol(profile: &NodeProfile, listener: &str) -> Option<String> {
    let mapped = profile
        .value(PROTOCOLS)?
        .split(',')
        .filter_map(|entry| entry.split_once(':'))
        .rfind(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
    if let Some((_, protocol)) = mapped {
        return Some(protocol.trim().to_uppercase());
    }

    // Only a controller listener has a default.
    items(profile.value("controller.listener.names")?)
        .any(|name| name.eq_ignore_ascii_case(listener))
        .then(|| "PLAINTEXT".to_owned())
}

fn configured<'p>(profile: &'p NodeProfile, key: &str) -> Option<&'p str> {
    let value = profile.value(key)?.trim();
    (!value.is_empty()).then_some(value)
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}
