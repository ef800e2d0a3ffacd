//! Decides what it means that a broker did not respond to this client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_net::{Cause, NetError};
use klamm_plan::{BrokerState, BrokerStatus, Cluster};
use klamm_protocol::BrokerId;
use klamm_security::SecurityError;
use tokio::time::Instant;

use super::brokers::Brokers;
use super::quorum::{QuorumWatch, describe, fetch_age, find_replica};
use crate::leadership::{Poller, observe};
use crate::{Admin, ClientError, QuorumDescription, TopicSelection};

pub(crate) async fn list_brokers(admin: &Admin) -> Result<Cluster, ClientError> {
    observe(admin, &TopicSelection::Named(Vec::new())).await
}

/// Describes why a request to one broker failed.
pub(crate) fn failure_reason(error: &ClientError) -> String {
    Failure::new(error).reason
}

/// A broker's failure to respond.
pub(super) struct Failure {
    symptom: Symptom,
    pub(super) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Symptom {
    /// The broker's port accepted the connection, but no response arrived.
    NoResponse,
    /// The broker's host refused or closed the connection.
    Refused,
    /// The connection attempt timed out, as behind a firewall that drops packets.
    NoConnection,
    /// The error can be due to the client's own network, DNS or credentials.
    NoAccess,
    /// The response may have come from another server than the broker.
    Misdirected,
    /// One side rejected the other's certificate or TLS parameters.
    Tls,
}

/// What the quorum shows about a broker that did not respond.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Liveness {
    /// The broker still fetches the metadata log.
    Alive,
    /// The broker is fenced, or has stopped fetching the metadata log.
    Dead,
    /// The times of the broker's fetches could not be read, as in ZooKeeper mode.
    Unknown,
}

impl Failure {
    pub(super) fn misdirected(reason: String) -> Self {
        let symptom = Symptom::Misdirected;
        Self { symptom, reason }
    }

    /// Whether the broker accepted the request, and did not respond in time.
    pub(super) fn is_timeout(&self) -> bool {
        self.symptom == Symptom::NoResponse
    }

    /// Whether the broker's host refused or closed the connection.
    pub(super) fn is_refusal(&self) -> bool {
        self.symptom == Symptom::Refused
    }

    /// Returns the broker's fault if its TLS handshake was rejected. The caller must have reached
    /// another broker, which rules out this client's own settings.
    pub(super) fn tls_fault(&self) -> Option<BrokerState> {
        let is_rejected = self.symptom == Symptom::Tls;
        is_rejected.then(|| BrokerState::new(BrokerStatus::TlsFailed, &self.reason))
    }

    pub(super) fn new(error: &ClientError) -> Self {
        let symptom = match error {
            ClientError::GaveUp {
                last: Some(last), ..
            } => return Self::new(last),
            ClientError::Blocked { .. } => Symptom::NoResponse,
            ClientError::Net(NetError { cause, .. }) => match cause {
                Cause::Timeout { .. } => Symptom::NoResponse,
                Cause::ConnectTimeout { .. } => Symptom::NoConnection,
                Cause::Refused | Cause::Closed { .. } | Cause::Io(_) => Symptom::Refused,
                Cause::Security(SecurityError::Tls(_)) => Symptom::Tls,
                _ => Symptom::NoAccess,
            },
            _ => Symptom::NoAccess,
        };

        // The advice after the semicolon is for a mistyped bootstrap address.
        let text = error.to_string();
        let reason = text.split("; ").next().unwrap_or_default().to_owned();
        Self { symptom, reason }
    }

