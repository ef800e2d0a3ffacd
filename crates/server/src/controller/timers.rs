//! What the controller does when its time has come.

use std::time::Duration;

use klamm_controller::{
    MAX_ELECTIONS_PER_ROUND, Now, Why, elect_leaderless, elect_uncleanly, fence, rebalance,
    remove_expired_tokens,
};
use klamm_metadata::Record;
use klamm_protocol::data::metadata::NoOpRecord;

use super::rounds::Due;
use super::{Active, CommitError, Controller};

impl Controller {
    /// Runs the timers. All requests that arrived before `handled_until` have been handled.
    pub(super) fn tick(&mut self, handled_until: Duration) {
        let now = self.clock.now();
        self.quorum.tick(now.into());
        if let Some(mut active) = self.active()
            && let Err(error) = active.tick(Now(handled_until))
        {
            tracing::error!(%error, "what the controller does by itself failed");
        }
        self.make_snapshot();
    }

    /// Makes a snapshot, if one is due and all that is to be in it is committed.
    fn make_snapshot(&mut self) {
        let now = self.clock.now();
        let Some(lead) = &mut self.lead else {
            return;
        };
        if !lead.pace.begin(now.elapsed) {
            return;
        }
        let image = lead.image.freeze();
        let settings = &self.node.settings.metadata_log;
        let (end, making) = self.quorum.snapshot(image, settings, now.timestamp_ms);
        self.park(end, move |is_committed| {
            if is_committed {
                making.start();
            }
        });
    }

    /// When [`Controller::tick`] has something to do for the active controller.
    pub(super) fn own_deadline(&self) -> Option<Duration> {
        let lead = self.lead.as_ref()?;
        let cluster = lead.image.cluster();
        let detector = lead.detector.deadline(cluster).map(|now| now.0);
        let rounds = lead.rounds.deadline();
        let snapshot = lead.pace.deadline();
        let others = [detector, snapshot].into_iter().flatten();
        others.chain([rounds]).min()
    }
}

impl Active<'_> {
    fn tick(&mut self, handled_until: Now) -> Result<(), CommitError> {
        let now = self.moment();
        self.lead
            .detector
            .check_majority(self.lead.image.cluster(), now);
        while let Some((broker, why)) = self
            .lead
            .detector
            .next_failed(self.lead.image.cluster(), handled_until)
        {
            let id = broker.id;
            tracing::info!(broker = id.0, why = why.name(), "fencing broker");
            let _ = self.commit(fence(&self.view()?, broker, why))?;
            if why == Why::ConnectionLost {
                self.lead.detector.fenced_early(id, now);
            }
        }
        self.make_up(handled_until)?;
        self.stay_registered()?;
        // One task per tick, so that requests are served between the rounds of a long rebalance.
        if let Some(due) = self.lead.rounds.due(self.now.elapsed) {
            self.round(due)?;
        }
        Ok(())
    }

    /// Once the session of a broker that was fenced early is over, it is treated as any other: what
    /// could not be elected cleanly may be now.
    fn make_up(&mut self, now: Now) -> Result<(), CommitError> {
        if self
            .lead
            .detector
            .early_fenced
            .end_sessions(self.lead.image.cluster(), now)
        {
            let decision = elect_leaderless(&self.view()?, Why::SessionTimedOut);
            let _ = self.commit(decision)?;
        }
        Ok(())
    }

    fn round(&mut self, due: Due) -> Result<(), CommitError> {
        let decision = match due {
            Due::Rebalance => rebalance(&self.view()?, MAX_ELECTIONS_PER_ROUND),
            Due::Unclean => elect_uncleanly(&self.view()?, MAX_ELECTIONS_PER_ROUND),
            Due::Tokens => remove_expired_tokens(&self.view()?, self.now.timestamp_ms),
            Due::Idle => {
                let no_op: Record = NoOpRecord::default().into();
                self.append(&[no_op], false)?;
                return Ok(());
            }
        };
        let has_more = self.commit(decision)?.response;
        if has_more {
            self.lead.rounds.go_on(due, self.now.elapsed);
        }
        Ok(())
    }
}
