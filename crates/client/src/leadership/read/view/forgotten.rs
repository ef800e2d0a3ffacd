//! Finds the running brokers that the controllers have forgotten, although they serve other brokers.
//!
//! Controllers that start on empty disks with the old cluster id accept a broker whose disk is empty
//! too. Together they look like a healthy new cluster, beside which the old brokers keep serving
//! their last metadata.
//!
//! A broker that is merely cut off from the controllers can also report topics that no longer exist.
//! A broker therefore counts as forgotten only if all of these hold:
//!
//! - It reports topics, and a broker that follows the quorum has none of them.
//! - The quorum leader does not list it.
//! - It has no registration, or has applied more metadata records than the quorum has committed.
//!   Brokers before Kafka 4.0 do not report the registrations of fenced brokers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;

use super::brokers::{Brokers, addresses, evidence_timeout, forwarder, pinned};
use super::liveness::list_brokers;
use super::quorum::find_replica;
use super::round::read_offset;
use crate::leadership::observe;
use crate::{
    Admin, ClientError, DescribeClusterOptions, QuorumDescription, ServerAddress, TopicSelection,
};

type Addresses = BTreeMap<BrokerId, ServerAddress>;
/// The metadata offset of each broker, if it reports one.
type Offsets = BTreeMap<BrokerId, Option<i64>>;

/// Returns the forgotten brokers, whether `view` lists them or not. If a failed request leaves that
/// open, records it in `view`. Only the first view of a command opens connections to other servers,
/// which the later ones find in the pool.
pub(super) async fn find(
    admin: &Admin,
    view: &mut View,
    quorum: &QuorumDescription,
    is_first_view: bool,
) -> BTreeSet<BrokerId> {
    // During a migration, some brokers do not fetch the metadata log.
    if view.uses_zookeeper {
        return BTreeSet::new();
    }

    let mut suspects = Brokers::including_stale(admin, view).addresses;
    let follows_quorum =
        |id| find_replica(quorum, id).is_some_and(|replica| quorum.is_caught_up(replica));
    let Some((_, witness)) = suspects.iter().find(|&(&id, _)| follows_quorum(id)) else {
        return BTreeSet::new();
    };
    let witness = pinned(admin, witness.clone(), evidence_timeout(admin));

    let servers = other_servers(admin, view, is_first_view);
    suspects.extend(unlisted_brokers(admin, view, servers).await);
    suspects.retain(|&id, _| find_replica(quorum, id).is_none());
    if suspects.is_empty() {
        return BTreeSet::new();
    }

    let suspects = Brokers::new(admin, suspects);
    let (offsets, failure) = read_offsets(&suspects, &view.cluster.id).await;
    let doubt = match confirm(admin, &witness, &suspects, offsets).await {
        Ok(forgotten) if !forgotten.is_empty() => return forgotten,
        // Beside a cluster with topics, a suspect that does not respond has probably been retired.
        Ok(_) => failure.filter(|_| view.cluster.topics.is_empty()),
        Err(error) => Some(error),
    };

    if let Some(error) = doubt {
        let subject = "that the controllers know all running brokers";
        view.unverified.push(Unverified::new(None, subject, error));
    }
    BTreeSet::new()
}

/// Returns the brokers that `view` lacks, and that one of the `servers` lists as live.
async fn unlisted_brokers(admin: &Admin, view: &View, servers: Vec<ServerAddress>) -> Addresses {
    let requests: JoinSet<_> = servers
        .into_iter()
        .map(|address| pinned(admin, address, evidence_timeout(admin)))
        .map(|server| async move { list_brokers(&server).await })
        .collect();

    let mut unlisted = Addresses::new();
    for listing in requests.join_all().await.into_iter().flatten() {
        if listing.id == view.cluster.id {
            unlisted.extend(addresses(&listing).filter(|(id, _)| !view.brokers.contains_key(id)));
        }
    }
    unlisted
}

