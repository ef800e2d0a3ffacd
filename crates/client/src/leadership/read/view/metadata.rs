//! Reads the metadata of every broker until transient disagreements are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Cluster, Difference, Snapshots, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep_until;

use super::brokers::{Brokers, addresses, evidence_timeout, forwarder};
use super::liveness::{Failure, classify, list_brokers};
use super::quorum::{describe, fetch_age, find_replica, is_lagging};
use crate::client::Route;
use crate::leadership::read::metadata::observe;
use crate::retry::Deadline;
use crate::{Admin, ClientError, QuorumDescription, ServerAddress, TopicSelection, admin};

/// How long [`observe_merged`] waits for a broker. Its result is only displayed.
const DISPLAY_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the metadata is read again. It doubles up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How often a broker must disagree before it is stale. In a large cluster, one round can take the
/// whole timeout, and an ISR that keeps changing can differ twice by chance.
const MIN_ROUNDS: usize = 4;

/// The number of full Metadata responses that are read at once. Each takes memory, and takes time
/// to decode that counts against the timeouts of the others.
const MAX_CONCURRENT_READS: usize = 8;

/// Like [`observe`], but merges the metadata of all brokers, so that a stale one cannot distort the
/// result. It needs no permission. The second value says what is missing from the result.
///
/// Afterwards, `admin` prefers the brokers with current metadata.
pub async fn observe_merged(
    admin: &Admin,
    topics: &TopicSelection,
) -> Result<(Cluster, Vec<Unverified>), ClientError> {
    let timeout = evidence_timeout(admin).min(DISPLAY_TIMEOUT);
    let round = Round::read(admin, topics, timeout, |_| true).await?;
    let (mut cluster, differences) = round.merge(admin, &BTreeSet::new());
    if !differences.is_empty() {
        let mut brokers = Brokers::new(admin, BTreeMap::new());
        brokers.timeout = timeout / 2;
        if let Some(Ok(quorum)) = describe(&brokers.forwarder()).await {
            let lagging = lagging(&cluster, &quorum, quorum.high_watermark);
            (cluster, _) = round.merge(admin, &lagging);
        }
    }
    let failures = round.failures.into_iter();
    let mut unverified: Vec<_> = failures
        .filter(|(id, _)| cluster.brokers.contains_key(id))
        .map(|(id, failure)| {
            let subject = format!("that broker {id} has the same metadata");
            Unverified::new(Some(id), subject, failure.reason)
        })
        .collect();
    let unlisted = cluster
        .partitions()
        .filter(|(_, _, it)| it.has_unlisted_leader());
    if let count @ 1.. = unlisted.count() {
        let subject = format!("the leaders of {count} of the partitions shown as leaderless");
        let reason = "they lack the listener to which this client is connected";
        unverified.push(Unverified::new(None, subject, reason));
    }
    Ok((cluster, unverified))
}

/// Reads the metadata, and finds the brokers that are stale or do not respond.
pub(super) struct MetadataReader<'a> {
    admin: &'a Admin,
    /// The brokers that are not asked again.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The brokers that an earlier view has shown to be unreachable rather than restarting.
    pub(super) unreachable: BTreeSet<BrokerId>,
    /// The latest state of the quorum. `None` in ZooKeeper mode, and before the first read.
    pub(super) quorum: Option<Result<QuorumDescription, ClientError>>,
}

