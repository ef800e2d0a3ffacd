//! Reads `min.insync.replicas`. A topic without its own value inherits that of each broker, so
//! every broker is asked about the topics that it hosts.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, Unverified, View};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, SmallString};

use super::brokers::Brokers;
use super::liveness::Failure;
use crate::leadership::LeadershipError;
use crate::{Admin, ClientError, ConfigResource, DescribeConfigsOptions};

const MIN_ISR: &str = "min.insync.replicas";

/// The Produce version of Kafka 3.7, the first release that caps the min ISR at the replication
/// factor. No API reports that rule or the release itself.
const CAPPING_PRODUCE_VERSION: i16 = 10;

/// The min ISR of each existing topic, or the reason why it is unknown.
type Values = BTreeMap<SmallString, Result<usize, String>>;

/// Sets the min ISR of every topic, for each broker that hosts it. Requires DESCRIBE_CONFIGS on
/// the topics.
pub async fn read_min_isr(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let mut view = View::new(cluster.clone());
    read(&Brokers::responding(admin, &view), &mut view).await?;
    if let Some((name, error)) = view.min_isr_errors.pop_first() {
        let subject = format!("{MIN_ISR} of topic {name}");
        return Err(LeadershipError::unreadable(subject, error));
    }
    *cluster = view.cluster;
    Ok(())
}

/// Records the min ISRs in `view`. A broker that could not be asked is assumed to have the highest
/// value that any other broker reported.
pub(super) async fn read(brokers: &Brokers<'_>, view: &mut View) -> Result<(), ClientError> {
    let mut hosted: BTreeMap<BrokerId, BTreeSet<SmallString>> = BTreeMap::new();
    for (name, _, partition) in view.cluster.partitions() {
        for &id in &partition.replicas {
            hosted.entry(id).or_default().insert(name.clone());
        }
    }
    let responses = brokers.spawn(|id, broker| {
        let topics = hosted.get(&id).cloned().unwrap_or_default();
        async move {
            let values = describe(&broker, topics).await?;
            let versions = broker.api_versions(Default::default()).await?;
            let is_capped = versions.offered(ApiKey::PRODUCE).max >= CAPPING_PRODUCE_VERSION;
            Ok::<_, ClientError>((values, is_capped))
        }
    });
    let mut reported: Vec<(Option<BrokerId>, Values)> = Vec::new();
    for (id, response) in BTreeMap::from_iter(responses.join_all().await) {
        match response {
            Ok((values, is_capped)) => {
                (view.cluster.uncapped_min_isr).extend((!is_capped).then_some(id));
                reported.push((Some(id), values));
            }
            Err(error) => {
                let (subject, failure) =
                    (format!("{MIN_ISR} on broker {id}"), Failure::new(&error));
                (view.unverified).push(Unverified::new(Some(id), subject, failure.reason));
            }
        }
    }
    let is_missing = |name: &&SmallString| reported.iter().all(|(_, it)| !it.contains_key(*name));
    let missing = view
        .cluster
        .topics
        .keys()
        .filter(is_missing)
        .cloned()
        .collect();
    reported.push((None, describe(&brokers.forwarder(), missing).await?));

    for (name, topic) in &mut view.cluster.topics {
        let mut values = BTreeMap::new();
        for (source, reported) in &reported {
            match reported.get(name) {
                Some(Ok(value)) => drop(values.insert(*source, *value)),
                Some(Err(error)) => drop(view.min_isr_errors.insert(name.clone(), error.clone())),
                None => {}
            }
        }
        topic.min_isr = values.values().copied().max().unwrap_or(topic.min_isr);
        let lower = values
            .into_iter()
            .filter(|&(_, value)| value < topic.min_isr);
        topic.min_isr_by_broker = lower.filter_map(|(id, value)| Some((id?, value))).collect();
    }
    Ok(())
}

async fn describe(admin: &Admin, topics: BTreeSet<SmallString>) -> Result<Values, ClientError> {
    let resources: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };
    let mut values = Values::new();
    for (resource, configs) in admin.describe_configs(&resources, &options).await? {
        let value = match configs {
            Ok(configs) => (configs.get(MIN_ISR))
                .and_then(|entry| entry.value.as_ref()?.parse().ok())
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
    Ok(values)
}
