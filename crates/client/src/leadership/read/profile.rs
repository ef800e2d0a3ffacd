//! Reads the [`NodeProfile`]s of brokers and controllers. A node serves both requests from memory.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, Controllers, NodeProfile, SettingSource, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;

use super::view::{evidence_timeout, find_replica, forwarder, pinned};
use crate::api::api_versions_request;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::{
    Admin, ClientError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions,
    QuorumDescription,
};

/// The profile of each node, or the reason why it is unknown.
pub(crate) type Profiles = BTreeMap<BrokerId, Result<NodeProfile, String>>;

/// Reads all `nodes` at once. `quorum` has the directory ids, and the controllers' addresses.
pub(crate) async fn read_profiles(
    admin: &Admin,
    view: &View,
    quorum: Option<&QuorumDescription>,
    nodes: &BTreeSet<BrokerId>,
) -> Profiles {
    let reads = nodes.iter().map(|&id| {
        let client = client_for(admin, view, quorum, id);
        let directory_id = quorum.and_then(|it| find_replica(it, id)?.directory_id);
        let read = async move {
            let client = client.ok_or("klamm cannot connect to it")?;
            let mut profile = read_settings(&client, id).await?;
            (add_features(&client, &mut profile).await).map_err(|error| error.to_string())?;
            profile.directory_id = directory_id.map(|it| it.to_string());
            Ok(profile)
        };
        async move { (id, read.await) }
    });
    Profiles::from_iter(JoinSet::from_iter(reads).join_all().await)
}

/// Reads the responding brokers. Dedicated controllers often reject clients, so they are read only
/// while an upgrade is not finalized.
pub(crate) async fn survey(admin: &Admin, view: &View) -> BTreeMap<BrokerId, NodeProfile> {
    let mut brokers = BTreeSet::from_iter(view.brokers.keys().copied());
    brokers.retain(|&id| view.status(id) == Some(BrokerStatus::Responding));
    let mut profiles = read_profiles(admin, view, None, &brokers).await;
    if profiles
        .values()
        .flatten()
        .any(|it| it.finalized_before().is_some())
        && let Controllers::Quorum(voters) = &view.controllers
        && let Ok(quorum) = forwarder(admin).describe_quorum().await
    {
        let controllers = &voters.caught_up - &view.cluster.broker_ids();
        profiles.extend(read_profiles(admin, view, Some(&quorum), &controllers).await);
    }
    profiles
        .into_iter()
        .filter_map(|(id, it)| Some((id, it.ok()?)))
        .collect()
}

fn client_for(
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
    let voter = quorum?.voters.iter().find(|it| it.id == id)?;
    // A pooled connection to a controller would receive requests that only brokers serve.
    let client = admin.client.with_own_pool().configured(|it| it.retries = 0);
    Some(pinned(
        &Admin { client },
        voter.endpoints.values().next()?.clone(),
        timeout,
    ))
}

pub(super) async fn read_settings(node: &Admin, id: BrokerId) -> Result<NodeProfile, String> {
    let options = DescribeConfigsOptions {
        synonyms: true,
        ..Default::default()
    };
    let own = [ConfigResource::broker(id)];
    let results = node.describe_configs(&own, &options).await;
    let results = results.map_err(|error| error.to_string())?;
    let configs = results[&own[0]].as_ref();
    let configs = configs.map_err(|error| format!("DescribeConfigs failed: {error}"))?;
    Ok(NodeProfile::new(
        configs.iter().flat_map(|(key, entry)| values(key, entry)),
    ))
}

/// Lists a key's value in each source. The effective one is last, and replaces its unparsed synonym.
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
            (
                source,
                key,
                (!entry.sensitive).then(|| value.as_deref().unwrap_or_default()),
            )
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
    let mut supported = response.supported_features.iter();
    profile.max_metadata_version = supported
        .find(|it| it.name == "metadata.version")
        .map(|it| it.max_version);
    let finalized = response.finalized_features.iter();
    profile.finalized_features = finalized
        .map(|it| (it.name.to_string(), it.max_version_level))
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