    /// Combines the symptom with what the quorum shows.
    fn into_state(self, liveness: Liveness) -> BrokerState {
        use Symptom::{Misdirected, NoAccess, NoConnection, NoResponse, Refused, Tls};

        let status = match (liveness, self.symptom) {
            (Liveness::Alive, NoResponse) => BrokerStatus::Hung,
            (Liveness::Alive, Refused | NoConnection | NoAccess | Misdirected | Tls) => {
                BrokerStatus::Unreachable
            }
            (Liveness::Dead, _) => BrokerStatus::Silent,
            // This client's own network or settings can cause these symptoms.
            (Liveness::Unknown, NoConnection | NoAccess | Misdirected | Tls) => {
                BrokerStatus::Unreachable
            }
            (Liveness::Unknown, NoResponse | Refused) => BrokerStatus::Silent,
        };

        let mut state = BrokerState::new(status, self.reason);
        state.is_misdirected = self.symptom == Misdirected;
        state.is_refusing = self.symptom == Refused;
        state.is_timing_out = self.symptom == NoConnection;
        state.is_unconfirmed = liveness != Liveness::Dead;
        state
    }
}

/// Reads the quorum and then calls [`classify`].
pub(super) async fn diagnose(
    brokers: &Brokers<'_>,
    failures: BTreeMap<BrokerId, Failure>,
) -> BTreeMap<BrokerId, BrokerState> {
    if failures.is_empty() {
        return BTreeMap::new();
    }

    let forwarder = brokers.forwarder();
    let quorum = describe(&forwarder).await.and_then(Result::ok);
    classify(
        &forwarder,
        brokers.timeout,
        quorum.as_ref(),
        failures,
        |_| true,
    )
    .await
}

/// Watches the quorum until each failed broker has fetched the metadata log again, which shows it
/// to be alive, has not done so for `timeout`, or is fenced. `earlier` is a recent state of the
/// quorum.
///
/// A broker that has crashed and restarted also fetches, but refuses connections and stays in its
/// ISRs until its previous session expires. If a broker `may_be_restarting`, a refusal is therefore
/// watched for twice the timeout, which exceeds Kafka's default session timeout.
pub(super) async fn classify(
    forwarder: &Admin,
    timeout: Duration,
    earlier: Option<&QuorumDescription>,
    mut failures: BTreeMap<BrokerId, Failure>,
    may_be_restarting: impl Fn(BrokerId) -> bool,
) -> BTreeMap<BrokerId, BrokerState> {
    // Before Kafka 3.3, DescribeQuorum has no timestamps.
    let mut has_timestamps = earlier.is_some_and(|quorum| quorum.time_ms().is_some());

    let started = Instant::now();
    let mut poller = Poller::new(2 * timeout);
    let mut watch = QuorumWatch::default();
    let mut has_fetched = BTreeSet::new();
    let mut states = BTreeMap::new();

    while has_timestamps && !failures.is_empty() && poller.tick().await {
        let Some(Ok(quorum)) = describe(forwarder).await else {
            has_timestamps = false;
            break;
        };
        let since = watch.start_ms(&quorum);
        let listed = list_brokers(forwarder).await;

        for (id, failure) in std::mem::take(&mut failures) {
            let replica = find_replica(&quorum, id);
            if replica.is_some_and(|replica| replica.last_fetch_ms > since) {
                has_fetched.insert(id);
            }

            let is_fenced = listed
                .as_ref()
                .is_ok_and(|cluster| !cluster.brokers.contains_key(&id));
            let silence = replica
                .and_then(|replica| fetch_age(&quorum, replica))
                .unwrap_or_else(|| started.elapsed());
            let may_have_restarted = failure.symptom == Symptom::Refused && may_be_restarting(id);

            if is_fenced || silence >= timeout {
                states.insert(id, failure.into_state(Liveness::Dead));
            } else if has_fetched.contains(&id) && !may_have_restarted {
                states.insert(id, failure.into_state(Liveness::Alive));
            } else {
                failures.insert(id, failure);
            }
        }
    }

    for (id, failure) in failures {
        let liveness = if has_fetched.contains(&id) {
            Liveness::Alive
        } else if has_timestamps {
            Liveness::Dead
        } else {
            Liveness::Unknown
        };
        states.insert(id, failure.into_state(liveness));
    }

    states
}
