//! Infers the settings that a broker had before an earlier roll, from the other brokers.

use super::value::is_same;
use super::{Change, ChangeKind, Hazard, NodeProfile, SettingSource};
use crate::limits::tightens_limit;

/// Stands for the rack that a broker has lost, which no other broker shows.
const UNKNOWN_RACK: &str = "(unknown)";

impl Change {
    /// Whether this returns a rack to a broker whose lost rack was inferred.
    pub(super) fn restores_rack(&self) -> bool {
        self.key == "broker.rack" && self.before == UNKNOWN_RACK && !self.after.is_empty()
    }
}

impl NodeProfile {
    /// Returns this profile without its risky differences from the values on which all `peers`
    /// agree. Any other difference stays, because brokers may always have differed.
    pub(in crate::roll) fn without_risky_differences(&self, peers: &[&Self]) -> Self {
        let mut inferred = self.clone();
        let Some((peer, others)) = peers.split_first() else {
            return inferred;
        };
        let from_others: Vec<_> = others.iter().map(|other| self.risky_since(other)).collect();

        for change in self.risky_since(peer) {
            let key = &change.key;
            let is_lost_rack = change.hazard() == Some(Hazard::LostRack);
            let agrees = |other: &Change| {
                other.key == *key && (is_lost_rack || is_same(key, &other.before, &change.before))
            };
            if !from_others.iter().all(|changes| changes.iter().any(agrees)) {
                continue;
            }

            inferred.copy_setting(peer, key);
            if is_lost_rack {
                inferred.set(SettingSource::File, key, UNKNOWN_RACK);
            }
        }
        inferred
    }

    /// Returns the differences from `peer` that stop a roll, and that a restart with another file
    /// could explain.
    fn risky_since(&self, peer: &Self) -> Vec<Change> {
        let mut changes = self.changes_since(peer);
        changes.retain(|change| {
            let is_in_file = !matches!(change.kind, ChangeKind::Directory | ChangeKind::Dynamic);
            is_in_file && (change.hazard().is_some() || tightens_limit(change))
        });
        changes
    }
}
