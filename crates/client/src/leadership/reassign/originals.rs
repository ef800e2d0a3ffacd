//! Compares the original replicas to which a cancellation or a back-out returns a partition.

use std::collections::BTreeMap;

use klamm_plan::policy::Evidence;
use klamm_plan::{PartitionId, Refusals, Unfit, View};

use crate::leadership::Admission;
use crate::leadership::admission::Policy;
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::{Admin, BrokerId};

/// The replicas that each partition had before its reassignment.
pub(super) type Originals = BTreeMap<PartitionId, Vec<BrokerId>>;

/// Compares the `originals`, and returns a result for each broker that has a finding.
pub(super) async fn compare_originals(
    admin: &Admin,
    view: &View,
    originals: &Originals,
    policy: &Policy,
) -> Vec<Admission> {
    let mut replicas = followers(view, |topic, partition| {
        originals.contains_key(&(topic.clone(), partition.index))
    });
    for (broker, names) in &mut replicas {
        names.retain(|name| originals[&(name.topic.clone(), name.partition.0)].contains(broker));
    }
    replicas.retain(|_, names| !names.is_empty());

    let refusals = &mut Refusals::default();
    let mut results = compare_followers(admin, view, &replicas, policy, refusals).await;

    // If only the new leader differs, the partition gets back the settings that it had.
    let unfit = unfit_of(&results);
    let had_same_settings = |id: &PartitionId| {
        let is_harmful =
            |&broker| unfit.evidence(&id.0, id.1, broker) == Some(Evidence::HarmfulSetting);
        originals[id].iter().all(is_harmful)
    };
    for result in &mut results {
        let mut kept = Unfit::default();
        for (id, broker, evidence) in result
            .unfit
            .iter()
            .filter(|(id, ..)| !had_same_settings(id))
        {
            kept.insert(id.clone(), broker, evidence);
        }
        result.unfit = kept;
    }
    results
}

/// Describes the evidence of `result`, and how to accept it.
pub(super) fn describe(result: &Admission) -> String {
    let broker = result.broker;
    let cause = if result.may_pass_later() && result.unfit.is_empty() {
        result.detail.clone()
    } else {
        result.describe_unfit()
    };

    let remedies = match &result.settings[..] {
        [] if result.unfit.is_empty() => {
            format!("repeat the command, or add --force-broker {broker}")
        }
        [] => format!(
            "run 'klamm check --gaps' for the repair, or accept the loss with --force-broker {broker}"
        ),
        keys => format!(
            "correct it, or accept the loss with --expect {}",
            keys.join(" --expect ")
        ),
    };
    format!("{cause}; {remedies}")
}
