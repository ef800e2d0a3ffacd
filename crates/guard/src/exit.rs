//! Fences a broker whose process has exited.
//!
//! The controller would fence it anyway when its session expires, so the min ISR does not matter.
//! One healthy ISR member for each partition is enough.
//!
//! Without one, the order of fencing would decide which broker must return. The last member of an
//! ISR is not fenced while another replica is live, because that could cause an unclean election.

use std::time::Duration;

use crate::context::Context;
use crate::incident::{PATIENCE, Report};
use crate::{Decision, Evidence, Fault, Refusal};

/// How long after the exit, or after a controller failover, the guard may send a heartbeat.
///
/// Since Kafka 4.0, a restarted broker cannot register until its old session has expired, even if
/// it is fenced. Each heartbeat renews that session. So does a controller failover.
const WINDOW: Duration = Duration::from_secs(3);

/// The handling of an exit.
#[derive(Debug)]
pub(crate) struct Exit {
    /// When the process was last seen alive.
    alive_at: Duration,
    noticed_at: Duration,
    report: Report,
}

impl Exit {
    pub(crate) fn new(alive_at: Duration, now: Duration) -> Self {
        Self {
            alive_at,
            noticed_at: now,
            report: Report::new(Evidence::Exit),
        }
    }

    /// `elected_at` is when the guard first saw the active controller.
    pub(crate) fn step(&mut self, cx: &Context<'_>, elected_at: Duration, decision: &mut Decision) {
        let (seen, report) = (cx.seen, &mut self.report);
        decision.read_metadata = true;
        let known = cx.membership_since(Duration::ZERO);
        let active = known.filter(|it| it.broker.is_active());
        decision.peers = active.map(|it| it.peers()).unwrap_or_default();
        // A fenced broker may have unfenced itself since, but not during a controlled shutdown.
        let stopped = known.filter(|it| it.broker.fenced && it.broker.in_controlled_shutdown);
        let Some(membership) = stopped.or(cx.membership_since(self.noticed_at)) else {
            if seen.age(self.noticed_at) > PATIENCE {
                decision.fault = Some(Fault::Exit);
                report.refuse(Refusal::StaleMetadata, decision);
            }
            return;
        };
        decision.is_finished = true;
        if membership.broker.fenced {
            return report.confirm_fenced(decision);
        }
        if membership.broker.in_controlled_shutdown {
            return report.refuse(Refusal::ShuttingDown, decision);
        }
        let is_late = seen.age(self.alive_at.max(elected_at)) > WINDOW;
        let has_sent = report.last_heartbeat().is_some();
        if is_late && !has_sent {
            return report.refuse(Refusal::TooLate, decision);
        }
        match cx.check_removal(Fault::Exit, self.noticed_at) {
            Ok(()) if !is_late => report.fence(cx, decision),
            Err(refusal) if !has_sent && seen.age(self.noticed_at.max(elected_at)) > PATIENCE => {
                report.refuse(refusal, decision);
            }
            _ => {}
        }
        // Without current metadata, a new controller may still open another window.
        let is_over = is_late && cx.current_membership().is_some();
        decision.is_finished = is_over || cx.settings.dry_run && has_sent;
        decision.fault = Some(Fault::Exit);
    }
}
