//! Finds the follower rates that would overrule the throttle.
//!
//! A paced run lists no follower as throttled, but a permanent throttle or another tool may. The
//! run then sets the rate of that broker too, unless the broker has one of its own.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::ReassignmentSchedule;
use crate::TemporaryConfig::FollowerReplicas;
use crate::replicas::reassignment::journal::items;
use crate::replicas::reassignment::relocation::Stage;
use crate::{ConfigValues, PartitionId, TemporaryConfig, View};

impl ReassignmentSchedule {
    /// Returns the lists of throttled followers that [`Self::find_limited_followers`] needs.
    pub fn follower_lists(&self, view: &View) -> BTreeSet<TemporaryConfig> {
        self.slow_receivers(view)
            .map(|((name, _), _)| FollowerReplicas(name.to_string()))
            .collect()
    }

    /// Adds the follower rates of the receivers that are in one of these `lists` to the run's
    /// configs.
    pub fn find_limited_followers(&mut self, view: &View, lists: &ConfigValues) {
        let is_listed = |((name, index), broker): &(&PartitionId, BrokerId)| {
            let listed = items(lists.get(&FollowerReplicas(name.to_string())));
            listed.contains("*") || listed.contains(&format!("{index}:{broker}"))
        };
        let listed = self.slow_receivers(view).filter(is_listed);
        self.limited_followers = listed.map(|(_, broker)| broker).collect();
    }

    /// Iterates over the new replicas whose broker has a follower rate below the throttle.
    fn slow_receivers(&self, view: &View) -> impl Iterator<Item = (&PartitionId, BrokerId)> {
        let is_slow = |id: &BrokerId| {
            let rate = view.brokers.get(id).and_then(|broker| broker.follower_rate);
            rate.is_some_and(|rate| rate < self.options.throttle)
        };

        let copies = self
            .in_stage(&Stage::Waiting)
            .chain(self.in_stage(&Stage::Copying));
        copies.flat_map(move |relocation| {
            let receivers = relocation.adding(view).into_iter().filter(is_slow);
            receivers.map(|broker| (&relocation.id, broker))
        })
    }
}
