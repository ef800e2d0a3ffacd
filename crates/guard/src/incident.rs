//! Orders the actions on a live broker, which is frozen or has a hung disk.
//!
//! ```text
//!               +--------------- freeze ----------------+
//!               |                                       v
//! Observing -> Waiting -> Pausing -> Paused -------> Resetting -> fence
//!     ^                      |          |               |
//!     +------ resume --------+----------+---------------+
//! ```
//!
//! Guards do not coordinate. But a guard fences its broker only if the peers have responded since
//! that broker stopped responding. Of two guards that act at the same time, at least one therefore
//! sees that the other's broker is out. The stagger lets the first of them succeed.
//!
//! Pausing a combined node also stops a voter. The other voters must be a caught-up majority before
//! the pause, again after it, and for as long as it lasts.
//!
//! The guard sends at most two heartbeats for one fault.
//!
//! A paused broker is resumed early if the guard itself stalls. It is also resumed after 5 s
//! without a confirmed fencing, or on a combined node without a majority of other voters.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use crate::context::Context;
use crate::evidence::MAX_AGE;
use crate::{
    Action, Decision, Event, Evidence, Fault, ProcessState, Refusal, Responsiveness, Resumption,
};

/// How long the guard waits for responses, or for a pause to take effect.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);
/// How long a heartbeat may take to show in the metadata.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// The most heartbeats for one fault.
const MAX_HEARTBEATS: u8 = 2;
/// The most pauses of a combined node for one fault.
const MAX_VOTER_PAUSES: usize = 2;
/// How long a broker stays paused without metadata that shows it fenced, or a combined node without
/// a majority of other voters. This outlasts a controller failover, but not the broker's session.
const MAX_UNCONFIRMED: Duration = Duration::from_secs(5);

/// A freeze or a hung disk, from its first evidence to its end.
#[derive(Debug)]
pub(crate) struct Incident {
    phase: Phase,
    report: Report,
    opened_at: Duration,
    /// Whether something else has taken control of the process.
    is_overridden: bool,
    /// Whether the evidence has been complete at any time.
    was_proven: bool,
    was_reset: bool,
    pauses: usize,
    /// Whether the latest pause stopped the active controller.
    was_active: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The evidence is incomplete.
    Observing,
    /// The guard acts once reads from this time or later show that it is safe.
    Waiting(Duration),
    /// The guard has asked for a pause at this time.
    Pausing(Duration),
    /// The guard has seen the process stopped at this time, and checks the peers again.
    Paused(Duration),
    /// The guard has been resetting connections since this time.
    Resetting(Duration),
    /// A dry run has reported its actions.
    Reported,
}

/// What the guard has sent and reported for one fault.
#[derive(Debug)]
pub(crate) struct Report {
    evidence: Evidence,
    refusals: Vec<Discriminant<Refusal>>,
    heartbeats: u8,
    last_heartbeat: Option<Duration>,
    was_fenced: bool,
}

impl Incident {
    pub(crate) fn new(evidence: Evidence, now: Duration) -> Self {
        Self {
            phase: Phase::Observing,
            report: Report::new(evidence),
            opened_at: now,
            is_overridden: false,
            was_proven: false,
            was_reset: false,
            pauses: 0,
            was_active: false,
        }
    }

    pub(crate) fn is_pausing(&self) -> bool {
        let is_acting = matches!(
            self.phase,
            Phase::Pausing(_) | Phase::Paused(_) | Phase::Resetting(_)
        );
        is_acting && self.fault() == Fault::HungDisk
    }

    pub(crate) fn is_resetting(&self) -> bool {
        matches!(self.phase, Phase::Resetting(_))
    }

    /// Whether the broker was fenced during this incident, and has unfenced itself since.
    pub(crate) fn has_unfenced_itself(&self, cx: &Context<'_>) -> bool {
        let membership = cx.membership_since(self.opened_at);
        self.report.was_fenced && membership.is_some_and(|it| !it.broker.fenced)
    }

