//! Reads `min.insync.replicas`. One broker describes all topics. A topic without its own value
//! inherits that of each broker, so every broker is asked about a few such topics as well. Unlike a
//! request for the broker's own configuration, that needs no permission on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_plan::{Cluster, Topic, Unverified, View};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, SmallString};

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

/// A topic's min ISR, or the reason why it is unknown.
type Value = Result<MinIsr, Unread>;

#[derive(Clone, Debug, thiserror::Error)]
enum Unread {
    #[error("this user lacks DESCRIBE_CONFIGS on the topic")]
    Denied,
    #[error("{0}")]
    Failed(String),
}

/// The value of each existing topic.
type Values = BTreeMap<SmallString, Value>;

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
    match read_permitted_min_isrs(admin, cluster).await?.pop_first() {
        Some((_, denial)) => Err(denial),
        None => Ok(()),
    }
}

/// Like [`read_min_isr`], but returns the error of each topic whose read is denied.
pub(crate) async fn read_permitted_min_isrs(
    admin: &Admin,
    cluster: &mut Cluster,
) -> Result<BTreeMap<SmallString, LeadershipError>, LeadershipError> {
    let mut view = View::new(cluster.clone());
    let names = cluster.topics.keys().cloned().collect();
    let unread = read_topics(&Brokers::responding(admin, &view), &mut view, names).await?;

    let mut denials = BTreeMap::new();
    for (name, reason) in unread {
        let error = LeadershipError::unreadable(format!("{MIN_ISR} of topic {name}"), &reason);
        if !matches!(reason, Unread::Denied) {
            return Err(error);
        }
        denials.insert(name, error);
    }

    *cluster = view.cluster;
    Ok(denials)
}

/// Returns the lowest min ISR that a responding broker applies to each of the `topics` of `view`.
/// Omits a topic whose value cannot be read.
pub(crate) async fn lowest_min_isrs(
    admin: &Admin,
    view: &View,
    topics: &BTreeSet<SmallString>,
) -> BTreeMap<SmallString, usize> {
    let mut cluster = view.cluster.clone();
    cluster.topics.retain(|name, _| topics.contains(name));
    let mut read = View::new(cluster);

    let names = topics.iter().cloned().collect();
    let brokers = Brokers::responding(admin, view);
    if read_topics(&brokers, &mut read, names).await.is_err() {
        return BTreeMap::new();
    }

    let mut values = BTreeMap::new();
    for (name, topic) in read.cluster.topics {
        if !read.min_isr_errors.contains_key(&name) {
            let lowest = topic.min_isr_by_broker.into_values().min();
            values.insert(name, lowest.unwrap_or(topic.min_isr));
        }
    }
    values
}