/// Returns the servers that may be old brokers. Each that does not respond costs a timeout, so this
/// includes new connections only if the cluster is suspiciously small.
fn other_servers(admin: &Admin, view: &View, may_connect: bool) -> Vec<ServerAddress> {
    // A broker that is down explains another server, and fails a health check anyway.
    if view.cluster.broker_ids().len() > view.brokers.len() {
        return Vec::new();
    }

    let mut servers = admin.client.pool().connected();
    let bootstrap = admin.client.config().bootstrap.servers();
    let is_small = view.cluster.topics.is_empty() || view.brokers.len() < bootstrap.len();
    if may_connect && is_small {
        servers.retain(|server| !bootstrap.contains(server));
        servers.extend_from_slice(bootstrap);
    }

    servers.retain(|server| addresses(&view.cluster).all(|(_, listed)| listed != *server));
    servers
}

/// Returns the `suspects` with `offsets` that meet all conditions. The `witness` follows the quorum.
async fn confirm(
    admin: &Admin,
    witness: &Admin,
    suspects: &Brokers<'_>,
    offsets: Offsets,
) -> Result<BTreeSet<BrokerId>, ClientError> {
    if offsets.is_empty() {
        return Ok(BTreeSet::new());
    }

    // These reads must follow that of the offsets, because a new broker may have joined meanwhile.
    let quorum = forwarder(admin).describe_quorum().await?;
    let registered = read_registrations(witness).await;

    let mut unknown = BTreeSet::new();
    for (id, offset) in offsets {
        let may_be_unregistered = match &registered {
            Ok(Some(ids)) => !ids.contains(&id),
            Ok(None) => false,
            Err(_) => true,
        };
        let is_ahead = quorum.high_watermark.is_some() && offset > quorum.high_watermark;

        if find_replica(&quorum, id).is_none() && (may_be_unregistered || is_ahead) {
            unknown.insert(id);
        }
    }

    // A list of all topics is large, so one of these brokers stands for the others.
    let Some(example) = unknown.first() else {
        return Ok(unknown);
    };
    let broker = pinned(admin, suspects.addresses[example].clone(), suspects.timeout);
    let old = observe(&broker, &TopicSelection::All).await?;
    let current = observe(witness, &TopicSelection::All).await?;
    if !has_lost_all_topics(&old, &current) {
        return Ok(BTreeSet::new());
    }

    // The registrations are needed only if the topics have not cleared the brokers.
    registered.map(|_| unknown)
}

/// Returns the `brokers` that run in this cluster and list themselves as live, and the error of one
/// that could not be read.
async fn read_offsets(brokers: &Brokers<'_>, cluster_id: &str) -> (Offsets, Option<ClientError>) {
    let requests = brokers.spawn(|_, broker| async move {
        let listing = list_brokers(&broker).await?;
        Ok::<_, ClientError>((listing, read_offset(&broker).await?))
    });

    let mut offsets = Offsets::new();
    let mut failure = None;
    for (id, response) in requests.join_all().await {
        match response {
            Ok((listing, offset))
                if listing.id == cluster_id && listing.brokers.contains_key(&id) =>
            {
                offsets.insert(id, offset);
            }
            Ok(_) => {}
            Err(error) => failure = Some(error),
        }
    }
    (offsets, failure)
}

/// Returns the registered brokers, or `None` if `broker` does not report the fenced ones.
async fn read_registrations(broker: &Admin) -> Result<Option<BTreeSet<BrokerId>>, ClientError> {
    let options = DescribeClusterOptions {
        include_fenced: true,
        ..Default::default()
    };
    let described = broker.describe_cluster(options).await?.brokers;

    Ok(described
        .iter()
        .map(|broker| broker.fenced.map(|_| broker.id))
        .collect())
}

/// Applications may have created topics of the same names again, but those have other ids.
fn has_lost_all_topics(old: &Cluster, current: &Cluster) -> bool {
    let has_kept_topic = old.topics.iter().any(|(name, topic)| {
        current
            .topics
            .get(name)
            .is_some_and(|kept| kept.id == topic.id)
    });
    !old.topics.is_empty() && !has_kept_topic
}
