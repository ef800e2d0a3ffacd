//! Decides what it means that a broker did not respond to this client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_net::{Cause, NetError};
use klamm_plan::{BrokerState, BrokerStatus, Cluster};
use klamm_protocol::BrokerId;
use klamm_security::SecurityError;
use tokio::time::Instant;

use super::brokers::Brokers;
use super::quorum::{describe, fetch_age, find_replica};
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
    /// The error can be due to the client's own network, DNS or credentials.
    NoAccess,
    /// The response may have come from another server than the broker.
    Misdirected,
    /// One side rejected the other's certificate or TLS parameters.
    Tls,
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

    /// Returns the broker's fault if its TLS handshake was rejected. The caller must have reached
    /// another broker, which rules out this client's own settings.
    pub(super) fn tls_fault(&self) -> Option<BrokerState> {
        (self.symptom == Symptom::Tls)
            .then(|| BrokerState::new(BrokerStatus::TlsFailed, &self.reason))
    }

    pub(super) fn new(error: &ClientError) -> Self {
        let symptom = match error {
            ClientError::GaveUp {
                last: Some(last), ..
            } => return Self::new(last),
            ClientError::Blocked { .. } => Symptom::NoResponse,
            ClientError::Net(NetError { cause, .. }) => match cause {
                Cause::Timeout { .. } => Symptom::NoResponse,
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

    /// `is_alive` is whether the broker fetches the metadata log, or `None` if that is unknown.
    fn into_state(self, is_alive: Option<bool>) -> BrokerState {
        let status = match (is_alive, self.symptom) {
            (Some(true), Symptom::NoResponse) => BrokerStatus::Hung,
            (Some(true), _) | (None, Symptom::NoAccess | Symptom::Misdirected | Symptom::Tls) => {
                BrokerStatus::Unreachable
            }
            (Some(false) | None, _) => BrokerStatus::Silent,
        };
        let mut state = BrokerState::new(status, self.reason);
        state.is_misdirected = self.symptom == Symptom::Misdirected;
        state.is_refusing = self.symptom == Symptom::Refused;
        state.is_unconfirmed = is_alive != Some(false);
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
/// to be alive, has not done so for `timeout`, or is fenced. `earlier` is a recent state of the quorum.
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
    let mut states = BTreeMap::new();
    // Before Kafka 3.3, DescribeQuorum has no timestamps.
    let mut can_tell = earlier.is_some_and(|quorum| quorum.time_ms().is_some());
    let (started, mut poller) = (Instant::now(), Poller::new(2 * timeout));
    // The leader's epoch and time when the watch began. Another leader has another clock.
    let mut start = None;
    let mut fetching = BTreeSet::new();
    while can_tell && !failures.is_empty() && poller.tick().await {
        let Some(Ok(quorum)) = describe(forwarder).await else {
            can_tell = false;
            break;
        };
        let since = match start {
            Some((epoch, since)) if epoch == quorum.leader_epoch => since,
            _ => start.insert((quorum.leader_epoch, quorum.time_ms())).1,
        };
        let listed = list_brokers(forwarder).await;
        for (id, failure) in std::mem::take(&mut failures) {
            let replica = find_replica(&quorum, id);
            let is_fenced = listed
                .as_ref()
                .is_ok_and(|it| !it.brokers.contains_key(&id));
            if replica.is_some_and(|it| it.last_fetch_ms > since) {
                fetching.insert(id);
            }
            let age = replica.and_then(|it| fetch_age(&quorum, it));
            let is_watched = failure.symptom == Symptom::Refused && may_be_restarting(id);
            if is_fenced || age.unwrap_or_else(|| started.elapsed()) >= timeout {
                states.insert(id, failure.into_state(Some(false)));
            } else if fetching.contains(&id) && !is_watched {
                states.insert(id, failure.into_state(Some(true)));
            } else {
                failures.insert(id, failure);
            }
        }
    }
    for (id, failure) in failures {
        let is_alive = fetching.contains(&id);
        states.insert(
            id,
            failure.into_state((can_tell || is_alive).then_some(is_alive)),
        );
    }
    states
}
