//! Listener and quorum setup that controllers and brokers share.

use std::sync::Arc;

use klamm_log::{LogOptions, OsDir};
use klamm_net::{Connector, SecureConnector, ServerAddress};
use klamm_protocol::Uuid;
use klamm_raft::{Endpoint, Endpoints, ReplicaKey, Start, Voter, VoterSet};
use klamm_security::ClientSecurity;

use super::StartError;
use super::dirs::LockedDir;
use crate::format::METADATA_DIR;
use crate::os::host_name;
use crate::quorum::{Opened, Store};
use crate::rpc::BoundListener;
use crate::settings::{self, DynamicConfigs, KRAFT_VERSIONS, Listener, NodeSecurity, NodeSettings};

/// Binds the listeners. There must be at least one.
pub(crate) async fn bind(
    listeners: &[Listener],
    security: &NodeSecurity,
    backlog: u32,
) -> Result<Vec<BoundListener>, StartError> {
    let mut bound = Vec::new();
    for listener in listeners {
        let host = listener.host.as_deref();
        let failed = |source| StartError::Bind {
            name: listener.name.clone(),
            address: ServerAddress::new(host.unwrap_or_default(), listener.port),
            source,
        };
        let security = security.listener(listener);
        let one = BoundListener::bind(&listener.name, host, listener.port, backlog).await;
        bound.push(one.map_err(failed)?.with_security(security));
    }
    match bound.is_empty() {
        true => Err(StartError::NoListener),
        false => Ok(bound),
    }
}

/// Adds TLS and SASL to the connections that `connector` opens.
pub(crate) fn secure(
    connector: &Arc<dyn Connector>,
    security: &ClientSecurity,
) -> Arc<dyn Connector> {
    Arc::new(SecureConnector::new(
        Arc::clone(connector),
        security.clone(),
    ))
}

/// The advertised endpoint of each listener.
pub(crate) fn endpoints(
    listeners: &[Listener],
    bound: &[BoundListener],
) -> Vec<(String, Endpoint)> {
    let endpoint = |(listener, bound): (&Listener, &BoundListener)| {
        (
            listener.name.clone(),
            advertised(listener, bound.address().port()),
        )
    };
    listeners.iter().zip(bound).map(endpoint).collect()
}

/// The advertised endpoint of a listener that is bound to `bound_port`.
pub(super) fn advertised(listener: &Listener, bound_port: u16) -> Endpoint {
    let host = listener.advertised_host.clone().unwrap_or_else(host_name);
    let port = match listener.advertised_port {
        0 => bound_port,
        port => port,
    };
    Endpoint { host, port }
}

/// Opens or creates the metadata log.
pub(crate) fn open_store(
    locked: &LockedDir,
    options: LogOptions,
) -> Result<(Store, Start), StartError> {
    if options.refuse_emptied {
        Store::check_present(&locked.path)?;
    }
    let path = locked.path.join(METADATA_DIR);
    let dir = OsDir::create_with(&path, locked.fsync);
    let dir = dir.map_err(|source| StartError::Dir { path, source })?;
    let Opened { store, start, cut } = Store::open(dir, options)?;
    if let Some(cut) = cut {
        tracing::warn!(%cut, "truncated the metadata log during recovery");
    }
    Ok((store, start))
}

/// Applies the node's dynamic configs from its own copy of the metadata log. This must precede the
/// first connection: replay needs a quorum, and the file may name a CA that has been withdrawn.
pub(crate) fn apply_local_configs(
    dynamic_configs: &mut DynamicConfigs,
    store: &Store,
) -> Result<(), StartError> {
    if !dynamic_configs.is_secured() {
        return Ok(());
    }
    let end = store.log().end();
    let loaded = store.load(end)?;
    dynamic_configs.apply_at_startup(loaded.loader.image().configs())?;
    Ok(())
}

/// Builds the voter set from `controller.quorum.voters`. Each of these voters has one endpoint and
/// no directory ID.
pub(crate) fn static_voters(node: &NodeSettings, listener: &str) -> VoterSet {
    let voters = node.quorum.static_voters.iter();
    let voter = |voter: &settings::Voter| Voter {
        key: ReplicaKey {
            id: voter.id,
            directory: None,
        },
        endpoints: Endpoints::one(listener, endpoint(&voter.address)),
        kraft_versions: KRAFT_VERSIONS,
    };
    voters.map(voter).collect()
}

fn endpoint(address: &ServerAddress) -> Endpoint {
    let host = address.host().to_owned();
    let port = address.port();
    Endpoint { host, port }
}

/// Builds the node's Raft settings without any endpoints. An observer uses them as they are. A
/// controller must add its own endpoints.
pub(crate) fn raft_settings(
    node: &NodeSettings,
    cluster_id: &str,
    directory: Uuid,
) -> klamm_raft::Settings {
    let quorum = &node.quorum;
    let names = &node.controller_listener_names;
    let listener = names.first().cloned().unwrap_or_default();
    let no_endpoint = Endpoint {
        host: String::new(),
        port: 0,
    };
    let voters = quorum.static_voters.iter().map(|voter| &voter.address);
    let bootstrap: Vec<Endpoint> = match quorum.bootstrap_servers.is_empty() {
        true => voters.map(endpoint).collect(),
        false => quorum.bootstrap_servers.iter().map(endpoint).collect(),
    };
    klamm_raft::Settings {
        cluster_id: cluster_id.to_owned(),
        endpoints: Endpoints::default(),
        kraft_versions: KRAFT_VERSIONS,
        bootstrap,
        election_timeout: quorum.election_timeout,
        election_backoff_max: quorum.election_backoff_max,
        fetch_timeout: quorum.fetch_timeout,
        request_timeout: quorum.request_timeout,
        retry_backoff: quorum.retry_backoff,
        fetch_max_bytes: quorum.fetch_max_bytes,
        fetch_snapshot_max_bytes: quorum.fetch_snapshot_max_bytes,
        seed: fastrand::u64(..),
        ..klamm_raft::Settings::new(node.id, directory, &listener, no_endpoint)
    }
}
