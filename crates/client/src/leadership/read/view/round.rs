//! One round of requests for the state of every broker's metadata.
//!
//! A KRaft broker reports the offset of the last metadata record that it has published, as
//! `FinalizedFeaturesEpoch` in ApiVersions. If all brokers do, that offset shows which ones are
//! current, and the round reads no topics. Otherwise, as in ZooKeeper mode or during a migration,
//! it reads the topics from every broker, so that they can be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Cluster, Difference, Snapshots};
use klamm_protocol::BrokerId;

use super::brokers::{Brokers, addresses, large_read_permits};
use super::liveness::{Failure, list_brokers};
use super::platform::is_metadata_feature;
use crate::api::api_versions_request;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::leadership::read::metadata::observe;
use crate::{Admin, ClientError, ServerAddress, TopicSelection, admin};

/// How a round finds the brokers with current metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// By their offsets, if they all report one.
    Offsets,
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
}

impl Round {
    /// Asks every broker that any response lists, and for which `is_asked` returns true.
    pub(super) async fn read(
        admin: &Admin,
        topics: &TopicSelection,
        method: Method,
        timeout: Duration,
        is_asked: impl Fn(BrokerId) -> bool,
    ) -> Result<Self, ClientError> {
        let deadline = admin.deadline(None);
        let origin = match admin.client.discover(&deadline).await {
            Ok(origin) => origin,
            Err(error) if deadline.is_over() || !error.is_retriable() => return Err(error),
            Err(_) => {
                // Unlike discovery, this retries until the deadline.
                let none = TopicSelection::Named(Vec::new());
                admin::metadata_from(&admin.client, Route::Discovery, &none, deadline).await?;
                admin.client.discover(&deadline).await?
            }
        };
        let mut round = Self {
            origin: origin.server.clone(),
            cluster_id: origin.id.as_deref().unwrap_or_default().to_owned(),
            snapshots: Snapshots::default(),
            offsets: BTreeMap::new(),
            responded: BTreeMap::new(),
            failures: BTreeMap::new(),
        };
        let mut brokers = Brokers::new(admin, origin.nodes.clone());
        brokers.timeout = timeout;
        let mut compares = method == Method::Comparison;
        // In ZooKeeper mode, the handshake shows already that there are no offsets.
        if let Some(peer) = admin.client.pool().working(&origin.server) {
            let mut features = peer.versions.finalized_features.keys();
            compares |= !features.any(|name| is_metadata_feature(name));
        }
        if !compares {
            round.ask(&mut brokers, None, &is_asked).await?;
            if round.offsets.len() < round.responded.len() {
                brokers.addresses = std::mem::take(&mut round.responded);
                (round.snapshots, round.offsets) = Default::default();
                compares = true;
            }
        }
        if compares {
            round.ask(&mut brokers, Some(topics), &is_asked).await?;
        }
        if round.responded.is_empty() {
            // The bootstrap address may be the only one that this client can reach.
            admin.client.prefer(vec![round.origin.clone()]);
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
            let mut responses = brokers.spawn(|_, broker| {
                let (topics, permits) = (topics.cloned(), permits.clone());
                async move {
                    let listing = list_brokers(&broker).await?;
                    let Some(topics) = topics else {
                        return Ok((listing, read_offset(&broker).await?, None));
                    };
                    // The permit is held until the snapshot has been merged.
                    let permit = permits.acquire_owned().await.ok();
                    Ok((observe(&broker, &topics).await?, None, permit))
                }
            });
            let mut asked = std::mem::take(&mut brokers.addresses);
            while let Some(joined) = responses.join_next().await {
                let (id, response) = joined.map_err(|_| ClientError::Stopped)?;
                let failure = match response {
                    Ok((cluster, offset, _permit)) if cluster.id == self.cluster_id => {
                        brokers.addresses.extend(addresses(&cluster));
                        self.responded.extend(asked.remove_entry(&id));
                        self.offsets.extend(offset.map(|it| (id, it)));
                        self.snapshots.add(Some(id), cluster);
                        continue;
                    }
                    // An advertised address such as `localhost` can lead anywhere.
                    Ok((other, ..)) => {
                        // Otherwise, a request for any broker could go there.
                        brokers.admin.client.pool().disconnect(&asked[&id]);
                        Failure::misdirected(format!(
                            "its address leads to another cluster, {}",
                            other.id
                        ))
                    }
                    Err(error) => Failure::new(&error),
                };
                self.failures.insert(id, failure);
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
        let mut current = &BTreeSet::from_iter(self.responded.keys().copied()) - lagging;
        for difference in &differences {
            current.remove(&difference.broker());
        }
        let preferred = addresses(&cluster).filter(|(id, _)| current.contains(id));
        let mut preferred: Vec<_> = preferred.map(|(_, address)| address).collect();
        if preferred.is_empty() {
            // Another open connection may lead to the wrong cluster.
            preferred.push(self.origin.clone());
        }
        admin.client.prefer(preferred);
        (cluster, differences)
    }

    pub(super) fn highest_offset(&self) -> Option<i64> {
        self.offsets.values().copied().max()
    }

    /// Returns the brokers that reported an offset below `target`.
    pub(super) fn below(&self, target: Option<i64>) -> BTreeSet<BrokerId> {
        let below = self.offsets.iter().filter(|&(_, &it)| Some(it) < target);
        below.map(|(&id, _)| id).collect()
    }

    /// Returns the brokers that still report their `earlier` offsets, if another has advanced.
    pub(super) fn left_behind(&self, earlier: &BTreeMap<BrokerId, i64>) -> BTreeSet<BrokerId> {
        let has_advanced = earlier
            .iter()
            .any(|(id, it)| self.offsets.get(id) > Some(it));
        if !has_advanced {
            return BTreeSet::new();
        }
        let unchanged = earlier
            .iter()
            .filter(|&(id, it)| self.offsets.get(id) == Some(it));
        unchanged.map(|(&id, _)| id).collect()
    }

    /// Chooses one of the most advanced brokers, unless the round has read the topics already. The
    /// choice is random, so that a retry is likely to reach another broker.
    pub(super) fn source(&self) -> Option<(BrokerId, ServerAddress)> {
        let ranked = self.offsets.iter();
        let (&id, _) = ranked.max_by_key(|&(_, offset)| (offset, fastrand::u32(..)))?;
        Some((id, self.responded[&id].clone()))
    }
}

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
    let is_kraft = (response.finalized_features.iter()).any(|it| is_metadata_feature(&it.name));
    let offset = response.finalized_features_epoch;
    Ok((is_kraft && offset >= 0).then_some(offset))
}
