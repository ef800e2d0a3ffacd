//! Reads the [`NodeProfile`]s of brokers and controllers. A node serves both requests from memory.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, Controllers, NodeProfile, SettingSource, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;

use super::view::{evidence_timeout, failure_reason, find_replica, forwarder, pinned};
use crate::leadership::session;
use crate::raw::{Call, Effect, Route, Verdict, api_versions_request, is_authorization};
use crate::{
    Admin, ClientError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions,
    ErrorCode, ItemError, QuorumDescription,
};

/// The profile of each node, or the reason why it is unknown.
pub(crate) type Profiles = BTreeMap<BrokerId, Result<NodeProfile, ProfileError>>;

/// Why the profile of a node could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProfileError {
    #[error("klamm cannot connect to it")]
    Unreachable,
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("this user lacks DESCRIBE_CONFIGS on the cluster")]
    Denied,
    #[error("DescribeConfigs failed: {0}")]
    Rejected(ItemError),
}

impl ProfileError {
    /// Whether the user lacks DESCRIBE_CONFIGS on the cluster.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Denied)
    }

    /// Whether this client's network or the node's version rules out the read.
    pub(crate) fn is_ruled_out(&self) -> bool {
        matches!(
            self,
            Self::Unreachable | Self::Request(ClientError::Unsupported { .. })
        )
    }
}

/// Reads all `nodes` at once. `quorum` has the directory ids, and the controllers' addresses.
pub(crate) async fn read_profiles(
    admin: &Admin,
    view: &View,
    quorum: Option<&QuorumDescription>,
    nodes: &BTreeSet<BrokerId>,
) -> Profiles {
    let mut reads = JoinSet::new();
    for &id in nodes {
        let client = client_for(admin, view, quorum, id);
        let directory_id = quorum
            .and_then(|quorum| find_replica(quorum, id)?.directory_id)
            .map(|directory_id| directory_id.to_string());

        reads.spawn(async move { (id, read_profile(client, id, directory_id).await) });
    }

    reads.join_all().await.into_iter().collect()
}

async fn read_profile(
    client: Option<Admin>,
    id: BrokerId,
    directory_id: Option<String>,
) -> Result<NodeProfile, ProfileError> {
    let client = client.ok_or(ProfileError::Unreachable)?;

    let mut profile = read_settings(&client, id).await?;
    add_features(&client, &mut profile).await?;
    profile.directory_id = directory_id;
    Ok(profile)
}

/// Reads the responding brokers. Dedicated controllers often reject clients, so they are read only
/// while an upgrade is not finalized.
pub(crate) async fn survey(admin: &Admin, view: &View) -> Profiles {
    let brokers = view
        .brokers
        .keys()
        .copied()
        .filter(|&id| view.status(id) == Some(BrokerStatus::Responding))
        .collect();
    let mut profiles = read_profiles(admin, view, None, &brokers).await;

    let is_unfinalized = profiles
        .values()
        .flatten()
        .any(|profile| profile.finalized_before().is_some());
    if is_unfinalized
        && let Controllers::Quorum(voters) = &view.controllers
        && let Ok(quorum) = forwarder(admin).describe_quorum().await
    {
        let controllers = &voters.caught_up - &view.cluster.broker_ids();
        profiles.extend(read_profiles(admin, view, Some(&quorum), &controllers).await);
    }

    profiles
}

/// Returns a client that is pinned to node `id`, if klamm can connect to it.
pub(crate) fn client_for(
    admin: &Admin,
    view: &View,
    quorum: Option<&QuorumDescription>,
    id: BrokerId,
) -> Option<Admin> {
    let timeout = evidence_timeout(admin);
    if let Some(address) = view.cluster.addresses.get(&id) {
        if !view.status(id).is_some_and(BrokerStatus::responds) {
            return None;
        }
        return Some(pinned(admin, address.parse().ok()?, timeout));
    }

    let voter = quorum?.voters.iter().find(|voter| voter.id == id)?;

    // A pooled connection to a controller would receive requests that only brokers serve.
    let client = session::with_own_pool(&admin.client).configured(|config| config.retries = 0);
    let endpoint = voter.endpoints.values().next()?;
    Some(pinned(&Admin { client }, endpoint.clone(), timeout))
}

