//! Turns the runtime's outputs into I/O, log lines and metrics.

use klamm_controller::LeaderChange;
use klamm_controller::runtime::{Output, ReplicaEvent};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::controller_registration::ControllerRegistrationRequest;
use klamm_raft::{Effect, Node};

use super::{Controller, Fatal, Readiness, Responder, replica_events};
use crate::os::Now;
use crate::settings::latest_metadata_version;

impl Controller {
    pub(super) fn drain_outputs(&mut self) -> Result<(), Fatal> {
        let now = self.clock.now();
        let mut leader_changes = Vec::new();
        while let Some(output) = self
            .runtime
            .poll(&mut self.quorum.raft, &mut self.quorum.storage, now.into())
            .map_err(Fatal::from_runtime)?
        {
            match output {
                Output::LeadersChanged(changes) => leader_changes.push(changes),
                output => self.handle_output(output, now),
            }
        }
        self.has_caught_up |= matches!(self.readiness(), Readiness::Active | Readiness::Following)
            && Some(self.end()) >= self.quorum.raft().high_watermark();
        // An image from the middle of the log could restore a withdrawn trust store.
        if self.has_caught_up {
            self.check_metadata_version()?;
            self.dynamic_configs.apply(self.runtime.image().configs());
        }
        if let Some(local_log) = &self.local_log {
            local_log.publish(self.quorum.raft());
        }
        // Logging a large election takes milliseconds, so responses and brokers go first.
        for changes in leader_changes {
            for (topic, change) in changes.iter() {
                self.metrics.leader_changed(change);
                log_leader_change(topic, change, changes.principal());
            }
        }
        Ok(())
    }

    /// Fails at a level that this controller does not announce. Levels in the middle of the log do
    /// not count, because the cluster may have been downgraded since.
    fn check_metadata_version(&self) -> Result<(), Fatal> {
        let latest = latest_metadata_version(self.node.settings.node.unstable_features);
        match self.runtime.committed_features().metadata_version() {
            Some(version) if version > latest => Err(Fatal::Activation(format!(
                "metadata.version {version} is unstable; set unstable.feature.versions.enable=true"
            ))),
            _ => Ok(()),
        }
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
            Output::Register(leader, request) => self.register(&leader, *request),
            Output::Probe(probe) => self.prober.start(probe, self.runtime.image().cluster()),
            Output::ReplicaProbe(probe) => {
                let cluster = self.runtime.image().cluster();
                self.replica_prober.start(probe, cluster);
            }
            Output::Replicas(event) => {
                let is_fencing = matches!(event, ReplicaEvent::HungFenced(..));
                self.metrics.hung_fencings += u64::from(is_fencing);
                replica_events::log(&event);
            }
            Output::ListenerValidated(broker) => {
                tracing::info!(broker = broker.0, "broker responds to probes");
            }
            Output::ListenersUnreachable(broker) => tracing::warn!(
                broker = broker.0,
                "no advertised listener of the broker responds to probes; for fast failover, allow \
                 this controller to connect to one"
            ),
            Output::FailureDetected(broker, evidence) => {
                tracing::info!(broker = broker.0, ?evidence, "detected a broker failure");
            }
            Output::Fencing(broker, why) => {
                tracing::info!(broker = broker.0, why = why.name(), "fencing broker");
            }
            Output::EarlyFencingSuspended => tracing::warn!(
                "more than half of the brokers are disconnected or silent; early fencing is suspended"
            ),
            Output::LeadershipRetained(broker) => tracing::info!(
                broker = broker.0,
                "controlled shutdown waits for the followers of partitions that have just failed over"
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

    /// Logs the voter set if it has changed. Logs nothing while this node is catching up with the
    /// metadata log, because the voter sets that it replays may be outdated.
    fn log_voters(&mut self) {
        let raft = self.quorum.raft();
        if *raft.voters() == self.logged_voters || !(raft.is_leader() || raft.is_caught_up()) {
            return;
        }
        self.logged_voters = raft.voters().clone();
        let voters: Vec<_> = raft
            .voters()
            .iter()
            .map(|voter| voter.key.to_string())
            .collect();
        let (voters, is_voter) = (voters.join(","), raft.is_voter());
        tracing::info!(voters, is_voter, "metadata quorum voters");
        if let Some(voter) = raft.conflicting_voter() {
            tracing::warn!(
                %voter,
                "this controller is an observer, because the voter with its node.id has another \
                 directory.id: if the disk was replaced, remove that voter and add this node; \
                 otherwise give each controller a unique node.id"
            );
        }
    }

    fn register(&self, leader: &Node, request: ControllerRegistrationRequest) {
        let response = self.transport.call_once(&leader.endpoint, request);
        let leader = leader.id.0;
        tokio::spawn(async move {
            let error = match response
                .await
                .map(|response| ErrorCode(response.error_code))
            {
                Ok(ErrorCode::NONE | ErrorCode::NOT_CONTROLLER) => return,
                Ok(code) => code.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(leader, error, "controller registration failed; retrying");
        });
    }

    fn handle_raft_effect(&mut self, effect: Effect, now: Now) {
        match self.quorum.dispatch(effect, now.into()) {
            Some(Effect::Leadership(leadership)) => {
                if leadership.leader.is_some() {
                    self.metrics.quorum_leader_elected(now.elapsed);
                } else if self.quorum.raft().state() == "candidate" {
                    self.metrics.became_candidate(now.elapsed);
                }
                self.metrics.stepped_down();
                self.replica_prober.disconnect();
            }
            Some(Effect::HighWatermark(offset)) => {
                self.metrics.committed(offset, now.elapsed);
                self.log_voters();
                self.transport.prefetch(self.quorum.raft().voters());
            }
            Some(Effect::Send(send)) => self.transport.send(send),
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

    use klamm_controller::{How, Reason};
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
                why: Reason::SessionTimedOut,
            };
            log_leader_change("orders", &change, None);
        }
        assert_eq!(
            *levels.0.lock().unwrap(),
            [Level::INFO, Level::INFO, Level::WARN, Level::WARN]
        );
    }
}
