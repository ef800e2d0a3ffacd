//! Compares the retention of brokers whose settings the user may not read. Each broker describes a
//! topic with its own defaults filled in, which needs DESCRIBE_CONFIGS only on that topic.
//!
//! The other limits are not compared this way, because their defaults differ between releases.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::limits::{deletes_by_default, retention_keys};
use klamm_plan::policy::Evidence;
use klamm_plan::{NodeProfile, SettingSource, Unverified, View};
use klamm_protocol::SmallString;
use tokio::task::JoinSet;

use super::settings::{Difference, Overrides, harmful_changes, object, unread};
use super::{Finding, Pairs, Part, Policy};
use crate::leadership::read::profile::client_for;
use crate::leadership::read::retention::is_unavailable_topic;
use crate::{Admin, BrokerId, ConfigResource, ConfigSource, DescribeConfigsOptions, ErrorCode};

/// The retention settings of the topics that one broker has described.
#[derive(Default)]
struct Retentions {
    /// The defaults that each topic inherits, under the broker's keys.
    inherited: BTreeMap<SmallString, NodeProfile>,
    overrides: Overrides,
    /// Whether the user may not read one of the topics either.
    is_denied: bool,
    /// Why another topic was not read.
    failure: Option<String>,
}

/// Compares the pairs that have one of the `denied` brokers, and records what remains unverified.
/// `denied` has the error of each such broker.
pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    pairs: &Pairs,
    policy: &Policy,
    denied: &BTreeMap<BrokerId, String>,
    findings: &mut Vec<Finding>,
) {
    let pairs: Vec<_> = pairs
        .iter()
        .flat_map(|(&broker, leaders)| {
            leaders
                .iter()
                .map(move |(&id, topics)| (broker, id, topics))
        })
        .filter(|(broker, leader, _)| denied.contains_key(broker) || denied.contains_key(leader))
        .collect();

    let mut requested = BTreeMap::<_, BTreeSet<_>>::new();
    for &(broker, leader, topics) in &pairs {
        for id in [broker, leader] {
            requested.entry(id).or_default().extend(topics.clone());
        }
    }
    let retentions = read_all(admin, view, requested).await;

    for (&id, found) in &retentions {
        findings.extend(unverified(id, found, denied.get(&id)));
    }

    for (broker, leader, topics) in pairs {
        let inherited = |id, topic| retentions.get(&id)?.inherited.get(topic);
        for topic in topics {
            let (Some(own), Some(other)) = (inherited(broker, topic), inherited(leader, topic))
            else {
                continue;
            };

            for change in harmful_changes(own, other, policy) {
                // A key that only one broker lacks is an override that has not reached the other.
                if own.value(&change.key).is_none() || other.value(&change.key).is_none() {
                    continue;
                }
                let difference = Difference {
                    broker,
                    leader,
                    change,
                    deletes_by_default: deletes_by_default(own),
                    topics: [topic.clone()].into(),
                };
                object(&difference, &retentions[&broker].overrides, findings);
            }
        }
    }
}

/// Returns what remains unverified about `broker`.
fn unverified(broker: BrokerId, found: &Retentions, denial: Option<&String>) -> Option<Finding> {
    if let Some(reason) = &found.failure {
        return Some(unread(broker, Evidence::Unreadable, reason));
    }

    let reason = denial?;
    if found.is_denied {
        return Some(unread(broker, Evidence::DeniedSettings, reason));
    }

    let subject = format!("the record limits of broker {broker}");
    Some(Finding::Unverified {
        part: Part::RecordLimits,
        evidence: Evidence::DeniedSettings,
        item: Unverified::new(Some(broker), subject, reason),
    })
}

/// Reads all brokers at once. The result omits one that does not respond, which the caller has
/// already reported.
async fn read_all(
    admin: &Admin,
    view: &View,
    requested: BTreeMap<BrokerId, BTreeSet<SmallString>>,
) -> BTreeMap<BrokerId, Retentions> {
    let mut reads = JoinSet::new();
    for (id, topics) in requested {
        if let Some(broker) = client_for(admin, view, None, id) {
            reads.spawn(async move { (id, read(&broker, topics).await) });
        }
    }
    reads.join_all().await.into_iter().collect()
}

async fn read(broker: &Admin, topics: BTreeSet<SmallString>) -> Retentions {
    let options = DescribeConfigsOptions {
        keys: Some(retention_keys().map(|(_, key)| key.into()).collect()),
        ..Default::default()
    };
    let resources: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();

    let mut found = Retentions::default();
    let described = broker.poll_topic_configs(&resources, &options).await;
    let described = described.map_err(|error| found.failure = Some(error.to_string()));

    for (topic, result) in described.into_iter().flatten() {
        let configs = match result {
            Ok(configs) => configs,
            Err(error) if is_unavailable_topic(&error) => {
                found.is_denied |= error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
                continue;
            }
            Err(error) => {
                found.failure = Some(format!("failed to read the configs of {topic}: {error}"));
                continue;
            }
        };

        let mut inherited = Vec::new();
        let mut own = BTreeMap::new();
        for (key, topic_key) in retention_keys() {
            let Some(entry) = configs.get(topic_key) else {
                continue;
            };
            let value = entry.value.as_deref().unwrap_or_default();
            if entry.source == ConfigSource::DynamicTopic {
                own.insert(topic_key, value.to_owned());
            } else {
                // No release has changed these defaults, so their source does not matter.
                inherited.push((SettingSource::File, key, Some(value)));
            }
        }

        let profile = NodeProfile::new(inherited);
        found.inherited.insert(topic.name.clone(), profile);
        found.overrides.insert(topic.name, own);
    }
    found
}