async fn read_settings(node: &Admin, id: BrokerId) -> Result<NodeProfile, ProfileError> {
    let options = DescribeConfigsOptions {
        synonyms: true,
        ..Default::default()
    };
    let own = [ConfigResource::broker(id)];

    let results = node.describe_configs(&own, &options).await?;
    let configs = results[&own[0]]
        .as_ref()
        .map_err(|error| match error.code {
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ProfileError::Denied,
            _ => ProfileError::Rejected(error.clone()),
        })?;

    let settings = configs.iter().flat_map(|(key, entry)| values(key, entry));
    Ok(NodeProfile::new(settings))
}

/// Reads one of a node's settings, or returns the cause of a failure. The result is `None` if no
/// other attempt would return a value either, as for a user without DESCRIBE_CONFIGS.
pub(crate) async fn read_setting(
    node: &Admin,
    id: BrokerId,
    key: &str,
) -> Result<Option<String>, String> {
    let options = DescribeConfigsOptions {
        keys: Some(vec![key.into()]),
        ..Default::default()
    };
    let own = [ConfigResource::broker(id)];
    let results = match node.describe_configs(&own, &options).await {
        Ok(results) => results,
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(failure_reason(&error)),
    };

    match &results[&own[0]] {
        Ok(configs) => {
            let value = configs.get(key).and_then(|entry| entry.value.as_ref());
            Ok(value.map(ToString::to_string))
        }
        Err(error) if is_authorization(error.code) => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Lists a key's value in each source. The effective one is last, and replaces its unparsed
/// synonym.
fn values<'a>(
    key: &'a str,
    entry: &'a ConfigEntry,
) -> impl Iterator<Item = (SettingSource, &'a str, Option<&'a str>)> {
    let synonyms = entry
        .synonyms
        .iter()
        .filter(move |synonym| *synonym.name == *key);
    let synonyms = synonyms.map(|synonym| (synonym.source, &synonym.value));

    // Under a dynamic value in milliseconds, Kafka reports the default of the same setting in hours
    // or minutes as the file's value. Only the synonym is right.
    let has_larger_unit = key.ends_with(".hours") || key.ends_with(".minutes");
    let has_synonym = synonyms.clone().any(|(source, _)| source == entry.source);
    let is_reliable = !(has_larger_unit && has_synonym);

    synonyms
        .chain(is_reliable.then_some((entry.source, &entry.value)))
        .map(move |(source, value)| {
            let source = match source {
                ConfigSource::DynamicBroker => SettingSource::Node,
                ConfigSource::DynamicBrokerDefault => SettingSource::Cluster,
                ConfigSource::Default => SettingSource::Default,
                _ => SettingSource::File,
            };
            let value = (!entry.sensitive).then(|| value.as_deref().unwrap_or_default());
            (source, key, value)
        })
}

/// The connection's handshake would have outdated finalized features.
async fn add_features(node: &Admin, profile: &mut NodeProfile) -> Result<(), ClientError> {
    let call = Call::new(Route::Any, Effect::Read, node.deadline(None));
    let reply = call.make(
        &node.client,
        |_, _| api_versions_request(),
        |_, _| Verdict::Take,
    );
    let response = reply.await?.response;

    profile.max_metadata_version = response
        .supported_features
        .iter()
        .find(|feature| feature.name == "metadata.version")
        .map(|feature| feature.max_version);
    profile.finalized_features = response
        .finalized_features
        .iter()
        .map(|feature| (feature.name.to_string(), feature.max_version_level))
        .collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigSynonym;

    #[test]
    fn file_value_in_hours_comes_from_its_synonym() {
        let key = "log.retention.hours";
        let entry = ConfigEntry {
            value: Some("168".into()),
            read_only: true,
            sensitive: false,
            source: ConfigSource::StaticBroker,
            synonyms: vec![ConfigSynonym {
                name: key.into(),
                value: Some("720".into()),
                source: ConfigSource::StaticBroker,
            }],
            documentation: None,
        };

        let profile = NodeProfile::new(values(key, &entry));
        assert_eq!(profile.value("log.retention.ms"), Some("2592000000"));
    }
}
