//! Liveness probes, which the controller sends to broker listeners.
//!
//! A connection that a firewall refuses looks the same as one to a crashed broker. The controller
//! therefore checks in advance that it can reach a listener. A failed probe counts against a broker
//! only if that listener has recently responded. Standby controllers run the same checks, so that
//! they can rely on probes as soon as they become active.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster, Endpoint};
use klamm_protocol::BrokerId;

use super::Output;
use super::output::Outbox;
use crate::Now;

/// The initial retry backoff after a broker's listener fails a reachability check. An Apache Kafka
/// broker opens its listeners only after it is unfenced, so the first checks often fail.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// How often the controller rechecks that a broker's listener is reachable. The check is repeated
/// because firewall rules can change.
const REVALIDATION_INTERVAL: Duration = Duration::from_secs(60);
/// The number of consecutive failed reachability checks after which a broker's listeners are
/// reported as unreachable.
const REPORTED_FAILURES: u32 = 9;

/// A liveness probe: the controller connects to a broker's listener and waits for a Kafka or TLS
/// response. The probe does not authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub(super) id: u64,
    /// The broker to probe.
    pub broker: BrokerId,
    /// The listener to connect to.
    pub endpoint: Endpoint,
}

impl Probe {
    /// The I/O timeout of a probe, after which the caller must report [`ProbeOutcome::Unanswered`].
    /// This timeout only frees the probe's resources. Fencing decisions use a separate, shorter
    /// timeout.
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// The probes that a controller tries, in order, until one of them reaches the broker.
    pub fn for_listeners(broker: &Broker) -> impl Iterator<Item = Self> {
        let id = broker.id;
        endpoints(broker).into_iter().map(move |endpoint| Self {
            id: 0,
            broker: id,
            endpoint,
        })
    }

    /// Whether the listener expects a TLS handshake rather than a Kafka request.
    pub fn uses_tls(&self) -> bool {
        uses_tls(&self.endpoint)
    }
}

/// The listeners that can be probed, the preferred one first.
fn endpoints(broker: &Broker) -> Vec<Endpoint> {
    let usable = broker.listeners.values().filter(|it| it.port != 0);
    let mut endpoints: Vec<_> = usable.cloned().collect();
    // A proxy that terminates TLS responds even when the broker is down.
    endpoints.sort_by_key(uses_tls);
    endpoints
}

/// Whether the security protocol is SSL or SASL_SSL.
fn uses_tls(endpoint: &Endpoint) -> bool {
    matches!(endpoint.security_protocol, 1 | 3)
}

/// The result of a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProbeOutcome {
    /// The listener sent an ApiVersions response or a TLS record.
    Answered,
    /// The connection was refused.
    Refused,
    /// The probe timed out, or the host is unreachable.
    Unanswered,
    /// The probe failed for a reason that says nothing about the broker, such as a DNS error.
    Inconclusive,
    /// The connection was accepted, and closed without a response. A proxy does this for a broker
    /// that has exited, and so does a live broker at its connection limit.
    Closed,
}

/// Creates probes, and tracks which listener of each unfenced broker responds to them.
#[derive(Debug, Default)]
pub(super) struct Probes {
    last_id: u64,
    brokers: BTreeMap<BrokerId, Validation>,
}

#[derive(Debug)]
struct Validation {
    epoch: BrokerEpoch,
    /// The broker's listeners. The first is the one to probe.
    endpoints: Vec<Endpoint>,
    is_valid: bool,
    failures: u32,
    in_flight: Option<u64>,
    due: Now,
}

impl Validation {
    fn new(broker: &Broker, now: Now) -> Self {
        Self {
            epoch: broker.epoch,
            endpoints: endpoints(broker),
            is_valid: false,
            failures: 0,
            in_flight: None,
            due: now,
        }
    }

    fn deadline(&self) -> Option<Now> {
        (self.in_flight.is_none() && !self.endpoints.is_empty()).then_some(self.due)
    }

    fn probe(&self, broker: BrokerId, last_id: &mut u64) -> Probe {
        *last_id += 1;
        Probe {
            id: *last_id,
            broker,
            endpoint: self.endpoints[0].clone(),
        }
    }
}

impl Probes {
    /// Starts the reachability checks that are due. Each check probes one listener of an unfenced
    /// broker. A check is postponed if `should_probe` returns false for the broker. Earlier results
    /// are discarded for brokers that were fenced or have registered again.
    pub(super) fn validate<T>(
        &mut self,
        cluster: &Cluster,
        should_probe: impl Fn(&Broker) -> bool,
        outbox: &mut Outbox<T>,
        now: Now,
    ) {
        self.brokers.retain(|id, validation| {
            let broker = cluster.broker(*id);
            broker.is_some_and(|broker| !broker.fenced && broker.epoch == validation.epoch)
        });
        for broker in cluster.brokers().filter(|broker| !broker.fenced) {
            let entry = self.brokers.entry(broker.id);
            let validation = entry.or_insert_with(|| Validation::new(broker, now));
            if validation.deadline().is_none_or(|due| now < due) {
                continue;
            }
            if should_probe(broker) {
                let probe = validation.probe(broker.id, &mut self.last_id);
                validation.in_flight = Some(probe.id);
                outbox.push(Output::Probe(probe));
            } else {
                validation.due = now.after(MIN_BACKOFF);
            }
        }
    }

    /// Records the outcome of a probe that `validate` started to check a listener's reachability.
    /// Any other probe is ignored.
    pub(super) fn finished<T>(
        &mut self,
        probe: &Probe,
        outcome: ProbeOutcome,
        outbox: &mut Outbox<T>,
        now: Now,
    ) {
        let validation = self.brokers.get_mut(&probe.broker);
        let Some(validation) = validation.filter(|it| it.in_flight == Some(probe.id)) else {
            return;
        };
        validation.in_flight = None;
        if outcome == ProbeOutcome::Answered {
            if !validation.is_valid {
                outbox.push(Output::ListenerValidated(probe.broker));
            }
            (validation.is_valid, validation.failures) = (true, 0);
            validation.due = now.after(REVALIDATION_INTERVAL);
        } else {
            let backoff = MIN_BACKOFF * 2u32.saturating_pow(validation.failures);
            validation.due = now.after(backoff.min(REVALIDATION_INTERVAL));
            validation.is_valid = false;
            validation.failures += 1;
            validation.endpoints.rotate_left(1);
            if validation.failures == REPORTED_FAILURES {
                outbox.push(Output::ListenersUnreachable(probe.broker));
            }
        }
    }

    /// Creates a liveness probe for the broker. Returns `None` unless one of its listeners passed
    /// the latest reachability check.
    pub(super) fn probe(&mut self, broker: &Broker) -> Option<Probe> {
        let validation = self.brokers.get(&broker.id)?;
        let is_usable = validation.is_valid && validation.epoch == broker.epoch;
        is_usable.then(|| validation.probe(broker.id, &mut self.last_id))
    }

    /// The time at which the next reachability check of a broker's listener is due.
    pub(super) fn deadline(&self) -> Option<Now> {
        self.brokers.values().filter_map(Validation::deadline).min()
    }
}
