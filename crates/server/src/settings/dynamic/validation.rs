//! Loads the TLS stores that a config change names, before a broker forwards the change.

use std::collections::BTreeMap;

use klamm_security::server::ReloadableStores;

use super::{overrides, prefixed, split_store_key};
use crate::settings::NodeSecurity;

/// A node's stores, with the lower-case names of their listeners.
#[derive(Debug)]
pub(crate) struct StoreValidator(Vec<(String, ReloadableStores)>);

impl StoreValidator {
    pub(crate) fn new(security: &NodeSecurity) -> Self {
        Self(security.file.stores.clone())
    }

    /// Checks that each store that `changes` affect would load. `stored` are the node's dynamic
    /// configs, and a change without a value is a deletion. Reads files.
    pub(crate) fn validate<'a>(
        &self,
        stored: impl Iterator<Item = (&'a str, &'a str)>,
        changes: &BTreeMap<&'a str, Option<&'a str>>,
    ) -> Result<(), String> {
        let mut configs = BTreeMap::from_iter(stored.filter(|(key, _)| !changes.contains_key(key)));
        configs.extend(
            changes
                .iter()
                .filter_map(|(key, value)| Some((*key, (*value)?))),
        );
        for (listener, key) in changes.keys().filter_map(|key| split_store_key(key)) {
            for (_, stores) in self.0.iter().filter(|(name, _)| name == listener) {
                let overrides = overrides(configs.clone(), listener);
                let validated = stores.validate(key, &overrides);
                validated.map_err(|reason| prefixed(listener, &reason))?;
            }
        }
        Ok(())
    }
}
