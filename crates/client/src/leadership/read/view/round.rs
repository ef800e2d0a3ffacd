//! One round of requests for the state of every broker's metadata.
//!
//! A KRaft broker reports the offset of the last metadata record that it has published, as
//! `FinalizedFeaturesEpoch` in ApiVersions. If all brokers do, that offset shows which ones are
//! current, and the round reads no topics. Otherwise, as in ZooKeeper mode or during a migration,
//! it reads the topics from every broker, so that they can be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{Cluster, Difference, Snapshots};
use klamm_protocol::BrokerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::brokers::{Brokers, addresses, large_read_permits};
use super::liveness::{Failure, list_brokers};
use super::platform::is_metadata_feature;
use crate::leadership::read::metadata::observe;
use crate::leadership::session;
use crate::raw::{Call, Effect, Listing, Route, Verdict, api_versions_request, metadata_from};
use crate::{Admin, ClientError, ServerAddress, TopicSelection};

/// How a round finds the brokers with current metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// By their offsets, if they all report one.
    Offsets,
    /// By comparing the topics that they report.
    Comparison,
}

pub(super) struct Round {
    /// The server that listed the brokers.
    origin: ServerAddress,
    pub(super) cluster_id: String,
    /// At least one snapshot. The snapshots have topics only if there are no `offsets`.
    snapshots: Snapshots,
    pub(super) offsets: BTreeMap<BrokerId, i64>,
    pub(super) responded: BTreeMap<BrokerId, ServerAddress>,
    pub(super) failures: BTreeMap<BrokerId, Failure>,
    /// The duration of each broker's quickest request.
    round_trips: Vec<Duration>,
}

impl Round {
    /// Sends requests to every broker that any response lists, and for which `is_asked` is true.
    pub(super) async fn read(
        admin: &Admin,
        topics: &TopicSelection,
        method: Method,
        timeout: Duration,
        is_asked: impl Fn(BrokerId) -> bool,
    ) -> Result<Self, ClientError> {
        let origin = discover(admin).await?;

        let mut round = Self {
            origin: origin.server.clone(),
            cluster_id: origin.id.as_deref().unwrap_or_default().to_owned(),
            snapshots: Snapshots::default(),
            offsets: BTreeMap::new(),
            responded: BTreeMap::new(),
            failures: BTreeMap::new(),
            round_trips: Vec::new(),
        };
        let mut brokers = Brokers::new(admin, origin.nodes.clone());
        brokers.timeout = timeout;

        let mut method = if reports_no_offset(admin, &origin.server) {
            Method::Comparison
        } else {
            method
        };

        if method == Method::Offsets {
            round.ask(&mut brokers, None, &is_asked).await?;

            // A broker without an offset can be judged only by its topics.
            if round.offsets.len() < round.responded.len() {
                brokers.addresses = std::mem::take(&mut round.responded);
                round.snapshots = Snapshots::default();
                round.offsets.clear();
                method = Method::Comparison;
            }
        }
        if method == Method::Comparison {
            round.ask(&mut brokers, Some(topics), &is_asked).await?;
        }

        // The bootstrap address may be the only one that this client can reach.
        if round.responded.is_empty() {
            session::prefer(admin, vec![round.origin.clone()]);
            round.snapshots.add(None, observe(admin, topics).await?);
        }

        Ok(round)
    }

    /// Asks `brokers`, and those that their responses list, for `topics` or else for their offsets.
    async fn ask(
        &mut self,
        brokers: &mut Brokers<'_>,
        topics: Option<&TopicSelection>,
        is_asked: impl Fn(BrokerId) -> bool,
    ) -> Result<(), ClientError> {
        let permits = large_read_permits();
        loop {
            brokers.addresses.retain(|id, _| {
                is_asked(*id) && !self.responded.contains_key(id) && !self.failures.contains_key(id)
            });
            if brokers.addresses.is_empty() {
                return Ok(());
            }

            let mut responses =
                brokers.spawn(|_, broker| read_snapshot(broker, topics.cloned(), permits.clone()));
            let mut asked = std::mem::take(&mut brokers.addresses);

            while let Some(joined) = responses.join_next().await {
                let (id, response) = joined.map_err(|_| ClientError::Stopped)?;
                let snapshot = match response {
                    Ok(snapshot) => snapshot,
                    Err(error) => {
                        self.failures.insert(id, Failure::new(&error));
                        continue;
                    }
                };

                // An advertised address such as `localhost` can lead anywhere. Its connection is
                // closed, because a request for any broker could otherwise go there.
                if snapshot.cluster.id != self.cluster_id {
                    brokers.admin.client.pool().disconnect(&asked[&id]);
                    let reason = format!(
                        "its address leads to another cluster, {}",
                        snapshot.cluster.id
                    );
                    self.failures.insert(id, Failure::misdirected(reason));
                    continue;
                }

                brokers.addresses.extend(addresses(&snapshot.cluster));
                self.responded.extend(asked.remove_entry(&id));
                if let Some(offset) = snapshot.offset {
                    self.offsets.insert(id, offset);
                }
                self.round_trips.push(snapshot.round_trip);
                self.snapshots.add(Some(id), snapshot.cluster);
            }
        }
    }