    /// Advances the incident. `evidence` is `None` if there is none at the moment.
    pub(crate) fn step(
        &mut self,
        cx: &Context<'_>,
        evidence: Option<Evidence>,
        decision: &mut Decision,
    ) {
        let is_proven = evidence.as_ref().is_some_and(Evidence::is_complete);
        self.was_proven |= is_proven;
        if let Some(evidence) = evidence {
            self.report.evidence = evidence;
            if !self.was_proven && cx.seen.age(self.opened_at) > cx.settings.timeout {
                self.report.refuse(Refusal::NotBlocked, decision);
            }
        }
        let membership = cx.membership_since(self.opened_at);
        let is_fenced = membership.is_some_and(|it| it.broker.fenced);
        if is_fenced {
            self.report.confirm_fenced(decision);
        }
        if let Some(reason) = self.reason_to_resume(cx) {
            self.is_overridden |= reason == Resumption::Refused(Refusal::Overridden);
            return self.resume(reason, decision);
        }
        let now = cx.seen.now;
        match self.phase {
            Phase::Observing | Phase::Waiting(_) if !is_proven => self.phase = Phase::Observing,
            Phase::Observing => {
                let stagger = cx.membership_since(Duration::ZERO).map(|it| it.stagger());
                self.phase = Phase::Waiting(now + stagger.unwrap_or_default());
            }
            Phase::Waiting(turn) => match self.check(cx, turn, is_fenced) {
                Ok(()) => self.act(cx, is_fenced, decision),
                Err(Refusal::Fenced) if cx.peers.is_behind(cx.seen.process.metadata_offset) => {
                    self.reset_stale_leader(cx, decision);
                }
                Err(refusal) if now > turn + PATIENCE => self.report.refuse(refusal, decision),
                Err(_) => {}
            },
            Phase::Pausing(_) if cx.seen.process.state == ProcessState::Stopped => {
                self.phase = Phase::Paused(now);
                self.report.act(Action::Pause, decision);
            }
            Phase::Paused(since) => self.confirm_pause(cx, since, decision),
            Phase::Resetting(since) => self.fence(cx, since, decision),
            Phase::Pausing(_) | Phase::Reported => {}
        }
        if !matches!(self.phase, Phase::Observing | Phase::Reported) && !is_fenced {
            decision.read_metadata = true;
            let membership = cx.membership_since(Duration::ZERO);
            decision.peers = membership.map(|it| it.peers()).unwrap_or_default();
        }
    }

    /// Ends the pause, if there is one. Another pause needs new evidence.
    pub(crate) fn resume(&mut self, reason: Resumption, decision: &mut Decision) {
        if self.is_pausing() {
            self.phase = Phase::Observing;
            decision.events.push(Event::Resumed(reason));
        }
    }

    /// Checks that the guard may make another attempt for this fault.
    pub(crate) fn check_limits(&self, cx: &Context<'_>) -> Result<(), Refusal> {
        if self.is_overridden {
            Err(Refusal::Overridden)
        } else if self.report.heartbeats == MAX_HEARTBEATS {
            Err(Refusal::HeartbeatLimit)
        } else if cx.settings.is_controller && self.pauses == MAX_VOTER_PAUSES {
            Err(Refusal::PauseLimit)
        } else {
            Ok(())
        }
    }

    fn fault(&self) -> Fault {
        self.report.evidence.fault()
    }

    /// Checks every rule for acting, on reads from `turn` or later.
    fn check(&self, cx: &Context<'_>, turn: Duration, is_fenced: bool) -> Result<(), Refusal> {
        let (fault, process) = (self.fault(), &cx.seen.process);
        // A fenced broker is never paused, so it needs only the means for a freeze.
        cx.check_means(if is_fenced { Fault::Freeze } else { fault })?;
        // Resetting a fenced broker takes nothing from the cluster.
        if is_fenced && fault == Fault::Freeze {
            return Ok(());
        }
        if fault == Fault::HungDisk {
            if self.is_overridden || process.state != ProcessState::Running {
                return Err(Refusal::Overridden);
            }
            if process.probe == Responsiveness::Rejected {
                return Err(Refusal::ShuttingDown);
            }
            // A broker that leads nothing shuts down by being fenced.
            if is_fenced {
                return Err(Refusal::Fenced);
            }
            // Waiting for the voters' next fetch would make all guards act at the same moment.
            cx.check_quorum(cx.seen.ago(MAX_AGE))?;
        }
        self.check_limits(cx)?;
        cx.check_removal(fault, turn)
    }

    fn act(&mut self, cx: &Context<'_>, is_fenced: bool, decision: &mut Decision) {
        let is_hung = self.fault() == Fault::HungDisk;
        if cx.settings.dry_run {
            let needed = Action::ALL.into_iter().zip([is_hung, true, !is_fenced]);
            for (action, _) in needed.filter(|(_, is_needed)| *is_needed) {
                self.report.act(action, decision);
            }
            self.phase = Phase::Reported;
        } else if is_hung {
            self.pauses += 1;
            self.was_active = cx.seen.quorum.leader == Some(cx.settings.broker);
            self.phase = Phase::Pausing(cx.seen.now);
        } else {
            self.reset(cx.seen.now, decision);
        }
    }

    /// Checks the rules again on reads from after the pause, which began at `since`.
    fn confirm_pause(&mut self, cx: &Context<'_>, since: Duration, decision: &mut Decision) {
        let patience = match cx.settings.is_controller {
            // The other voters must first elect a new leader.
            true if self.was_active => MAX_UNCONFIRMED,
            // If two guards pause their voters at once, the leader resigns after 3 s.
            true => 2 * PATIENCE,
            false => PATIENCE,
        };
        let quorum = cx.check_quorum(since);
        match quorum.and_then(|()| cx.check_removal(self.fault(), since)) {
            Ok(()) => self.reset(cx.seen.now, decision),
            Err(refusal) if cx.seen.age(since) > patience => {
                self.report.refuse(refusal.clone(), decision);
                self.resume(Resumption::Refused(refusal), decision);
            }
            Err(_) => {}
        }
    }

