//! Turns the runtime's outputs into I/O, log lines and metrics.

use klamm_controller::LeaderChange;
use klamm_controller::runtime::Output;
use klamm_raft::{Effect, SendError};

use super::{Controller, Fatal, Responder};
use crate::os::Now;

impl Controller {
    pub(super) fn drain_outputs(&mut self) -> Result<(), Fatal> {
        let now = self.clock.now();
        while let Some(output) = self
            .runtime
            .poll(&mut self.quorum.raft, &mut self.quorum.storage, now.into())
            .map_err(Fatal::from_runtime)?
        {
            self.handle_output(output, now);
        }
        if let Some(local_log) = &self.local_log {
            local_log.publish(self.quorum.raft());
        }
        Ok(())
    }

    fn handle_output(&mut self, output: Output<Responder>, now: Now) {
        match output {
            Output::Raft(effect) => self.handle_raft_effect(effect, now),
            Output::Respond(Responder(respond)) => respond(true),
            Output::NotController(Responder(respond)) => respond(false),
            Output::Snapshot(snapshot) => {
                let settings = &self.node.settings.metadata_log;
                self.quorum
                    .storage
                    .start_snapshot(*snapshot, settings, now.timestamp_ms);
            }
            Output::Appended(end) => self.metrics.appended(end, now),
            Output::LeadersChanged(changes) => {
                for (topic, change) in changes.iter() {
                    self.metrics.leader_changed(change);
                    log_leader_change(topic, change, changes.principal());
                }
            }
            Output::Fencing(broker, why) => {
                tracing::info!(broker = broker.0, why = why.name(), "fencing broker");
            }
            Output::EarlyFencingSuspended => tracing::warn!(
                "more than half of the brokers are disconnected; early fencing is suspended"
            ),
            Output::Stalled(duration) => {
                tracing::warn!(?duration, "controller stalled; broker sessions extended");
            }
            Output::TaskFailed(error) => tracing::error!(%error, "periodic controller task failed"),
            Output::ImageRebuilt => {
                self.metrics.metadata_errors += 1;
                tracing::error!("rebuilt the metadata image after a failed write");
            }
            _ => tracing::error!("unhandled controller runtime output"),
        }
    }

    fn handle_raft_effect(&mut self, effect: Effect, now: Now) {
        match self.quorum.dispatch(effect, now.into()) {
            Some(Effect::Leadership(leadership)) => {
                self.metrics.new_active_controllers += u64::from(leadership.leader.is_some());
                self.metrics.stepped_down();
            }
            Some(Effect::HighWatermark(offset)) => self.metrics.committed(offset, now.elapsed),
            // The node starts only as the sole voter, so it has no transport.
            Some(Effect::Send(send)) => {
                let result = Err(SendError::Unreachable);
                self.quorum
                    .raft
                    .handle_response(send.id, result, now.into());
            }
            _ => {}
        }
    }
}

fn log_leader_change(topic: &str, change: &LeaderChange, principal: Option<&str>) {
    // A tracing level must be a constant.
    macro_rules! log {
        ($level:ident, $message:literal) => {
            tracing::$level!(
                target: "klamm::leaders",
                topic,
                partition = change.place.index.0,
                from = change.from.0,
                to = change.to.0,
                leader_epoch = change.epoch.0,
                how = ?change.how,
                why = change.why.name(),
                by = principal,
                $message
            )
        };
    }
    if change.how.is_unclean() {
        log!(
            warn,
            "leader changed by an unclean election; records may be lost"
        );
    } else {
        log!(info, "leader changed");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use klamm_controller::{How, Why};
    use klamm_metadata::Place;
    use klamm_protocol::{BrokerId, LeaderEpoch, PartitionIndex, Uuid};
    use tracing::{Event, Level, Metadata, Subscriber, span};

    use super::*;

    #[derive(Default)]
    struct Levels(Mutex<Vec<Level>>);

    impl Subscriber for Levels {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }
        fn event(&self, event: &Event<'_>) {
            self.0.lock().unwrap().push(*event.metadata().level());
        }
        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }
        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn elections_that_can_lose_data_are_logged_at_warn() {
        let levels = Arc::new(Levels::default());
        // With only one dispatcher, tracing lets another test's thread disable the call sites.
        let _second = tracing::Dispatch::new(Levels::default());
        let _guard = tracing::subscriber::set_default(Arc::clone(&levels));
        for how in [
            How::InSync,
            How::Eligible,
            How::LastKnownLeader,
            How::Unclean,
        ] {
            let change = LeaderChange {
                place: Place {
                    topic: Uuid::from_bytes([1; 16]),
                    index: PartitionIndex(0),
                },
                from: BrokerId(1),
                to: BrokerId(2),
                epoch: LeaderEpoch(1),
                how,
                why: Why::SessionTimedOut,
            };
            log_leader_change("orders", &change, None);
        }
        assert_eq!(
            *levels.0.lock().unwrap(),
            [Level::INFO, Level::INFO, Level::WARN, Level::WARN]
        );
    }
}