    /// Merges the responses, and makes `admin` prefer the brokers that agree with the result.
    pub(super) fn merge(
        &self,
        admin: &Admin,
        lagging: &BTreeSet<BrokerId>,
    ) -> (Cluster, BTreeSet<Difference>) {
        let merged = self.snapshots.merge(lagging);
        let (cluster, differences) = merged.expect("a round has at least one snapshot");

        let mut current: BTreeSet<_> = self.responded.keys().copied().collect();
        current.retain(|id| !lagging.contains(id));
        for difference in &differences {
            current.remove(&difference.broker());
        }

        let mut preferred: Vec<_> = addresses(&cluster)
            .filter(|(id, _)| current.contains(id))
            .map(|(_, address)| address)
            .collect();
        if preferred.is_empty() {
            // Another open connection may lead to the wrong cluster.
            preferred.push(self.origin.clone());
        }
        session::prefer(admin, preferred);

        (cluster, differences)
    }

    /// Returns the network's share of a request. Any longer time may be due to a busy broker.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trips.iter().copied().min().unwrap_or_default()
    }

    pub(super) fn highest_offset(&self) -> Option<i64> {
        self.offsets.values().copied().max()
    }

    /// Returns the brokers that reported an offset below `target`.
    pub(super) fn below(&self, target: Option<i64>) -> BTreeSet<BrokerId> {
        self.offsets
            .iter()
            .filter(|&(_, &offset)| Some(offset) < target)
            .map(|(&id, _)| id)
            .collect()
    }

    /// Returns the brokers that still report their `earlier` offsets, if another has advanced.
    pub(super) fn left_behind(&self, earlier: &BTreeMap<BrokerId, i64>) -> BTreeSet<BrokerId> {
        let has_advanced = earlier
            .iter()
            .any(|(id, offset)| self.offsets.get(id) > Some(offset));
        if !has_advanced {
            return BTreeSet::new();
        }

        earlier
            .iter()
            .filter(|&(id, offset)| self.offsets.get(id) == Some(offset))
            .map(|(&id, _)| id)
            .collect()
    }

    /// Chooses one of the most advanced brokers, unless the round has read the topics already. The
    /// choice is random, so that a retry is likely to reach another broker.
    pub(super) fn source(&self) -> Option<(BrokerId, ServerAddress)> {
        let ranked = self.offsets.iter();
        let (&id, _) = ranked.max_by_key(|&(_, offset)| (offset, fastrand::u32(..)))?;
        Some((id, self.responded[&id].clone()))
    }
}

/// Lists the brokers, and retries a transient failure. Only a second connection reveals a listener
/// that has closed the first because it requires SASL.
pub(super) async fn discover(admin: &Admin) -> Result<Arc<Listing>, ClientError> {
    let deadline = admin.deadline(None);
    match admin.client.discover(&deadline).await {
        Err(error) if error.is_retriable() && !deadline.is_over() => {
            // Unlike discovery, this retries until the deadline.
            let none = TopicSelection::Named(Vec::new());
            metadata_from(&admin.client, Route::Discovery, &none, deadline).await?;
            admin.client.discover(&deadline).await
        }
        result => result,
    }
}

/// One broker's part of a round.
struct Snapshot {
    cluster: Cluster,
    offset: Option<i64>,
    round_trip: Duration,
    /// The permit for a large response, which is held until the snapshot has been merged.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Reads a broker's `topics`, or else its list of brokers and its offset.
async fn read_snapshot(
    broker: Admin,
    topics: Option<TopicSelection>,
    permits: Arc<Semaphore>,
) -> Result<Snapshot, ClientError> {
    let started = Instant::now();
    let listing = list_brokers(&broker).await?;
    let listing_time = started.elapsed();

    let Some(topics) = topics else {
        // The first request may have had to open the connection.
        let started = Instant::now();
        let offset = read_offset(&broker).await?;
        return Ok(Snapshot {
            cluster: listing,
            offset,
            round_trip: listing_time.min(started.elapsed()),
            _permit: None,
        });
    };

    let permit = permits.acquire_owned().await.ok();
    let started = Instant::now();
    let cluster = observe(&broker, &topics).await?;
    Ok(Snapshot {
        cluster,
        offset: None,
        round_trip: listing_time.min(started.elapsed()),
        _permit: permit,
    })
}

/// Whether the handshake with `server` shows already that it has no offset, as in ZooKeeper mode.
fn reports_no_offset(admin: &Admin, server: &ServerAddress) -> bool {
    let Some(peer) = admin.client.pool().working(server) else {
        return false;
    };

    let mut features = peer.versions.finalized_features.keys();
    !features.any(|name| is_metadata_feature(name))
}

/// Returns the offset of the last metadata record that `broker` has published, if it reports one.
/// Only a timeout is an error, because a proxy may reject a second ApiVersions request.
pub(super) async fn read_offset(broker: &Admin) -> Result<Option<i64>, ClientError> {
    let call = Call::new(Route::Any, Effect::Read, broker.deadline(None));
    let reply = call.make(
        &broker.client,
        |_, _| api_versions_request(),
        |_, _| Verdict::Take,
    );
    let response = match reply.await {
        Ok(reply) => reply.response,
        Err(error) if Failure::new(&error).is_timeout() => return Err(error),
        Err(_) => return Ok(None),
    };

    // In ZooKeeper mode, the epoch is a znode's version.
    let is_kraft = response
        .finalized_features
        .iter()
        .any(|feature| is_metadata_feature(&feature.name));
    let offset = response.finalized_features_epoch;
    Ok((is_kraft && offset >= 0).then_some(offset))
}
