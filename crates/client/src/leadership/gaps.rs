//! Finds the replicas that lack records or would delete them, for a planner or for their repair.

use std::collections::BTreeSet;

use klamm_plan::policy::Rules;
use klamm_plan::{BrokerStatus, Gap, Partition, Refusals, UnjudgedReplica, Unverified, View};

use super::admission::followers::{compare_followers, followers};
use super::admission::logs::{followed, read_gaps, reference, unverified};
use super::admission::{Finding, Incoming, Part, Policy, Role, compare};
use super::read::retention::{LogError, TopicConfigs};
use super::{Admission, ExecuteOptions, boxed};
use crate::{Admin, BrokerId};

/// The result of [`list_gaps`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct GapList {
    /// The gaps, sorted by broker and partition.
    pub gaps: Vec<Gap>,
    /// The replicas that may be healthy or have a gap, in the same order.
    pub unjudged: Vec<UnjudgedReplica>,
    /// Why further replicas may be incomplete.
    pub unverified: Vec<Unverified>,
}

/// Compares all followers of the selected partitions. Returns a result for each broker that has
/// [unfit](Admission::unfit) replicas, for [`Cluster::unfit`](klamm_plan::Cluster::unfit). It
/// ignores a failed read, because the run of a plan compares its new leaders again.
pub async fn find_unfit(
    admin: &Admin,
    view: &View,
    options: &ExecuteOptions,
    is_selected: impl Fn(&str, &Partition) -> bool,
) -> Vec<Admission> {
    let followers = followers(view, |topic, partition| is_selected(topic, partition));
    let policy = options.policy();
    let refusals = &mut Refusals::default();

    let mut results = compare_followers(admin, view, &followers, &policy, refusals).await;
    results.retain(|result| !result.unfit.is_empty());
    results
}

/// Lists the incomplete replicas of `brokers` in the selected topics, and everything that may hide
/// further ones.
pub async fn list_gaps(
    admin: &Admin,
    view: &View,
    brokers: &BTreeSet<BrokerId>,
    is_selected: impl Fn(&str) -> bool,
) -> GapList {
    let followers: Incoming = brokers
        .iter()
        .map(|&id| (id, followed(view, id, |topic, _| is_selected(topic))))
        .collect();
    let policy = Policy::new(Rules::default(), TopicConfigs::Always);
    let mut list = GapList::default();

    // Until its correction, a broker's logs are complete by its own standard.
    let settings = boxed(compare(admin, view, &followers, &policy, Role::Leader)).await;
    for finding in settings.findings {
        if let Some((broker, _)) = finding.deleting_broker() {
            let subject = format!("the replicas of broker {broker}");
            let reason = format!("its settings must be corrected first: {finding}");
            let item = Unverified::new(Some(broker), subject, reason);
            list.unverified.push(item);
        } else if let Finding::Unverified { part, item, .. } = finding
            && part == Part::Settings
        {
            list.unverified.push(item);
        }
    }

    let mut reports = boxed(read_gaps(admin, view, &followers, &policy)).await;
    for (broker, names) in followers {
        let mut report = reports.remove(&broker).unwrap_or_default();
        let is_alone = |name: &&_| reference(view, name, broker).is_none();
        if let Some(name) = names.iter().find(is_alone) {
            let reason = format!("no other replica of {name} can be read");
            report.fail(LogError::Failed(reason));
        }
        if !names.is_empty() && view.status(broker) != Some(BrokerStatus::Responding) {
            report.failure = Some(LogError::faulty(broker));
        }

        let mut hidden = view
            .brokers
            .get(&broker)
            .into_iter()
            .flat_map(|state| &state.hidden);
        if let Some((topic, _)) = hidden.find(|(topic, _)| is_selected(topic)) {
            let reason = format!("this user may not describe topic {topic}");
            report.fail(LogError::Denied(reason));
        }

        let missing = unverified(broker, &report).map(|(_, item)| item);
        list.unverified.extend(missing);
        list.gaps.extend(report.gaps);
        list.unjudged.extend(report.unjudged);
    }
    list
}
