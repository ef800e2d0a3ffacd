//! Reads the part of a view that shows whether one broker is ready.
//!
//! The metadata comes from that broker itself. After a crash, the others list it in their ISRs until
//! its session expires, whereas its new process serves no metadata from before its registration.
//!
//! A startup probe repeats this read every few seconds, in a new process that cannot remember a
//! timeout. So it sends no ListOffsets, and sends DescribeLogDirs, which blocks a request handler on
//! a hung disk, only once everything else has passed.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Partition, PartitionId, View};
use klamm_protocol::ErrorCode;

use super::brokers::{evidence_timeout, forwarder, pinned};
use super::identity::{Identity, identify};
use super::liveness::Failure;
use super::log_dirs::describe_log_dirs;
use super::metadata::MAX_UNPUBLISHED;
use super::round::{discover, read_offset};
use super::{ViewOptions, observers, platform, quorum};
use crate::leadership::read::metadata::require_complete;
use crate::leadership::read::profile::read_setting;
use crate::leadership::session;
use crate::leadership::{LeadershipError, Readiness, observe, topic_partition};
use crate::raw::Listing;
use crate::{Admin, BrokerId, ClientError, DescribeClusterOptions, TopicPartition, TopicSelection};

/// Tests the conditions of readiness once, the cheapest first.
pub(crate) async fn read_readiness(
    admin: &Admin,
    node: BrokerId,
    is_checked: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Readiness, LeadershipError> {
    let listing = discover(admin).await?;
    require_supported(admin, &listing).await?;
    if !listing.nodes.contains_key(&node) {
        return classify_unlisted(admin, node).await;
    }

    let broker = connect_to(admin, &listing, node).await?;
    if let Some(lag) = find_metadata_lag(&broker, node).await? {
        return Ok(lag);
    }

    let mut cluster = observe(&broker, &TopicSelection::All).await?;
    let lists_topics = !cluster.topics.is_empty();
    cluster.topics.retain(|name, _| is_checked(name));
    cluster.topic_errors.retain(|name, _| is_checked(name));
    require_complete(&cluster)?;

    // An advertised address such as `localhost` can lead to another cluster's broker of this id.
    if listing.id.as_deref() != Some(&cluster.id) {
        let cause = format!("its address leads to another cluster, {}", cluster.id);
        return Err(unreadable_metadata(node, cause));
    }
    // The listing may have come from another broker.
    if !cluster.brokers.contains_key(&node) {
        return Ok(Readiness::Unlisted);
    }
    if let Some(out_of_sync) = find_out_of_sync(admin, &cluster, node).await? {
        return Ok(out_of_sync);
    }

    let is_unlisted = |name: &str| is_checked(name) && !cluster.topics.contains_key(name);
    let unlisted = find_unlisted_logs(&broker, is_unlisted).await?;
    if unlisted.is_empty() {
        return Ok(Readiness::Ready);
    }
    if let Some(hidden) = find_hidden(&broker, unlisted).await? {
        return Ok(hidden);
    }

    // A new ZooKeeper controller announces the brokers first, and their partitions later.
    if !lists_topics {
        return Ok(Readiness::StaleMetadata);
    }
    Ok(Readiness::Ready)
}

/// Refuses the platforms that the cluster id reveals. This sends no request.
async fn require_supported(admin: &Admin, listing: &Listing) -> Result<(), LeadershipError> {
    let view = View::new(Cluster::new(listing.id.as_deref().unwrap_or_default()));
    let query = ViewOptions::unprivileged(false).into();
    Ok(platform::require_supported(admin, &view, query).await?)
}

/// Distinguishes a dedicated controller from a broker that may still become ready.
async fn classify_unlisted(admin: &Admin, node: BrokerId) -> Result<Readiness, LeadershipError> {
    let admin = forwarder(admin);
    let options = DescribeClusterOptions {
        include_fenced: true,
        ..Default::default()
    };
    let registered = admin.describe_cluster(options).await?.brokers;
    if registered.iter().any(|broker| broker.id == node) {
        return Ok(Readiness::Unlisted);
    }

    let quorum = quorum::describe(&admin)
        .await
        .transpose()
        .map_err(quorum_error)?;
    let voters = quorum.map(|quorum| quorum.voters).unwrap_or_default();
    let Some(voter) = voters.into_iter().find(|voter| voter.id == node) else {
        return Ok(Readiness::Unlisted);
    };

    // Before Kafka 4.0, only its replicas reveal a fenced broker.
    let cluster = observe(&admin, &TopicSelection::All).await?;
    if cluster.broker_ids().contains(&node) {
        return Ok(Readiness::Unlisted);
    }

    // A new combined node is a voter before it registers as a broker.
    for endpoint in voter.endpoints.into_values() {
        let controller = pinned(&admin, endpoint, evidence_timeout(&admin));
        // In the shared pool, this connection would receive requests that are meant for brokers.
        let client = session::with_own_pool(&controller.client);
        match read_setting(&Admin { client }, node, "process.roles").await {
            Ok(Some(roles)) if roles.contains("broker") => return Ok(Readiness::Unlisted),
            Ok(Some(_)) => return Ok(Readiness::NotBroker { is_confirmed: true }),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(Readiness::NotBroker {
        is_confirmed: false,
    })
}

/// Returns a client that sends everything to `node`, which `listing` must include.
async fn connect_to(
    admin: &Admin,
    listing: &Listing,
    node: BrokerId,
) -> Result<Admin, LeadershipError> {
    let config = admin.client.config();
    let timeout = config.request_timeout.min(config.default_api_timeout);

    // A probe connects to localhost, because the advertised address may not work in the broker's pod.
    let origin = &listing.server;
    let is_alias = listing.nodes.values().all(|address| address != origin);
    if is_alias {
        let broker = pinned(admin, origin.clone(), timeout);
        match identify(broker.clone(), node, None).await {
            Identity::Verified { .. } => return Ok(broker),
            Identity::Unknown(cause) => return Err(unreadable_metadata(node, cause)),
            Identity::OtherBroker | Identity::NoResponse(_) => {}
        }
    }

    let address = &listing.nodes[&node];
    let broker = pinned(admin, address.clone(), timeout);
    let cause = match identify(broker.clone(), node, None).await {
        Identity::Verified { .. } => return Ok(broker),
        Identity::NoResponse(cause) | Identity::Unknown(cause) => cause,
        Identity::OtherBroker => {
            // The address may lead to the right broker later, but an open connection never will.
            admin.client.pool().disconnect(address);
            format!("its address, {address}, leads to another broker")
        }
    };
    Err(unreadable_metadata(node, cause))
}

/// Tests that the node has the metadata log as a voter, and has applied it as a broker. The broker
/// forwards DescribeQuorum, so this fails if it is cut off from the controllers.
async fn find_metadata_lag(
    broker: &Admin,
    node: BrokerId,
) -> Result<Option<Readiness>, LeadershipError> {
    // ZooKeeper mode has no metadata log.
    let described = quorum::describe(broker).await.transpose();
    let Some(quorum) = described.map_err(quorum_error)? else {
        return Ok(None);
    };

    // A broker is not caught up at its first fetch, so the tests below use the earlier response.
    let mut latest = quorum.clone();
    let timeout = evidence_timeout(broker);
    let missing = observers::find_missing(broker, &mut latest, [node].into(), timeout)
        .await
        .map_err(quorum_error)?;
    if !missing.is_empty() {
        return Ok(Some(Readiness::UnknownToController));
    }

    // After the loss of its disk, the node also fetches as an observer, which has no vote.
    let voter = quorum.voters.iter().find(|voter| voter.id == node);
    if voter.is_some_and(|voter| !quorum.is_caught_up(voter)) {
        return Ok(Some(Readiness::VoterLagging));
    }

    // A broker with a hung disk can keep reporting the ISRs that it has left.
    let required = quorum.high_watermark.map(|end| end - MAX_UNPUBLISHED);
    let applied = read_offset(broker).await?;
    let is_unapplied = applied.is_some() && applied < required;
    let is_stale = is_unapplied || quorum::is_lagging(&quorum, node, None);

    Ok(is_stale.then_some(Readiness::StaleMetadata))
}

/// Finds the partitions whose ISR the broker has yet to rejoin.
async fn find_out_of_sync(
    admin: &Admin,
    cluster: &Cluster,
    node: BrokerId,
) -> Result<Option<Readiness>, ClientError> {
    // An offline partition may need another broker, whose start must not wait for this one.
    let is_awaited = |partition: &Partition| {
        let is_out_of_sync = partition.replicas.contains(&node) && !partition.isr.contains(&node);
        is_out_of_sync && !partition.is_offline()
    };
    let mut awaited = Vec::new();
    for (name, _, partition) in cluster.partitions() {
        if is_awaited(partition) {
            let id = TopicPartition::new(name.clone(), partition.index);
            awaited.push((id, partition.leader));
        }
    }
    if awaited.is_empty() {
        return Ok(None);
    }

    // A new replica can take hours to copy, and its partition still has all the old ones.
    let reassignments = forwarder(admin)
        .list_partition_reassignments(None, Default::default())
        .await?;
    awaited.retain(|(id, _)| {
        let reassignment = reassignments.get(id);
        reassignment.is_none_or(|reassignment| !reassignment.adding.contains(&node))
    });

    let count = awaited.len();
    let first = awaited.into_iter().next();
    Ok(first.map(|(partition, leader)| Readiness::OutOfSync {
        partition,
        leader,
        count,
    }))
}

/// Returns the partitions in the broker's log directories whose topics `is_unlisted` selects.
async fn find_unlisted_logs(
    broker: &Admin,
    is_unlisted: impl Fn(&str) -> bool,
) -> Result<BTreeSet<PartitionId>, LeadershipError> {
    let dirs = describe_log_dirs(broker, None).await?;
    if dirs.is_empty() {
        let cause = "the broker reports none";
        return Err(LeadershipError::unreadable("the log directories", cause));
    }

    // A directory with an error lists no replicas, so it could hold hidden partitions.
    for dir in &dirs {
        if let Some(error) = dir.error {
            let cause = format!("the broker reports {error} for one of them; read its log");
            return Err(LeadershipError::unreadable("the log directories", cause));
        }
    }

    Ok(dirs
        .iter()
        .flat_map(|dir| dir.replicas.keys())
        .filter(|(name, _)| is_unlisted(name))
        .cloned()
        .collect())
}

/// Finds the `unlisted` partitions that Metadata omits for lack of a permission.
async fn find_hidden(
    broker: &Admin,
    mut unlisted: BTreeSet<PartitionId>,
) -> Result<Option<Readiness>, LeadershipError> {
    // The topic may also have just been created or deleted. A request by name shows which.
    let names: BTreeSet<_> = unlisted.iter().map(|(name, _)| name.clone()).collect();
    let described = observe(broker, &TopicSelection::named(names)).await?;
    unlisted.retain(|(name, _)| {
        described.topic_errors.get(name) == Some(&ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    });

    Ok(unlisted.first().map(|first| Readiness::HiddenPartitions {
        partition: topic_partition(first),
        count: unlisted.len(),
    }))
}

/// Explains a timeout of DescribeQuorum. The broker has just served another request, so overload is
/// unlikely, and it holds a forwarded request while it has no active controller.
fn quorum_error(error: ClientError) -> LeadershipError {
    let failure = Failure::new(&error);
    if !failure.is_timeout() {
        return error.into();
    }

    let cause = format!(
        "{}; the controllers may have no quorum, or the broker may be unable to reach them",
        failure.reason
    );
    LeadershipError::unreadable("the controller quorum", cause)
}

fn unreadable_metadata(node: BrokerId, cause: String) -> LeadershipError {
    LeadershipError::unreadable(format!("the metadata of broker {node}"), cause)
}
