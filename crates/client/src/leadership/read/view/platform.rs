//! Identifies the platforms that speak Kafka's protocol, but differ from Apache Kafka where a
//! verdict or a change depends on it. Every view passes through here, so a refusal precedes both.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Partition, View};
use klamm_protocol::{ApiKey, SmallString};
use thiserror::Error;

use super::Query;
use super::brokers::forwarder;
use crate::{Admin, ConfigResource, DescribeConfigsOptions, ServerAddress};

const REDPANDA_ID_PREFIX: &str = "redpanda.";

/// Confluent's topic config that places replicas and observers, as JSON.
const PLACEMENT: &str = "confluent.placement.constraints";

/// A change can take several of these requests, so it must not begin if one would fail.
const CHANGE_APIS: [ApiKey; 3] = [
    ApiKey::LIST_PARTITION_REASSIGNMENTS,
    ApiKey::ALTER_PARTITION_REASSIGNMENTS,
    ApiKey::ELECT_LEADERS,
];

/// Why klamm neither judges nor changes a cluster. A retry has the same result.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlatformError {
    /// The cluster runs Redpanda.
    #[error(
        "the cluster runs Redpanda, which has no ISR or min ISR, and elects its leaders with Raft"
    )]
    Redpanda,
    /// A topic has the observers of Confluent's Multi-Region Clusters.
    #[error(
        "topic {topic} has observers in {PLACEMENT}, which klamm cannot distinguish from replicas \
         that are out of sync"
    )]
    #[non_exhaustive]
    Observers {
        /// The first such topic.
        topic: SmallString,
    },
    /// A broker lacks an API that is needed to move leadership.
    #[error("{server} does not support {api}, which klamm needs to move leadership")]
    #[non_exhaustive]
    MissingApi {
        /// The broker.
        server: ServerAddress,
        /// The API.
        api: ApiKey,
    },
}

/// Whether a finalized feature is the version of the metadata log. Only a KRaft broker finalizes
/// it, and Confluent Server calls it `confluent.metadata.version`.
pub(super) fn is_metadata_feature(name: &str) -> bool {
    name.ends_with("metadata.version")
}

/// Fails if `query` cannot be answered correctly on the platform whose metadata is in `view`.
pub(super) async fn require_supported(
    admin: &Admin,
    view: &View,
    query: Query<'_>,
) -> Result<(), PlatformError> {
    let options = query.options;
    if view.cluster.id.starts_with(REDPANDA_ID_PREFIX) {
        return Err(PlatformError::Redpanda);
    }
    if options.for_changes {
        require_change_apis(admin)?;
    }

    // While ZooKeeper is down, each scheduled election would block another request handler. A view
    // for a health check describes the topics anyway.
    let needs_placements = options.health || (options.for_changes && !view.uses_zookeeper);
    if needs_placements && options.reads_topic_configs(view) {
        require_no_observers(admin, &view.cluster, query).await?;
    }
    Ok(())
}

/// Reading the metadata has opened a connection to every broker that responds.
fn require_change_apis(admin: &Admin) -> Result<(), PlatformError> {
    let pool = admin.client.pool();
    let servers: BTreeSet<_> = pool.connected().into_iter().collect();

    for server in servers {
        if let Some(peer) = pool.working(&server)
            && let Some(api) = CHANGE_APIS.into_iter().find(|&api| !peer.supports(api))
        {
            return Err(PlatformError::MissingApi { server, api });
        }
    }
    Ok(())
}

/// An observer is a running replica outside the ISR, so a healthy cluster needs no request.
///
/// A topic whose configuration cannot be read passes: on Apache Kafka, a drain must work without
/// that permission, even while a replica is catching up.
async fn require_no_observers(
    admin: &Admin,
    cluster: &Cluster,
    query: Query<'_>,
) -> Result<(), PlatformError> {
    let may_have_observer = |partition: &Partition| {
        let mut replicas = partition.replicas.iter();
        replicas.any(|id| !partition.isr.contains(id) && cluster.is_online(partition, *id))
    };

    let mut topics = Vec::new();
    for (name, topic) in &cluster.topics {
        if (query.is_checked)(name) && topic.partitions.iter().any(may_have_observer) {
            topics.push(ConfigResource::topic(name.clone()));
        }
    }

    let options = DescribeConfigsOptions {
        keys: Some(vec![PLACEMENT.into()]),
        ..Default::default()
    };
    let described = forwarder(admin).poll_topic_configs(&topics, &options).await;

    for (resource, configs) in described.unwrap_or_default() {
        let configs = configs.unwrap_or_default();
        let placement = configs
            .get(PLACEMENT)
            .and_then(|entry| entry.value.as_deref());
        if placement.is_some_and(lists_observers) {
            let topic = resource.name;
            return Err(PlatformError::Observers { topic });
        }
    }
    Ok(())
}

/// A placement may also constrain only the ordinary replicas.
fn lists_observers(placement: &str) -> bool {
    let compact: String = placement.split_whitespace().collect();
    compact.contains(r#""observers":[{"#)
}
