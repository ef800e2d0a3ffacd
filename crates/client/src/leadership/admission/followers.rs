//! Finds the [unfit](klamm_plan::Unfit) followers, which a command puts last in its replica lists.
//! A follower is never refused, so a comparison without a result marks nothing.

use std::time::Duration;

use klamm_plan::{BrokerStatus, Partition, Refusals, Unfit, View};
use klamm_protocol::SmallString;

use super::{Admission, Incoming, Policy, incoming, screen, split_by_urgency};
use crate::leadership::boxed;
use crate::{Admin, TopicPartition};

/// How long the comparison of other logs may delay the replacement of a leader that does not work.
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(1);

/// Returns the replicas of the selected partitions that can be compared with another one.
pub(crate) fn followers(
    view: &View,
    is_selected: impl Fn(&SmallString, &Partition) -> bool,
) -> Incoming {
    let mut replicas = Vec::new();
    for (topic, _, partition) in view.cluster.partitions() {
        if is_selected(topic, partition) {
            let name = TopicPartition::new(topic.clone(), partition.index);
            replicas.extend(partition.replicas.iter().map(|&id| (name.clone(), id)));
        }
    }

    let mut followers = incoming(view, replicas);
    followers.retain(|&id, _| view.status(id) == Some(BrokerStatus::Responding));
    followers
}

/// Compares the settings and the logs of `followers`. Returns a result for each broker that has a
/// finding. The caller must store the updated `refusals`, unless this is a preview.
pub(crate) async fn compare_followers(
    admin: &Admin,
    view: &View,
    followers: &Incoming,
    policy: &Policy,
    refusals: &mut Refusals,
) -> Vec<Admission> {
    let groups = split_by_urgency(view, followers);
    let has_failing_leader = groups
        .iter()
        .filter(|(_, is_urgent)| *is_urgent)
        .any(|(group, _)| {
            let mut names = group.values().flatten();
            names.any(|name| {
                super::find(&view.cluster, name).is_some_and(|found| !found.is_offline())
            })
        });

    let mut results = Vec::new();
    for (group, is_urgent) in groups {
        let mut policy = policy.clone();
        policy.rules.strict = false;
        if has_failing_leader && !is_urgent {
            policy.limit_to(MAX_DELAY);
        }

        for result in boxed(screen(admin, view, &group, &policy, refusals)).await {
            result.merge_into(&mut results);
        }
    }
    results
}

/// Returns the unfit replicas of all `results`.
pub(crate) fn unfit_of(results: &[Admission]) -> Unfit {
    let mut unfit = Unfit::default();
    for result in results {
        unfit.add(&result.unfit);
    }
    unfit
}
