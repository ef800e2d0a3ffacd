//! Finds the brokers with current metadata, in [rounds](Round) that are repeated until transient
//! disagreements are resolved. The topics are then read once, from the most advanced broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Cluster, Difference, Subject, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::time::sleep_until;

use super::brokers::{Brokers, addresses, evidence_timeout, forwarder, pinned};
use super::liveness::{Failure, classify};
use super::quorum::{describe, describe_through_any, fetch_age, find_replica, is_lagging};
use super::round::{Method, Round};
use crate::leadership::read::metadata::observe;
use crate::raw::Deadline;
use crate::{Admin, ClientError, QuorumDescription, TopicSelection};

/// How long [`observe_merged`] waits for a broker. Its result is only displayed.
const DISPLAY_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the metadata is read again. It doubles up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How often a broker must disagree before it is stale. In a large cluster, one round can take the
/// whole timeout, and an ISR that keeps changing can differ twice by chance.
const MIN_ROUNDS: usize = 4;

/// How far a broker's offset may stay below the quorum's high watermark. Brokers learn of a commit
/// late, and an idle controller writes this many records in ten seconds.
pub(super) const MAX_UNPUBLISHED: i64 = 20;

/// How often the topics are requested from the most advanced broker.
const MAX_ATTEMPTS: u32 = 3;

/// Like [`observe`], but asks all brokers, so that a stale one cannot distort the
/// result. It needs no permission. The second value says what is missing from the result.
///
/// Afterwards, `admin` prefers the brokers with current metadata.
pub async fn observe_merged(
    admin: &Admin,
    topics: &TopicSelection,
) -> Result<(Cluster, Vec<Unverified>), ClientError> {
    let (cluster, round) = read_for_display(admin, topics).await?;

    let mut unverified = Vec::new();
    for (id, failure) in round.failures {
        if cluster.brokers.contains_key(&id) {
            let subject = format!("that broker {id} has the same metadata");
            unverified.push(Unverified::new(Some(id), subject, failure.reason));
        }
    }

    let count = cluster
        .partitions()
        .filter(|(.., partition)| partition.has_unlisted_leader())
        .count();
    if count > 0 {
        let subject = format!("the leaders of {count} of the partitions shown as leaderless");
        let reason = "they lack the listener to which this client is connected";
        unverified.push(Unverified::new(None, subject, reason));
    }

    Ok((cluster, unverified))
}

/// Returns the most recent metadata that one round shows, without waiting for any broker to catch
/// up, and that round.
async fn read_for_display(
    admin: &Admin,
    topics: &TopicSelection,
) -> Result<(Cluster, Round), ClientError> {
    let timeout = evidence_timeout(admin).min(DISPLAY_TIMEOUT);
    let mut method = Method::Offsets;

    loop {
        let round = Round::read(admin, topics, method, timeout, |_| true).await?;
        let (mut cluster, differences) = round.merge(admin, &BTreeSet::new());

        if let Some((source, _)) = round.source() {
            // A broker that the majority contradicts may have the offsets of a lost metadata log.
            let is_contradicted = !cluster.brokers.contains_key(&source)
                || differences
                    .iter()
                    .any(|difference| difference.broker() == source);
            if is_contradicted {
                method = Method::Comparison;
                continue;
            }

            // This makes `admin` read the topics from one of the most advanced brokers.
            round.merge(admin, &round.below(round.highest_offset()));
            cluster = observe(admin, topics).await?;
        } else if !differences.is_empty() {
            let mut brokers = Brokers::new(admin, BTreeMap::new());
            brokers.timeout = timeout / 2;

            if let Some(Ok(quorum)) = describe(&brokers.forwarder()).await {
                let lagging = lagging(&cluster, &quorum, quorum.high_watermark);
                (cluster, _) = round.merge(admin, &lagging);
            }
        }

        return Ok((cluster, round));
    }
}

/// Reads the metadata, and finds the brokers that are stale or do not respond.
pub(super) struct MetadataReader<'a> {
    admin: &'a Admin,
    topics: TopicSelection,
    method: Method,
    /// The brokers that are not asked again.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The brokers that an earlier view has shown to be unreachable rather than restarting.
    pub(super) unreachable: BTreeSet<BrokerId>,
    /// The latest state of the quorum. `None` in ZooKeeper mode, and before the first read.
    pub(super) quorum: Option<Result<QuorumDescription, ClientError>>,
}

