//! Finds the defaults under which a broker would delete or reject records that the present leader
//! keeps or accepts, and the limits under which it would fail the clients of a coordinator.
//!
//! The topics' own configs are read only once the brokers differ, because that request can block a
//! request handler while ZooKeeper is down. If the user may not read the brokers' settings,
//! [`effective`] compares their retention instead.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::limits::Limit::{Max, Min};
use klamm_plan::limits::Scope::Coordinator;
use klamm_plan::limits::{
    applies, deletes_by_default, harm, is_retention, setting, topic_key, topic_keys,
};
use klamm_plan::policy::Evidence;
use klamm_plan::{Change, Expectations, NodeProfile, Unverified, View};
use klamm_protocol::SmallString;

use super::{Finding, Pairs, Part, Policy, Role, brokers_of, effective};
use crate::leadership::admission::sample::Replica;
use crate::leadership::admission::terms::uses_zookeeper;
use crate::leadership::read::profile::read_profiles;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::read::view::{MIN_ISR, caps_min_isr, forwarder};
use crate::{Admin, BrokerId, ConfigResource, ConfigSource, DescribeConfigsOptions};

/// The configs that each topic sets itself. A topic that could not be read is missing.
pub(super) type Overrides = BTreeMap<SmallString, BTreeMap<&'static str, String>>;

/// A setting that is harmfully stricter on `broker` than on `leader`.
pub(super) struct Difference {
    pub(super) broker: BrokerId,
    pub(super) leader: BrokerId,
    pub(super) change: Change,
    /// See [`deletes_by_default`].
    pub(super) deletes_by_default: bool,
    /// The incoming topics that it affects, unless they set their own value.
    pub(super) topics: BTreeSet<SmallString>,
}

/// Finds the settings under which a broker would harm one of its incoming topics.
pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    pairs: &Pairs,
    policy: &Policy,
    role: Role<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let profiles = read_profiles(admin, view, None, &brokers_of(pairs)).await;
    let mut denied = BTreeMap::new();
    for (&id, profile) in &profiles {
        match profile {
            Ok(_) => {}
            Err(reason) if reason.is_denied() => denied.extend([(id, reason.to_string())]),
            Err(reason) if reason.is_ruled_out() => {
                findings.push(unread(id, Evidence::RuledOut, reason));
            }
            Err(reason) => findings.push(unread(id, Evidence::Unreadable, reason)),
        }
    }

    // In ZooKeeper mode, even a healthy cluster would get requests for the configs of all topics.
    if !denied.is_empty() && !uses_zookeeper(admin, view) {
        effective::compare(admin, view, pairs, policy, &denied, &mut findings).await;
    } else {
        for (id, reason) in denied {
            findings.push(unread(id, Evidence::DeniedSettings, reason));
        }
    }

    let mut differences = Vec::new();
    for (&broker, leaders) in pairs {
        for (&leader, topics) in leaders {
            let (Ok(own), Ok(other)) = (&profiles[&broker], &profiles[&leader]) else {
                continue;
            };
            for change in harmful_changes(own, other, policy) {
                let mut topics = topics.clone();
                if let Some((.., Coordinator(internal))) = setting(&change.key) {
                    topics.retain(|topic| topic == internal);
                } else if change.key == MIN_ISR {
                    let unwritable = unwritable_topics(admin, view, broker, &change, role).await;
                    topics.retain(|topic| unwritable.contains(topic));
                }
                differences.push(Difference {
                    broker,
                    leader,
                    change,
                    deletes_by_default: deletes_by_default(own),
                    topics,
                });
            }
        }
    }

    let mut overrides = Overrides::new();
    let topics: BTreeSet<_> = differences
        .iter()
        .flat_map(|difference| &difference.topics)
        .cloned()
        .collect();
    if !topics.is_empty()
        && policy.topic_configs(admin, view) == TopicConfigs::Always
        && TopicConfigs::Always.permit(admin).await.is_ok()
    {
        overrides = read_overrides(admin, topics).await;
    }
    for difference in &differences {
        object(difference, &overrides, &mut findings);
    }
    findings
}

/// Returns the finding that none of the settings of `broker` were compared.
pub(super) fn unread(broker: BrokerId, evidence: Evidence, reason: impl ToString) -> Finding {
    let subject = format!("the retention and the record limits of broker {broker}");
    Finding::Unverified {
        part: Part::Settings,
        evidence,
        item: Unverified::new(Some(broker), subject, reason.to_string()),
    }
}

/// Returns the differences from the `leader` that do harm, and that `policy` does not accept.
pub(super) fn harmful_changes(
    own: &NodeProfile,
    leader: &NodeProfile,
    policy: &Policy,
) -> Vec<Change> {
    let mut changes = own.changes_since(leader);
    changes.retain(|change| {
        harm(change).is_some() && !is_accepted(change, &policy.rules.overrides.keys, leader)
    });
    changes
}

