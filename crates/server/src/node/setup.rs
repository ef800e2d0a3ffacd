//! What nodes of every kind are put together from.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{DirLock, LogOptions, MetaProperties, OsDir};
use klamm_net::ServerAddress;
use klamm_protocol::{BrokerId, Uuid};
use klamm_raft::{Endpoint, Endpoints, ReplicaKey, Start, Voter, VoterSet};

use super::StartError;
use crate::format::METADATA_DIR;
use crate::os::{host_name, random_uuid};
use crate::quorum::{Opened, Store};
use crate::rpc::Bound;
use crate::settings::{self, KRAFT_VERSIONS, Listener, NodeSettings};

/// The number of the security protocol PLAINTEXT.
pub(crate) const PLAINTEXT: i16 = 0;

/// A directory that was formatted for this node, and that no other process uses meanwhile.
#[derive(Debug)]
pub(crate) struct Home {
    pub(crate) path: PathBuf,
    /// Its own id.
    pub(crate) directory: Uuid,
    pub(crate) meta: MetaProperties,
    _lock: DirLock,
}

impl Home {
    /// Takes a directory for a node.
    pub(crate) fn open(path: &Path, node_id: BrokerId) -> Result<Self, StartError> {
        Self::open_in_cluster(path, node_id, None)
    }

    /// Also checks the cluster id, if one is given. A directory formatted before Kafka 3.7 gets its
    /// `directory.id` here, once it is known to belong to this node.
    fn open_in_cluster(
        path: &Path,
        node_id: BrokerId,
        cluster_id: Option<&str>,
    ) -> Result<Self, StartError> {
        let path = path.to_owned();
        let dir = match OsDir::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(StartError::NotFormatted(path));
            }
            Err(source) => return Err(StartError::Dir { path, source }),
            Ok(dir) => dir,
        };
        let lock = DirLock::acquire(&path)?;
        let Some(mut meta) = MetaProperties::read(&*dir)? else {
            return Err(StartError::NotFormatted(path));
        };
        if meta.node_id != node_id {
            return Err(StartError::OtherNode {
                path,
                found: meta.node_id,
                node_id,
            });
        }
        if let Some(expected) = cluster_id.filter(|id| *id != meta.cluster_id) {
            return Err(StartError::OtherCluster {
                path,
                found: meta.cluster_id,
                expected: expected.to_owned(),
            });
        }
        let directory = match meta.directory_id {
            Some(id) => id,
            None => {
                let id = random_uuid().map_err(|source| StartError::Dir {
                    path: path.clone(),
                    source,
                })?;
                meta.directory_id = Some(id);
                meta.write(&*dir)?;
                tracing::info!(dir = %path.display(), directory = %id, "added directory.id to meta.properties");
                id
            }
        };
        Ok(Self {
            path,
            directory,
            meta,
            _lock: lock,
        })
    }
}

/// The directories of a node.
#[derive(Debug)]
pub(crate) struct Homes {
    /// That of the metadata log.
    pub(crate) metadata: Arc<Home>,
    /// Those that only logs of partitions are in.
    pub(crate) others: Vec<Home>,
    /// Those that the disk does not give. Without that of the metadata log there is no node.
    pub(crate) unusable: Vec<PathBuf>,
}

impl Homes {
    /// Takes all directories of a node that is a broker, alone or among other things.
    pub(crate) fn open(node: &NodeSettings) -> Result<Self, StartError> {
        let own = &node.metadata_log_dir;
        let metadata = Home::open(own, node.id)?;
        let (mut others, mut unusable) = (Vec::new(), Vec::new());
        for path in node.log_dirs.iter().filter(|dir| *dir != own) {
            let home = match Home::open_in_cluster(path, node.id, Some(&metadata.meta.cluster_id)) {
                Err(error) if error.is_of_the_disk() => {
                    tracing::error!(dir = %path.display(), %error,
                        "log directory is offline; mend it and start the broker again");
                    unusable.push(path.clone());
                    continue;
                }
                home => home?,
            };
            others.push(home);
        }
        Ok(Self {
            metadata: Arc::new(metadata),
            others,
            unusable,
        })
    }

    /// All that can be used, that of the metadata log first.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &Home> {
        std::iter::once(&*self.metadata).chain(&self.others)
    }
}

/// Takes the ports of listeners.
pub(crate) async fn bind(listeners: &[Listener], backlog: u32) -> Result<Vec<Bound>, StartError> {
    let mut bound = Vec::new();
    for listener in listeners {
        let host = listener.host.as_deref();
        let one = Bound::bind(&listener.name, host, listener.port, backlog).await;
        bound.push(one.map_err(|source| StartError::Bind {
            name: listener.name.clone(),
            address: ServerAddress::new(host.unwrap_or_default(), listener.port),
            source,
        })?);
    }
    match bound.is_empty() {
        true => Err(StartError::NoListener),
        false => Ok(bound),
    }
}

/// Where others reach a node, by listener.
pub(crate) fn endpoints(listeners: &[Listener], bound: &[Bound]) -> Vec<(String, Endpoint)> {
    let endpoint = |(listener, bound): (&Listener, &Bound)| {
        let host = listener.advertised_host.clone();
        let host = host.unwrap_or_else(host_name);
        let port = match listener.advertised_port {
            0 => bound.address().port(),
            port => port,
        };
        (listener.name.clone(), Endpoint { host, port })
    };
    listeners.iter().zip(bound).map(endpoint).collect()
}

/// Opens the metadata log in a directory, or begins it.
pub(crate) fn open_store(home: &Home, options: LogOptions) -> Result<(Store, Start), StartError> {
    let path = home.path.join(METADATA_DIR);
    let dir = OsDir::create(&path).map_err(|source| StartError::Dir { path, source })?;
    let Opened { store, start, cut } = Store::open(dir, options)?;
    if let Some(cut) = cut {
        tracing::warn!(%cut, "metadata log");
    }
    Ok((store, start))
}

/// The voters of the configuration, who are known by one listener and not by their directories.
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

/// How a node that does not listen for controllers takes part in the quorum.
pub(crate) fn raft_settings(node: &NodeSettings, home: &Home) -> klamm_raft::Settings {
    let quorum = &node.quorum;
    let names = &node.controller_listener_names;
    let listener = names.first().cloned().unwrap_or_default();
    let nowhere = Endpoint {
        host: String::new(),
        port: 0,
    };
    let voters = quorum.static_voters.iter().map(|voter| &voter.address);
    let bootstrap: Vec<Endpoint> = match quorum.bootstrap_servers.is_empty() {
        true => voters.map(endpoint).collect(),
        false => quorum.bootstrap_servers.iter().map(endpoint).collect(),
    };
    klamm_raft::Settings {
        cluster_id: home.meta.cluster_id.clone(),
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
        ..klamm_raft::Settings::new(node.id, home.directory, &listener, nowhere)
    }
}
