//! Tracks the results of liveness probes sent to a broker that is suspected to have failed.

use std::time::Duration;

use crate::Now;
use crate::runtime::{Probe, ProbeOutcome};

/// How long to wait after a refused liveness probe before sending a second probe to confirm it.
///
/// This is also the minimum wait before a disconnected broker is fenced. The wait gives the failure
/// detector time to notice when many brokers disconnect at once.
pub(super) const CONFIRMATION_DELAY: Duration = Duration::from_millis(30);
/// The response timeout for a liveness probe to a broker that has stopped fetching and
/// heartbeating.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Why a broker was fenced before its session expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The broker has no connection, and two consecutive probes were refused.
    ProbesRefused,
    /// The broker sent no fetch or heartbeat for the configured timeout, and then did not respond
    /// to a liveness probe.
    Unresponsive,
    /// The broker had no connection for the configured grace period, and cannot be probed.
    GraceExpired,
}

/// The schedule and results of the liveness probes sent to a broker since its last fetch or
/// heartbeat.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    in_flight: Option<u64>,
    next_probe: Now,
    backoff: Duration,
    /// The outcome of the latest probe, and when it was reported.
    latest: Option<(ProbeOutcome, Now)>,
    consecutive_refusals: u32,
    /// The time since which liveness probes have gone unanswered. It is the send time of the first
    /// such probe.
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

    /// Delays the broker's next liveness probe until at least `MIN_BACKOFF` after `now`.
    pub(super) fn postpone_probe(&mut self, now: Now) {
        self.next_probe = self.next_probe.max(now.after(MIN_BACKOFF));
    }

    /// Records the outcome of a liveness probe. A probe that started before the last call to
    /// `discard_evidence` is ignored.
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
            ProbeOutcome::Inconclusive | ProbeOutcome::Closed => self.discard_evidence(),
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

    /// Discards all probe results, including that of any probe in flight, so that a later decision
    /// to fence the broker needs new probes.
    pub(super) fn discard_evidence(&mut self) {
        self.in_flight = None;
        self.latest = None;
        self.consecutive_refusals = 0;
        self.unanswered_since = None;
    }

    /// Resets the probe results and the backoff when the broker makes contact or disconnects. The
    /// time of the next probe is not reset, so a broker that reconnects repeatedly cannot cause a
    /// flood of probes.
    pub(super) fn clear(&mut self) {
        self.discard_evidence();
        self.backoff = Duration::ZERO;
    }

    /// If the latest liveness probe ended with `outcome`, returns the time at which it finished.
    pub(super) fn finished_with(&self, outcome: ProbeOutcome) -> Option<Now> {
        let (latest, at) = self.latest?;
        (latest == outcome).then_some(at)
    }

    /// If the last two liveness probes were both refused, returns the time of the second refusal.
    pub(super) fn refused_at(&self) -> Option<Now> {
        self.finished_with(ProbeOutcome::Refused)
            .filter(|_| self.consecutive_refusals >= 2)
    }

    /// Returns the time at which to declare the broker unresponsive. Returns `None` if there is no
    /// unanswered probe.
    ///
    /// Two periods must pass in turn. First, the broker sends nothing for `silence`, counted from
    /// `last_contact` or its last probe response, whichever is later. Then a probe goes unanswered
    /// for `RESPONSE_TIMEOUT`.
    pub(super) fn unresponsive_at(&self, last_contact: Now, silence: Duration) -> Option<Now> {
        let silent_at = last_contact.max(self.last_response).after(silence);
        Some(
            silent_at
                .max(self.unanswered_since?)
                .after(RESPONSE_TIMEOUT),
        )
    }

    /// Extends the broker's response deadlines by `stall`, the time for which the controller itself
    /// was not running.
    pub(super) fn extend(&mut self, stall: Duration) {
        self.unanswered_since = self.unanswered_since.map(|at| at.after(stall));
        self.last_response = self.last_response.after(stall);
    }
}
