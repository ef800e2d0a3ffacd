//! The warnings about the caller's properties, which controllers and brokers all get.

use klamm_config::Warning;
use klamm_security::server::SecurityReader;

use super::EmbeddedCluster;
use crate::settings::effects::is_for_other_role;

/// The warnings of the first node of each role.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) of_controllers: Option<Vec<Warning>>,
    pub(super) of_brokers: Option<Vec<Warning>>,
}

impl EmbeddedCluster {
    /// The warnings about properties that are unknown, or that have no effect on any node.
    pub fn property_warnings(&self) -> Vec<&Warning> {
        let roles = [&self.warnings.of_controllers, &self.warnings.of_brokers];
        let is_unused = |warning: &Warning| warning.what.starts_with("has no effect");
        // Each role reads the security settings of its own listeners only.
        let is_read_by_a_role = |key: &str| {
            SecurityReader::reads_key(key)
                && roles.iter().any(|role| {
                    !role
                        .iter()
                        .flatten()
                        .any(|it| it.key == key && is_unused(it))
                })
        };
        let mut warnings: Vec<_> = roles
            .into_iter()
            .flatten()
            .flatten()
            .filter(|it| !is_for_other_role(it))
            .filter(|it| !(is_unused(it) && is_read_by_a_role(&it.key)))
            .collect();
        warnings.sort_by_key(|&it| (&it.key, &it.what));
        warnings.dedup_by_key(|&mut it| (&it.key, &it.what));
        warnings
    }
}
