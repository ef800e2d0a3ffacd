//! Compares the default retention of all brokers, for the leaders that no admission has seen.

use std::borrow::Cow;
use std::collections::BTreeMap;

use klamm_plan::{BrokerId, Cluster, View};

use super::Election;
use crate::leadership::admission::{find_short_retentions, retain_inherited};
use crate::leadership::read::profile::{ProfileError, read_profiles};
use crate::leadership::{ShortRetention, boxed};

impl Election<'_> {
    /// Returns the brokers that lead a topic of `cluster` under a default that deletes what another
    /// broker keeps, except those that the last run has refused or accepted. This fails no election,
    /// because a roll that lowers a retention looks the same.
    pub async fn find_short_leaders(&self, cluster: &Cluster) -> Vec<ShortRetention> {
        let (mut found, _) = self.read_short_retentions(cluster).await;
        found.retain(|short| {
            let mut admissions = self.admissions.iter();
            !admissions
                .any(|admission| admission.broker == short.broker && admission.has_objection())
        });
        if found.is_empty() {
            return found;
        }

        let view = View::new(cluster.clone());
        let topic_configs = self.policy.topic_configs(self.admin, &view);
        retain_inherited(
            self.admin,
            &view,
            &mut found,
            topic_configs,
            |broker, partition| partition.leader == Some(broker),
        )
        .await;
        found
    }

    /// Compares the brokers whose settings can be read. Also returns the failed reads, except those
    /// that are denied or ruled out.
    pub(super) async fn read_short_retentions(
        &self,
        cluster: &Cluster,
    ) -> (Vec<ShortRetention>, BTreeMap<BrokerId, ProfileError>) {
        // The run's view knows which brokers do not respond.
        let view = match &self.view {
            Some(view) => Cow::Borrowed(view),
            None => Cow::Owned(View::new(cluster.clone())),
        };

        let brokers = view.brokers.keys().copied().collect();
        let (mut profiles, mut failures) = (BTreeMap::new(), BTreeMap::new());
        for (id, result) in boxed(read_profiles(self.admin, &view, None, &brokers)).await {
            match result {
                Ok(profile) => {
                    profiles.insert(id, profile);
                }
                Err(error) if error.is_denied() || error.is_ruled_out() => {}
                Err(error) => {
                    failures.insert(id, error);
                }
            }
        }
        (
            find_short_retentions(&view, &profiles, &self.policy),
            failures,
        )
    }
}