impl<'a> MetadataReader<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self {
            admin,
            faults: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            quorum: None,
        }
    }

    pub(super) async fn read(&mut self) -> Result<View, ClientError> {
        let (admin, timeout) = (self.admin, evidence_timeout(self.admin));
        let forwarder = forwarder(admin);
        let mut round = self.read_round().await?;
        let (mut cluster, mut differences) = round.merge(admin, &BTreeSet::new());
        self.refresh_quorum(&forwarder).await;
        // The target is fixed, so that a broker that keeps up with a growing log reaches it.
        let committed = self.description().and_then(|quorum| quorum.high_watermark);
        let mut behind = self.lagging(&cluster, committed);
        let deadline = Deadline::after(timeout);
        let mut pause = FIRST_PAUSE;
        for rounds in 1.. {
            let mut failures = round.failures;
            failures.retain(|id, _| cluster.brokers.contains_key(id));
            // A failure took time to establish, during which the broker may have been fenced.
            let is_settled = failures.is_empty()
                && (differences.is_empty() && behind.iter().all(|id| self.is_faulty(*id))
                    || deadline.is_over() && rounds >= MIN_ROUNDS);
            if is_settled {
                break;
            }
            if !round.responded.is_empty() {
                let rejected =
                    (failures.iter()).filter_map(|(&id, it)| Some((id, it.tls_fault()?)));
                self.faults.extend(rejected);
                failures.retain(|id, _| !self.faults.contains_key(id));
            }
            // If only the bootstrap address works, the network is the cause.
            let may_be_restarting =
                |id| !round.responded.is_empty() && !self.unreachable.contains(&id);
            let quorum = self.description();
            let states = classify(&forwarder, timeout, quorum, failures, may_be_restarting).await;
            self.faults.extend(states);
            self.record_cut_off(&behind, timeout);
            sleep_until(deadline.within(pause)).await;
            pause = (2 * pause).min(MAX_PAUSE);

            // The quorum comes first, so that the metadata is at least as recent as it shows.
            self.refresh_quorum(&forwarder).await;
            behind = self.lagging(&cluster, committed);
            round = self.read_round().await?;
            let (merged, latest) = round.merge(admin, &behind);
            differences.retain(|difference| latest.contains(difference));
            cluster = merged;
        }
        self.record_stale(&behind, &differences, timeout);
        Ok(self.view(cluster))
    }

    async fn read_round(&self) -> Result<Round, ClientError> {
        let timeout = evidence_timeout(self.admin);
        let is_asked = |id| !self.faults.contains_key(&id);
        Round::read(self.admin, &TopicSelection::All, timeout, is_asked).await
    }

    /// Does nothing after an error, because each attempt would take as long again.
    async fn refresh_quorum(&mut self, forwarder: &Admin) {
        if !matches!(self.quorum, Some(Err(_))) {
            self.quorum = describe(forwarder).await;
        }
    }

    fn description(&self) -> Option<&QuorumDescription> {
        self.quorum.as_ref()?.as_ref().ok()
    }

    fn lagging(&self, cluster: &Cluster, committed: Option<i64>) -> BTreeSet<BrokerId> {
        let quorum = self.description();
        quorum.map_or_else(BTreeSet::new, |quorum| lagging(cluster, quorum, committed))
    }

    fn is_faulty(&self, id: BrokerId) -> bool {
        (self.faults.get(&id)).is_some_and(|broker| !broker.status.is_usable())
    }

    /// Avoids waiting for the brokers that have not fetched the metadata log for `timeout` already.
    fn record_cut_off(&mut self, behind: &BTreeSet<BrokerId>, timeout: Duration) {
        for &id in behind {
            let age = (self.description()).and_then(|it| fetch_age(it, find_replica(it, id)?));
            if let Some(age) = age.filter(|&age| age >= timeout && !self.is_faulty(id)) {
                let age = klamm_net::seconds(age);
                let reason = format!("it has not fetched the metadata log for {age}");
                (self.faults).insert(id, BrokerState::new(BrokerStatus::Stale, reason));
            }
        }
    }

    fn record_stale(
        &mut self,
        behind: &BTreeSet<BrokerId>,
        differences: &BTreeSet<Difference>,
        timeout: Duration,
    ) {
        let waited = klamm_net::seconds(timeout);
        let mut reasons = BTreeMap::new();
        for &id in behind {
            let reason = format!("it did not catch up with the metadata log within {waited}");
            reasons.insert(id, reason);
        }
        for difference in differences {
            reasons.entry(difference.broker()).or_insert_with(|| {
                let subject = difference.subject();
                format!("it disagreed with other brokers about {subject} for {waited}")
            });
        }
        for (id, reason) in reasons {
            if !self.is_faulty(id) {
                let state = BrokerState::new(BrokerStatus::Stale, reason);
                self.faults.insert(id, state);
            }
        }
    }

    fn view(&self, cluster: Cluster) -> View {
        let mut view = View::new(cluster);
        view.unlisted = view.cluster.unlisted_brokers();
        let faulty = self.faults.keys().copied();
        view.just_fenced = faulty.filter(|id| !view.brokers.contains_key(id)).collect();
        for (&id, broker) in &mut view.brokers {
            if let Some(fault) = self.faults.get(&id) {
                broker.clone_from(fault);
            }
            if broker.status == BrokerStatus::Unreachable {
                let subject = format!("that broker {id} serves requests");
                (view.unverified).push(Unverified::new(Some(id), subject, &broker.reason));
            }
        }
        view
    }
}