/// Records the checked topics' min ISRs in `view`. A broker that could not be asked is assumed to
/// have the highest value that any other broker reported.
pub(super) async fn read(
    brokers: &Brokers<'_>,
    view: &mut View,
    query: Query<'_>,
) -> Result<(), ClientError> {
    if !query.options.reads_topic_configs(view) {
        assume_defaults(view);
        return Ok(());
    }

    let names = view
        .cluster
        .topics
        .keys()
        .filter(|name| (query.is_checked)(name))
        .cloned()
        .collect();
    read_topics(brokers, view, names).await.map(drop)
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
            view.unverified
                .push(Unverified::new(Some(id), subject, reason));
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

/// Records the results in `view`, and returns the topics that could not be read.
async fn read_topics(
    brokers: &Brokers<'_>,
    view: &mut View,
    names: Vec<SmallString>,
) -> Result<BTreeMap<SmallString, Unread>, ClientError> {
    let first = describe(&brokers.forwarder(), &names).await?;
    let open = Arc::new(OpenTopics::new(names, &first));
    let by_broker = describe_on_each_broker(brokers, &open, view).await;

    let mut unread = BTreeMap::new();
    for (name, topic) in &mut view.cluster.topics {
        let first_value = first.get(name);
        let group = match first_value {
            Some(Ok(MinIsr::Inherited(value))) => &open.inheriting[value][..],
            _ => &[],
        };

        let mut results = values_on_hosts(name, topic, group, &by_broker);
        if results.is_empty() {
            results.extend(first_value.map(|value| (None, value)));
        }

        let mut values = Vec::new();
        for (source, result) in results {
            match result {
                Ok(MinIsr::Own(value) | MinIsr::Inherited(value)) => values.push((source, *value)),
                Err(error) => {
                    view.min_isr_errors.insert(name.clone(), error.to_string());
                    unread.insert(name.clone(), error.clone());
                }
            }
        }
        set_min_isr(topic, &values);
    }

    Ok(unread)
}

/// Returns each broker's values for the `open` topics. Records in `view` which brokers failed, and
/// which do not cap the min ISR.
async fn describe_on_each_broker(
    brokers: &Brokers<'_>,
    open: &Arc<OpenTopics>,
    view: &mut View,
) -> BTreeMap<BrokerId, Values> {
    let requests = brokers.spawn(|_, broker| {
        let open = open.clone();
        async move {
            let values = open.describe(&broker).await?;
            Ok::<_, ClientError>((values, caps_min_isr(&broker).await?))
        }
    });
    let responses: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();

    let mut by_broker = BTreeMap::new();
    for (id, response) in responses {
        match response {
            Ok((values, is_capped)) => {
                if !is_capped {
                    view.cluster.uncapped_min_isr.insert(id);
                }
                by_broker.insert(id, values);
            }
            Err(error) => {
                let subject = format!("{MIN_ISR} on broker {id}");
                let reason = Failure::new(&error).reason;
                view.unverified
                    .push(Unverified::new(Some(id), subject, reason));
            }
        }
    }

    by_broker
}

/// Returns a topic's value on each broker that hosts it. If a broker did not describe the topic
/// itself, an example of the topic's `group` shows what it inherits there.
fn values_on_hosts<'a>(
    name: &SmallString,
    topic: &Topic,
    group: &[SmallString],
    by_broker: &'a BTreeMap<BrokerId, Values>,
) -> Vec<(Option<BrokerId>, &'a Value)> {
    let hosts: BTreeSet<_> = topic
        .partitions
        .iter()
        .flat_map(|partition| &partition.replicas)
        .collect();

    hosts
        .into_iter()
        .filter_map(|id| {
            let values = by_broker.get(id)?;
            let value = values
                .get(name)
                .or_else(|| inherited_value(group, values))?;
            Some((Some(*id), value))
        })
        .collect()
}

/// Gives `topic` the highest of `values`, and records the brokers that have a lower one.
fn set_min_isr(topic: &mut Topic, values: &[(Option<BrokerId>, usize)]) {
    let highest = values.iter().map(|&(_, value)| value).max();
    topic.min_isr = highest.unwrap_or(topic.min_isr);

    topic.min_isr_by_broker = values
        .iter()
        .filter(|&&(_, value)| value < topic.min_isr)
        .filter_map(|&(broker, value)| Some((broker?, value)))
        .collect();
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
        let names: Vec<_> = self
            .inheriting
            .values()
            .flat_map(|group| examples(group))
            .chain(&self.unknown)
            .cloned()
            .collect();
        let mut values = describe(broker, &names).await?;

        for group in self.inheriting.values() {
            if inherited_value(group, &values).is_none() {
                values.extend(describe(broker, group).await?);
            }
        }
        Ok(values)
    }
}

/// Chooses up to three topics that stand for their group.
fn examples(group: &[SmallString]) -> impl Iterator<Item = &SmallString> {
    group.iter().step_by(group.len().div_ceil(3).max(1))
}

/// Returns the value of the first example of `group` that still inherits it.
fn inherited_value<'a>(group: &[SmallString], values: &'a Values) -> Option<&'a Value> {
    examples(group)
        .filter_map(|name| values.get(name))
        .find(|value| matches!(value, Ok(MinIsr::Inherited(_))))
}

async fn describe(admin: &Admin, topics: &[SmallString]) -> Result<Values, ClientError> {
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };

    let mut values = Values::new();
    for topics in topics.chunks(admin.max_polled_topics()) {
        let resources: Vec<_> = topics.iter().cloned().map(ConfigResource::topic).collect();

        for (resource, configs) in admin.poll_topic_configs(&resources, &options).await? {
            let value = match configs {
                Ok(configs) => configs
                    .get(MIN_ISR)
                    .and_then(parse)
                    .ok_or_else(|| Unread::Failed("the response has no valid value".to_owned())),
                Err(error) => match error.code {
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => continue,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED => Err(Unread::Denied),
                    _ => Err(Unread::Failed(error.to_string())),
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