/// Adds `difference` to `findings`, unless each of its topics is known to set its own value.
pub(super) fn object(difference: &Difference, overrides: &Overrides, findings: &mut Vec<Finding>) {
    let &Difference { broker, leader, .. } = difference;
    let change = &difference.change;
    let Some((key, limit, scope)) = setting(&change.key) else {
        return;
    };

    // A topic whose configs have not been read may use the broker's default.
    let inherits = |topic: &&SmallString| {
        let own = overrides.get(*topic);
        own.is_none_or(|own| applies(key, own, difference.deletes_by_default))
    };
    let topics: Vec<_> = difference.topics.iter().filter(inherits).collect();
    let (Some(&topic), Some(harm)) = (topics.first(), harm(change)) else {
        return;
    };
    let new_pairs = topics.iter().map(|&topic| (leader, topic.clone()));

    // Another leader may have given rise to the same finding.
    for finding in findings.iter_mut() {
        if let Finding::Setting {
            broker: known_broker,
            key: known_key,
            enables_compaction,
            harmed,
            ..
        } = finding
            && (*known_broker, *known_key) == (broker, key)
        {
            *enables_compaction |= change.enables_compaction();
            harmed.extend(new_pairs);
            return;
        }
    }

    let [before, after] = [&change.before, &change.after].map(|value| {
        if value.is_empty() {
            "empty"
        } else {
            value.as_str()
        }
    });
    let victims = match (limit, scope) {
        (Max | Min, Coordinator(_)) => "requests as the coordinator on",
        _ => "records of",
    };
    let mut detail = format!(
        "broker {broker} would {harm} {victims} {topic}: its {key} is {after}, and that of broker \
         {leader} is {before}"
    );
    if key == MIN_ISR {
        detail += "; the topic has fewer replicas, so every write with acks=all would fail";
    }
    if topic_key(key).is_some() && !overrides.contains_key(topic) {
        detail += "; klamm has not read whether the topic sets its own value";
    }

    findings.push(Finding::Setting {
        broker,
        key,
        enables_compaction: change.enables_compaction(),
        harmed: new_pairs.collect(),
        detail,
    });
}

/// An expected value does not excuse a shorter retention than the `leader` has with that value.
/// Such a roll is the repair of that very broker.
fn is_accepted(change: &Change, accepted: &Expectations, leader: &NodeProfile) -> bool {
    accepted.iter().any(|expectation| {
        let single = Expectations::from_iter([expectation.clone()]);
        single.covers_key(&change.key)
            && !(is_retention(&change.key) && single.are_proven_by(leader))
    })
}

/// Returns the topics that have too few replicas for the higher min ISR of `broker`. From
/// Kafka 3.7, there are none, because a leader caps that value.
async fn unwritable_topics(
    admin: &Admin,
    view: &View,
    broker: BrokerId,
    change: &Change,
    role: Role<'_>,
) -> BTreeSet<SmallString> {
    let (Ok(before), Ok(after)) = (change.before.parse(), change.after.parse::<usize>()) else {
        return BTreeSet::new();
    };
    if let Some(broker) = Replica::new(admin, view, broker)
        && let Ok(true) = caps_min_isr(&broker.admin).await
    {
        return BTreeSet::new();
    }

    let lists: Vec<_> = match role {
        Role::Replica(plan) => plan
            .assignments()
            .map(|assignment| (&assignment.partition.0, &assignment.replicas))
            .collect(),
        Role::Leader => view
            .cluster
            .partitions()
            .map(|(topic, _, partition)| (topic, &partition.replicas))
            .collect(),
    };
    lists
        .into_iter()
        .filter(|(_, replicas)| {
            replicas.contains(&broker) && (before..after).contains(&replicas.len())
        })
        .map(|(topic, _)| topic.clone())
        .collect()
}

pub(super) async fn read_overrides(admin: &Admin, topics: BTreeSet<SmallString>) -> Overrides {
    let options = DescribeConfigsOptions {
        keys: Some(topic_keys().map(Into::into).collect()),
        ..Default::default()
    };
    let resources: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();
    let described = forwarder(admin)
        .poll_topic_configs(&resources, &options)
        .await;

    let mut overrides = Overrides::new();
    for (topic, configs) in described.into_iter().flatten() {
        let Ok(configs) = configs else {
            continue;
        };
        let own = topic_keys().filter_map(|key| {
            let entry = configs.get(key)?;
            let value = entry.value.as_deref()?.to_owned();
            (entry.source == ConfigSource::DynamicTopic).then_some((key, value))
        });
        overrides.insert(topic.name, own.collect());
    }
    overrides
}

#[cfg(test)]
mod tests {
    use klamm_plan::SettingSource;

    use super::*;

    #[test]
    fn expected_value_excuses_no_unrepaired_broker() {
        let profile =
            |hours| NodeProfile::new([(SettingSource::File, "log.retention.hours", Some(hours))]);
        let (leader, own) = (profile("720"), profile("1"));
        for (expectation, expected) in [
            ("log.retention.hours=1", true),
            ("log.retention.*", true),
            ("log.retention.hours=720", false),
            ("none", false),
        ] {
            let accepted = Expectations::from_iter([expectation.parse().unwrap()]);
            let found = is_accepted(&own.changes_since(&leader)[0], &accepted, &leader);
            assert_eq!(found, expected, "{expectation}");
        }
    }
}
