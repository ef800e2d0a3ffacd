//! Reads `min.insync.replicas`. One broker describes all topics. A topic without its own value
//! inherits that of each broker, so every broker is asked about a few such topics as well. Unlike a
//! request for the broker's own configuration, that needs no permission on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_plan::{Cluster, Unverified, View};
use klamm_protocol::{ApiKey, ErrorCode, SmallString};

use super::Query;
use super::brokers::Brokers;
use super::liveness::Failure;
use super::settings::MIN_ISR;
use crate::leadership::LeadershipError;
use crate::{
    Admin, ClientError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions,
};

/// The Produce version of Kafka 3.7, the first release that caps the min ISR at the replication
/// factor. No API reports that rule or the release itself.
const CAPPING_PRODUCE_VERSION: i16 = 10;

/// The min ISR of each existing topic, or the reason why it is unknown.
type Values = BTreeMap<SmallString, Result<MinIsr, String>>;

#[derive(Clone, Copy)]
enum MinIsr {
    Own(usize),
    Inherited(usize),
}

/// The topics whose min ISR can differ from broker to broker.
#[derive(Default)]
struct OpenTopics {
    /// The topics that inherit their value, grouped by the first broker's. There are several groups
    /// only if that broker reports no sources.
    inheriting: BTreeMap<usize, Vec<SmallString>>,
    /// The topics that the first broker did not know.
    unknown: Vec<SmallString>,
}

/// Sets the min ISR of every topic, for each broker that hosts it. Requires DESCRIBE_CONFIGS on
/// the topics.
pub async fn read_min_isr(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let mut view = View::new(cluster.clone());
    let names = cluster.topics.keys().cloned().collect();
    read_topics(&Brokers::responding(admin, &view), &mut view, names).await?;
    if let Some((name, error)) = view.min_isr_errors.pop_first() {
        let subject = format!("{MIN_ISR} of topic {name}");
        return Err(LeadershipError::unreadable(subject, error));
    }
    *cluster = view.cluster;
    Ok(())
}

/// Records the checked topics' min ISRs in `view`. A broker that could not be asked is assumed to have
/// the highest value that any other broker reported.
pub(super) async fn read(
    brokers: &Brokers<'_>,
    view: &mut View,
    query: Query<'_>,
) -> Result<(), ClientError> {
    if !query.options.reads_topic_configs(view) {
        assume_defaults(view);
        return Ok(());
    }
    let mut names = Vec::from_iter(view.cluster.topics.keys().cloned());
    names.retain(|name| (query.is_checked)(name));
    read_topics(brokers, view, names).await
}

/// Gives every topic the brokers' defaults. They are capped at the replication factor on every
/// release, because a working topic with fewer replicas has its own value.
fn assume_defaults(view: &mut View) {
    let mut defaults = BTreeMap::new();
    for (&id, broker) in &view.brokers {
        if let Some(value) = broker.default_min_isr {
            defaults.insert(id, value);
        } else if broker.status.responds() {
            let subject = format!("{MIN_ISR} on broker {id}");
            let reason = "the broker did not report it; this needs DESCRIBE_CONFIGS on the cluster";
            (view.unverified).push(Unverified::new(Some(id), subject, reason));
        }
    }
    let highest = defaults.values().copied().max();
    defaults.retain(|_, value| Some(*value) < highest);
    for topic in view.cluster.topics.values_mut() {
        topic.min_isr = highest.unwrap_or(topic.min_isr);
        topic.min_isr_by_broker.clone_from(&defaults);
    }
    view.assumes_default_min_isr = true;
}

