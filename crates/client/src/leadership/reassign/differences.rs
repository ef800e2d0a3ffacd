//! Finds the settings in which a new broker differs from the rest of the cluster. The admission
//! knows only those that delete or reject records, and the operator must judge the others.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Change, ChangeKind, NodeProfile, View};

use crate::leadership::read::profile::read_profiles;
use crate::{Admin, BrokerId};

/// The keys that identify a broker.
const IDENTITY: [&str; 8] = [
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
];

/// Returns the differences of the `new` brokers that have any. The admission reports the settings
/// that cannot be read.
pub(super) async fn read(
    admin: &Admin,
    view: &View,
    new: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, Vec<Change>> {
    if new.is_empty() {
        return BTreeMap::new();
    }

    let brokers = view
        .brokers
        .keys()
        .copied()
        .filter(|&id| view.is_usable(id))
        .collect();
    let profiles = read_profiles(admin, view, None, &brokers).await;
    let old: Vec<_> = profiles
        .iter()
        .filter(|(id, _)| !new.contains(id))
        .filter_map(|(_, profile)| profile.as_ref().ok())
        .collect();

    let mut by_broker = BTreeMap::new();
    for id in new {
        let Some(Ok(profile)) = profiles.get(id) else {
            continue;
        };
        let changes = differences(profile, &old);
        if !changes.is_empty() {
            by_broker.insert(*id, changes);
        }
    }
    by_broker
}

/// A key on which the `old` brokers disagree, such as the path of a keystore, does not count.
fn differences(new: &NodeProfile, old: &[&NodeProfile]) -> Vec<Change> {
    let Some((first, others)) = old.split_first() else {
        return Vec::new();
    };
    let mut changes = new.changes_since(first);
    changes.retain(|Change { kind, key, .. }| {
        matches!(kind, ChangeKind::Setting | ChangeKind::Dynamic)
            && !IDENTITY.contains(&key.as_str())
            && others
                .iter()
                .all(|other| other.value(key) == first.value(key))
    });
    changes
}
