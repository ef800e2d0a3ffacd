//! Collects the evidence against one suspect broker.

use std::time::Duration;

use crate::Now;
use crate::runtime::{Probe, ProbeOutcome};

/// The interval between a refused probe and the one that confirms it. It is also the minimum time
/// before any decision, so that brokers that disconnect together are seen together.
pub(super) const CONFIRMATION_DELAY: Duration = Duration::from_millis(30);
/// How long a silent broker has to respond to a probe.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Why a broker was fenced before its session expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The broker has no connection, and two consecutive probes were refused.
    ProbesRefused,
    /// The broker was silent for the silence timeout, and then did not respond to a probe.
    Unresponsive,
    /// The broker had no connection for the configured grace period, and cannot be probed.
    GraceExpired,
}

/// The probes of a broker since its last fetch or heartbeat.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    in_flight: Option<u64>,
    next_probe: Now,
    backoff: Duration,
    /// The outcome of the latest probe, and when it was reported.
    latest: Option<(ProbeOutcome, Now)>,
    consecutive_refusals: u32,
    /// When the first of the consecutive probes without a response was sent.
    unanswered_since: Option<Now>,
    last_response: Now,
}

impl Suspicion {
    /// When the next probe may start; `None` while one is in flight.
    pub(super) fn next_probe(&self) -> Option<Now> {
        self.in_flight.is_none().then_some(self.next_probe)
    }

    pub(super) fn probe_started(&mut self, probe: &Probe, now: Now) {
        self.in_flight = Some(probe.id);
        self.unanswered_since.get_or_insert(now);
        self.postpone_probe(now);
    }

    /// Ensures that the next probe does not start immediately.
    pub(super) fn postpone_probe(&mut self, now: Now) {
        self.next_probe = self.next_probe.max(now.after(MIN_BACKOFF));
    }

    /// Records a probe's outcome, unless the probe belongs to evidence that was discarded.
    pub(super) fn probe_finished(&mut self, probe: &Probe, outcome: ProbeOutcome, now: Now) {
        if self.in_flight.take_if(|id| *id == probe.id).is_some() {
            self.record(outcome, now);
        }
    }

    pub(super) fn record(&mut self, outcome: ProbeOutcome, now: Now) {
        match outcome {
            ProbeOutcome::Answered => {
                self.discard_evidence();
                self.last_response = now;
            }
            ProbeOutcome::Inconclusive => self.discard_evidence(),
            ProbeOutcome::Refused => self.consecutive_refusals += 1,
            ProbeOutcome::Unanswered => self.consecutive_refusals = 0,
        }
        self.latest = Some((outcome, now));
        match self.consecutive_refusals {
            1 => self.next_probe = now.after(CONFIRMATION_DELAY),
            _ => self.back_off(now),
        }
    }

    fn back_off(&mut self, now: Now) {
        self.backoff = (self.backoff * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        self.next_probe = now.after(self.backoff);
    }

    /// Discards the evidence, so that a later decision needs new probes.
    pub(super) fn discard_evidence(&mut self) {
        self.in_flight = None;
        self.latest = None;
        self.consecutive_refusals = 0;
        self.unanswered_since = None;
    }

    /// Clears the suspicion. The time of the next probe is kept, which limits the rate of probes to
    /// a broker whose connections flap.
    pub(super) fn clear(&mut self) {
        self.discard_evidence();
        self.backoff = Duration::ZERO;
    }

    /// When the latest probe finished, if it had this outcome.
    pub(super) fn finished_with(&self, outcome: ProbeOutcome) -> Option<Now> {
        let (latest, at) = self.latest?;
        (latest == outcome).then_some(at)
    }

    /// When a refusal was confirmed by a second one.
    pub(super) fn refused_at(&self) -> Option<Now> {
        self.finished_with(ProbeOutcome::Refused)
            .filter(|_| self.consecutive_refusals >= 2)
    }

    /// When the broker counts as unresponsive. A response to a probe interrupts its silence.
    pub(super) fn unresponsive_at(&self, last_contact: Now, silence: Duration) -> Option<Now> {
        let silent_at = last_contact.max(self.last_response).after(silence);
        Some(
            silent_at
                .max(self.unanswered_since?)
                .after(RESPONSE_TIMEOUT),
        )
    }

    /// Excludes a controller stall from the time that the broker has had to respond.
    pub(super) fn extend(&mut self, stall: Duration) {
        self.unanswered_since = self.unanswered_since.map(|at| at.after(stall));
        self.last_response = self.last_response.after(stall);
    }
}