fn lagging(
    cluster: &Cluster,
    quorum: &QuorumDescription,
    committed: Option<i64>,
) -> BTreeSet<BrokerId> {
    let brokers = cluster.brokers.keys().copied();
    brokers
        .filter(|&id| is_lagging(quorum, id, committed))
        .collect()
}

/// Reads a broker's metadata once one of the `slots`, if any, is free. A small request comes first,
/// so that the brokers that do not respond time out together instead of occupying the slots.
async fn observe_in_turn(
    broker: Admin,
    topics: TopicSelection,
    slots: Option<Arc<Semaphore>>,
) -> (Result<Cluster, ClientError>, Option<OwnedSemaphorePermit>) {
    let mut slot = None;
    if let Some(slots) = slots {
        if let Err(error) = list_brokers(&broker).await {
            return (Err(error), None);
        }
        slot = slots.acquire_owned().await.ok();
    }
    (observe(&broker, &topics).await, slot)
}

/// One Metadata response from each broker.
struct Round {
    /// The server that listed the brokers.
    origin: ServerAddress,
    /// At least one snapshot.
    snapshots: Snapshots,
    responded: BTreeSet<BrokerId>,
    failures: BTreeMap<BrokerId, Failure>,
}

impl Round {
    /// Asks every broker that any response lists, and for which `is_asked` returns true.
    async fn read(
        admin: &Admin,
        topics: &TopicSelection,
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
        let (cluster_id, mut listed) = (origin.id.clone(), origin.nodes.clone());
        let mut round = Self {
            origin: origin.server.clone(),
            snapshots: Snapshots::default(),
            responded: BTreeSet::new(),
            failures: BTreeMap::new(),
        };
        loop {
            listed.retain(|id, _| {
                is_asked(*id) && !round.responded.contains(id) && !round.failures.contains_key(id)
            });
            if listed.is_empty() {
                break;
            }
            let mut brokers = Brokers::new(admin, std::mem::take(&mut listed));
            brokers.timeout = timeout;
            let slots = (brokers.addresses.len() > MAX_CONCURRENT_READS)
                .then(|| Arc::new(Semaphore::new(MAX_CONCURRENT_READS)));
            let mut responses =
                brokers.spawn(|_, broker| observe_in_turn(broker, topics.clone(), slots.clone()));
            while let Some(joined) = responses.join_next().await {
                let (id, (response, _slot)) = joined.map_err(|_| ClientError::Stopped)?;
                match Failure::check(response, cluster_id.as_deref().unwrap_or_default()) {
                    Ok(cluster) => {
                        listed.extend(addresses(&cluster));
                        round.responded.insert(id);
                        round.snapshots.add(Some(id), cluster);
                    }
                    Err(failure) => drop(round.failures.insert(id, failure)),
                }
            }
        }
        if round.responded.is_empty() {
            // The bootstrap address may be the only one that this client can reach.
            admin.client.prefer(vec![round.origin.clone()]);
            round.snapshots.add(None, observe(admin, topics).await?);
        }
        Ok(round)
    }

    /// Merges the responses, and makes `admin` prefer the brokers that agree with the result.
    fn merge(
        &self,
        admin: &Admin,
        lagging: &BTreeSet<BrokerId>,
    ) -> (Cluster, BTreeSet<Difference>) {
        let merged = self.snapshots.merge(lagging);
        let (cluster, differences) = merged.expect("a round has at least one snapshot");
        let mut current = &self.responded - lagging;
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
}