    /// Resets a broker whose session has expired, and whose hung disk keeps it from learning that.
    /// It would otherwise hold on to the clients of the partitions that it used to lead.
    fn reset_stale_leader(&mut self, cx: &Context<'_>, decision: &mut Decision) {
        if !std::mem::replace(&mut self.was_reset, true) {
            self.report.act(Action::Reset, decision);
        }
        decision.reset |= !cx.settings.dry_run;
    }

    fn reset(&mut self, now: Duration, decision: &mut Decision) {
        self.phase = Phase::Resetting(now);
        self.was_reset = true;
        self.report.act(Action::Reset, decision);
    }

    /// Fences the broker once its connections have been reset, unless it is fenced already.
    fn fence(&mut self, cx: &Context<'_>, since: Duration, decision: &mut Decision) {
        let membership = cx.membership_since(Duration::ZERO);
        if membership.is_none_or(|it| it.broker.fenced) {
            return;
        }
        let recent = since.max(cx.seen.ago(MAX_AGE));
        let is_reset = cx.seen.process.reset_at.is_some_and(|at| at >= recent);
        let means = cx.check_means(self.fault());
        match means.and_then(|()| cx.check_removal(self.fault(), self.opened_at)) {
            Ok(()) if is_reset => self.report.fence(cx, decision),
            Err(refusal) if cx.seen.age(since) > PATIENCE && self.report.heartbeats == 0 => {
                self.report.refuse(refusal, decision);
            }
            _ => {}
        }
    }

    fn reason_to_resume(&self, cx: &Context<'_>) -> Option<Resumption> {
        if !self.is_pausing() {
            return None;
        }
        let seen = cx.seen;
        let refused = |refusal| Some(Resumption::Refused(refusal));
        match (self.phase, seen.process.state) {
            (_, ProcessState::Stopped) => {}
            (Phase::Pausing(since), ProcessState::Running) if seen.age(since) <= PATIENCE => {}
            (Phase::Pausing(_), ProcessState::Running) => {
                return refused(Refusal::CannotPause("the process did not stop".into()));
            }
            _ => return refused(Refusal::Overridden),
        }
        if let Err(refusal) = cx.check_means(Fault::HungDisk) {
            return refused(refusal);
        }
        let membership = cx.membership_since(Duration::ZERO);
        if membership.is_some_and(|it| it.broker.in_controlled_shutdown) {
            return refused(Refusal::ShuttingDown);
        }
        if let Some(refusal) = membership.and_then(|it| it.pause_objections(&cx.working(it)).pop())
        {
            return refused(refusal);
        }
        let Phase::Resetting(since) = self.phase else {
            return None;
        };
        if let Err(refusal) = cx.check_quorum(seen.ago(MAX_UNCONFIRMED)) {
            return refused(refusal);
        }
        // Only the partitions in working directories can come to need a fenced broker.
        let is_useless = membership.is_some_and(|it| cx.working(it).is_empty());
        let recent = cx.membership_since(seen.ago(MAX_UNCONFIRMED));
        let confirmed = if is_useless { membership } else { recent };
        let is_confirmed = confirmed.is_some_and(|it| it.broker.fenced);
        (!is_confirmed && seen.age(since) > MAX_UNCONFIRMED).then_some(Resumption::Unconfirmed)
    }
}

impl Report {
    pub(crate) fn new(evidence: Evidence) -> Self {
        Self {
            evidence,
            refusals: Vec::new(),
            heartbeats: 0,
            last_heartbeat: None,
            was_fenced: false,
        }
    }

    pub(crate) fn last_heartbeat(&self) -> Option<Duration> {
        self.last_heartbeat
    }

    /// Sends a heartbeat, unless the previous one may still take effect or was the last allowed.
    pub(crate) fn fence(&mut self, cx: &Context<'_>, decision: &mut Decision) {
        let has_failed = |at| cx.seen.metadata_since(at + HEARTBEAT_TIMEOUT).is_some();
        if self.heartbeats == MAX_HEARTBEATS || !self.last_heartbeat.is_none_or(has_failed) {
            return;
        }
        self.heartbeats += 1;
        self.last_heartbeat = Some(cx.seen.now);
        self.was_fenced = false;
        self.act(Action::Fence, decision);
        decision.fence = (!cx.settings.dry_run).then_some(cx.epoch);
    }

    pub(crate) fn confirm_fenced(&mut self, decision: &mut Decision) {
        if !std::mem::replace(&mut self.was_fenced, true) && self.heartbeats > 0 {
            decision.events.push(Event::Fenced);
        }
    }

    pub(crate) fn refuse(&mut self, refusal: Refusal, decision: &mut Decision) {
        if !self.refusals.contains(&discriminant(&refusal)) {
            self.refusals.push(discriminant(&refusal));
            let event = Event::Refused(refusal, self.evidence.clone());
            decision.events.push(event);
        }
    }

    fn act(&self, action: Action, decision: &mut Decision) {
        let event = Event::Acted(action, self.evidence.clone());
        decision.events.push(event);
    }
}