impl<'a> MetadataReader<'a> {
    pub(super) fn new(admin: &'a Admin, topics: TopicSelection) -> Self {
        Self {
            admin,
            topics,
            method: Method::Offsets,
            faults: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            quorum: None,
        }
    }

    pub(super) async fn read(&mut self) -> Result<View, ClientError> {
        let mut attempts = 0;
        loop {
            let Some((round, merged)) = self.converge().await? else {
                self.method = Method::Comparison;
                continue;
            };

            // A comparison has read the topics already.
            let Some((_, source)) = round.source() else {
                return Ok(self.view(merged, &round));
            };

            // A failure counts against no broker, because a large response takes time to build.
            attempts += 1;
            let source = pinned(self.admin, source, attempts * evidence_timeout(self.admin));
            match observe(&source, &self.topics).await {
                Ok(cluster) if self.is_covered_by(&round, &cluster) => {
                    return Ok(self.view(cluster, &round));
                }
                _ if attempts < MAX_ATTEMPTS => {}
                Ok(_) => self.method = Method::Comparison,
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether `round` has evidence about all brokers of `cluster`. A broker that has been unfenced
    /// since would otherwise count as responding.
    fn is_covered_by(&self, round: &Round, cluster: &Cluster) -> bool {
        let is_tested = |id| round.responded.contains_key(&id) || self.faults.contains_key(&id);
        cluster.id == round.cluster_id && addresses(cluster).all(|(id, _)| is_tested(id))
    }

    /// Repeats rounds until every broker is current or has a fault. Returns the last round and its
    /// merged responses, or `None` if the brokers' offsets are in doubt.
    async fn converge(&mut self) -> Result<Option<(Round, Cluster)>, ClientError> {
        let admin = self.admin;
        let timeout = evidence_timeout(admin);
        let forwarder = forwarder(admin);

        let mut round = self.read_round().await?;
        let first_offsets = round.offsets.clone();
        let highest = round.highest_offset();
        let (mut cluster, mut differences) = round.merge(admin, &round.below(highest));
        self.refresh_quorum(&round).await;

        // A broker must have fetched the metadata log up to `committed`, and published it up to
        // `target`. Both are fixed, so that a broker that keeps up with a growing log reaches them.
        let committed = self.high_watermark();
        let target = highest.max(committed.map(|offset| offset - MAX_UNPUBLISHED));
        let mut behind = self.lagging(&cluster, committed);
        let mut unpublished = round.below(target);

        let deadline = Deadline::after(timeout);
        let mut pause = FIRST_PAUSE;
        for rounds in 1.. {
            let mut failures = std::mem::take(&mut round.failures);
            failures.retain(|id, _| cluster.brokers.contains_key(id));
            unpublished.retain(|id| cluster.brokers.contains_key(id));

            let is_current = differences.is_empty()
                && unpublished.is_empty()
                && behind.iter().all(|id| self.is_faulty(*id));
            let has_waited_enough = deadline.is_over() && rounds >= MIN_ROUNDS;

            // A failure took time to establish, during which the broker may have been fenced.
            if failures.is_empty() && (is_current || has_waited_enough) {
                break;
            }

            self.record_failures(&forwarder, &round, failures).await;
            self.record_cut_off(&behind, timeout);
            sleep_until(deadline.within(pause)).await;
            pause = (2 * pause).min(MAX_PAUSE);

            // The quorum comes first, so that the metadata is at least as recent as it shows.
            self.refresh_quorum(&round).await;
            behind = self.lagging(&cluster, committed);
            round = self.read_round().await?;
            unpublished = round.below(target);

            // Only a difference that every round shows counts.
            let (merged, latest) = round.merge(admin, &(&behind | &unpublished));
            differences.retain(|difference| latest.contains(difference));
            cluster = merged;
        }

        // A proxy may cache ApiVersions, and a broker may have the offsets of a lost metadata log.
        // A missed target therefore counts only if it is committed, and a broker has reached it.
        let is_target_proven = target <= self.high_watermark().min(round.highest_offset());
        if !unpublished.is_empty() && !is_target_proven {
            // Neither explains an offset that does not change while others advance. A comparison
            // would miss that broker, because it publishes a change before it waits for its disk.
            let stuck = &unpublished & &round.left_behind(&first_offsets);
            self.record_stale(&stuck, &BTreeSet::new(), timeout);
            return Ok(None);
        }

        self.record_stale(&(&behind | &unpublished), &differences, timeout);
        Ok(Some((round, cluster)))
    }

    /// Finds the status of each broker that did not respond in `round`.
    async fn record_failures(
        &mut self,
        forwarder: &Admin,
        round: &Round,
        mut failures: BTreeMap<BrokerId, Failure>,
    ) {
        // If only the bootstrap address works, this client's network or settings are the cause.
        let has_reached_others = !round.responded.is_empty();

        if has_reached_others {
            for (&id, failure) in &failures {
                if let Some(fault) = failure.tls_fault() {
                    self.faults.insert(id, fault);
                }
            }
            failures.retain(|id, _| !self.faults.contains_key(id));
        }

        let timeout = evidence_timeout(self.admin);
        let may_be_restarting = |id| has_reached_others && !self.unreachable.contains(&id);
        let quorum = self.description();
        let states = classify(forwarder, timeout, quorum, failures, may_be_restarting).await;
        self.faults.extend(states);
    }

    async fn read_round(&self) -> Result<Round, ClientError> {
        let timeout = evidence_timeout(self.admin);
        let is_asked = |id| !self.faults.contains_key(&id);
        Round::read(self.admin, &self.topics, self.method, timeout, is_asked).await
    }

    fn high_watermark(&self) -> Option<i64> {
        self.description()?.high_watermark
    }

    /// Does nothing after an error, because each attempt would take as long again.
    async fn refresh_quorum(&mut self, round: &Round) {
        if !matches!(self.quorum, Some(Err(_))) {
            let brokers = Brokers::new(self.admin, round.responded.clone());
            self.quorum = describe_through_any(&brokers).await;
        }
    }

    pub(super) fn description(&self) -> Option<&QuorumDescription> {
        self.quorum.as_ref()?.as_ref().ok()
    }

    fn lagging(&self, cluster: &Cluster, committed: Option<i64>) -> BTreeSet<BrokerId> {
        let quorum = self.description();
        quorum.map_or_else(BTreeSet::new, |quorum| lagging(cluster, quorum, committed))
    }

    fn is_faulty(&self, id: BrokerId) -> bool {
        self.faults
            .get(&id)
            .is_some_and(|broker| !broker.status.is_usable())
    }

    /// Avoids waiting for the brokers that have not fetched the metadata log for `timeout` already.
    fn record_cut_off(&mut self, behind: &BTreeSet<BrokerId>, timeout: Duration) {
        for &id in behind {
            let age = self
                .description()
                .and_then(|quorum| fetch_age(quorum, find_replica(quorum, id)?));

            if let Some(age) = age
                && age >= timeout
                && !self.is_faulty(id)
            {
                let age = klamm_net::seconds(age);
                let reason = format!("it has not fetched the metadata log for {age}");
                self.faults
                    .insert(id, BrokerState::new(BrokerStatus::Stale, reason));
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

        // A broker that is faulty already keeps the evidence for that.
        for (id, reason) in reasons {
            if !self.is_faulty(id) {
                let state = BrokerState::new(BrokerStatus::Stale, reason);
                self.faults.insert(id, state);
            }
        }
    }

    fn view(&self, cluster: Cluster, round: &Round) -> View {
        let mut view = View::new(cluster);
        view.round_trip = round.round_trip();
        view.unlisted = view.cluster.unlisted_brokers();
        view.uses_zookeeper = self.admin.client.pool().has_zookeeper_broker();

        let faulty = self.faults.keys().copied();
        view.just_fenced = faulty.filter(|id| !view.brokers.contains_key(id)).collect();

        for (&id, broker) in &mut view.brokers {
            if let Some(fault) = self.faults.get(&id) {
                broker.clone_from(fault);
            }
            if broker.status == BrokerStatus::Unreachable {
                let subject = Subject::ServesRequests(id);
                view.unverified
                    .push(Unverified::new(Some(id), subject, &broker.reason));
            }
        }

        view.judge_timeouts();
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