async fn read_topics(
    brokers: &Brokers<'_>,
    view: &mut View,
    names: Vec<SmallString>,
) -> Result<(), ClientError> {
    let first = describe(&brokers.forwarder(), &names).await?;
    let open = Arc::new(OpenTopics::new(names, &first));
    let responses = brokers.spawn(|_, broker| {
        let open = open.clone();
        async move {
            let values = open.describe(&broker).await?;
            Ok::<_, ClientError>((values, caps_min_isr(&broker).await?))
        }
    });
    let mut reported = BTreeMap::new();
    for (id, response) in BTreeMap::from_iter(responses.join_all().await) {
        match response {
            Ok((values, is_capped)) => {
                (view.cluster.uncapped_min_isr).extend((!is_capped).then_some(id));
                reported.insert(id, values);
            }
            Err(error) => {
                let (subject, failure) =
                    (format!("{MIN_ISR} on broker {id}"), Failure::new(&error));
                (view.unverified).push(Unverified::new(Some(id), subject, failure.reason));
            }
        }
    }

    for (name, topic) in &mut view.cluster.topics {
        let peers = match first.get(name) {
            Some(Ok(MinIsr::Inherited(value))) => examples(&open.inheriting[value]).collect(),
            _ => Vec::new(),
        };
        let hosts = BTreeSet::from_iter(topic.partitions.iter().flat_map(|it| &it.replicas));
        let results = hosts.into_iter().filter_map(|id| {
            let values = reported.get(id)?;
            let mut inherited = peers
                .iter()
                .filter_map(|&it| values.get(it))
                .filter(is_inherited);
            Some((Some(*id), values.get(name).or_else(|| inherited.next())?))
        });
        let mut results = Vec::from_iter(results);
        if results.is_empty() {
            results.extend(first.get(name).map(|result| (None, result)));
        }
        let mut values = Vec::new();
        for (source, result) in results {
            match result {
                Ok(MinIsr::Own(value) | MinIsr::Inherited(value)) => values.push((source, *value)),
                Err(error) => drop(view.min_isr_errors.insert(name.clone(), error.clone())),
            }
        }
        topic.min_isr = values.iter().map(|it| it.1).max().unwrap_or(topic.min_isr);
        let lower = values
            .into_iter()
            .filter(|&(_, value)| value < topic.min_isr);
        topic.min_isr_by_broker = lower.filter_map(|(id, value)| Some((id?, value))).collect();
    }
    Ok(())
}

/// Whether `broker` caps the min ISR at the replication factor.
pub(crate) async fn caps_min_isr(broker: &Admin) -> Result<bool, ClientError> {
    let versions = broker.api_versions(Default::default()).await?;
    Ok(versions.offered(ApiKey::PRODUCE).max >= CAPPING_PRODUCE_VERSION)
}

impl OpenTopics {
    fn new(names: Vec<SmallString>, first: &Values) -> Self {
        let mut open = Self::default();
        for name in names {
            match first.get(&name) {
                Some(Ok(MinIsr::Inherited(value))) => {
                    open.inheriting.entry(*value).or_default().push(name)
                }
                Some(_) => {}
                None => open.unknown.push(name),
            }
        }
        open
    }

    /// Asks a broker about the examples of each group. If they have just been changed or deleted,
    /// asks it about the whole group.
    async fn describe(&self, broker: &Admin) -> Result<Values, ClientError> {
        let names = self.inheriting.values().flat_map(|group| examples(group));
        let names = Vec::from_iter(names.chain(&self.unknown).cloned());
        let mut values = describe(broker, &names).await?;
        for group in self.inheriting.values() {
            if !examples(group)
                .filter_map(|it| values.get(it))
                .any(|it| is_inherited(&it))
            {
                values.extend(describe(broker, group).await?);
            }
        }
        Ok(values)
    }
}

/// Chooses up to three topics that stand for their group.
fn examples(group: &[SmallString]) -> impl Iterator<Item = &SmallString> {
    group.iter().step_by(group.len().div_ceil(3))
}

fn is_inherited(result: &&Result<MinIsr, String>) -> bool {
    matches!(result, Ok(MinIsr::Inherited(_)))
}

async fn describe(admin: &Admin, topics: &[SmallString]) -> Result<Values, ClientError> {
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };
    let mut values = Values::new();
    for topics in topics.chunks(admin.max_polled_topics()) {
        let resources = Vec::from_iter(topics.iter().cloned().map(ConfigResource::topic));
        for (resource, configs) in admin.poll_topic_configs(&resources, &options).await? {
            let value = match configs {
                Ok(configs) => (configs.get(MIN_ISR).and_then(parse))
                    .ok_or_else(|| "the response has no valid value".to_owned()),
                Err(error) => match error.code {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => continue,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                        Err("this user lacks DESCRIBE_CONFIGS on the topic".to_owned())
                    }
                    _ => Err(error.to_string()),
                },
            };
            values.insert(resource.name, value);
        }
    }
    Ok(values)
}

fn parse(entry: &ConfigEntry) -> Option<MinIsr> {
    let value = entry.value.as_ref()?.parse().ok()?;
    Some(match entry.source {
        ConfigSource::DynamicTopic => MinIsr::Own(value),
        _ => MinIsr::Inherited(value),
    })
}
