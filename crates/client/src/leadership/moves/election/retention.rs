//! Compares the default retention of all brokers, for the leaders that no admission has seen.

use std::borrow::Cow;
use std::collections::BTreeMap;

use klamm_plan::{Cluster, View};

use super::Election;
use crate::leadership::admission::{find_short_retentions, retain_inherited};
use crate::leadership::read::profile::read_profiles;
use crate::leadership::{ShortRetention, boxed};

impl Election<'_> {
    /// Returns the brokers that lead a topic of `cluster` under a default that deletes what another
    /// broker keeps, except those that the last run has refused or accepted. This fails no election,
    /// because a roll that lowers a retention looks the same.
    pub async fn find_short_leaders(&self, cluster: &Cluster) -> Vec<ShortRetention> {
        let mut found = self.read_short_retentions(cluster).await;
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

    /// Compares the brokers whose settings can be read.
    pub(super) async fn read_short_retentions(&self, cluster: &Cluster) -> Vec<ShortRetention> {
        // The run's view knows which brokers do not respond.
        let view = match &self.view {
            Some(view) => Cow::Borrowed(view),
            None => Cow::Owned(View::new(cluster.clone())),
        };

        let brokers = view.brokers.keys().copied().collect();
        let profiles: BTreeMap<_, _> = boxed(read_profiles(self.admin, &view, None, &brokers))
            .await
            .into_iter()
            .filter_map(|(id, profile)| Some((id, profile.ok()?)))
            .collect();
        find_short_retentions(&view, &profiles, &self.policy)
    }
}
