//! The controller's readiness and metrics.

use klamm_metadata::{Broker, Feature, MetadataVersion};

use super::Controller;
use crate::metrics::{BrokerMetrics, BrokerState, ControllerMetrics};

/// A controller's state as the readiness check reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// This node is the active controller. The records that it wrote on becoming active are
    /// committed.
    Active,
    /// A standby that is caught up.
    Following,
    /// No active controller is known or reachable.
    NoLeader,
    /// This node has just become the active controller. Its first records are not committed yet.
    Activating,
    /// A standby that is catching up.
    Behind,
}

impl Controller {
    pub(crate) fn readiness(&self) -> Readiness {
        let raft = self.quorum.raft();
        if self.runtime.is_activating() {
            return Readiness::Activating;
        }
        if self.runtime.is_active() {
            return Readiness::Active;
        }
        if raft.is_caught_up() {
            Readiness::Following
        } else if raft.is_following() {
            Readiness::Behind
        } else {
            Readiness::NoLeader
        }
    }

    /// The current metrics. Partition counts come from the image's indexes, without a scan.
    pub(crate) fn metrics(&mut self) -> ControllerMetrics {
        let now = self.clock.now();
        let [
            queue_time,
            processing_time,
            commit_latency,
            election_latency,
        ] = self.metrics.summaries(now.elapsed);
        let (log_bytes, flush_time) = self.quorum.store().metrics.snapshot();
        let last_applied_ms = (self.metrics.last_append_ms()).max(self.quorum.storage.replayed_ms);
        let (snapshot_bytes, snapshot_age) = self.metrics.snapshot(now.elapsed);
        let image = self.image();
        let topics = image.topics();
        let raft = self.quorum.raft();
        let metadata_version = image.features().metadata_version();
        let metadata_version = metadata_version.map_or(0, MetadataVersion::level);
        let kraft_version = (Feature::KRAFT_VERSION.name, raft.kraft_version().0);
        let static_voters = &self.node.settings.node.quorum.static_voters;
        let millis = |time: std::time::Duration| u64::try_from(time.as_millis());
        ControllerMetrics {
            is_active: self.runtime.is_active(),
            leader: raft.leader(),
            quorum_state: raft.state(),
            epoch: raft.epoch().0,
            log_end: raft.log().end().0,
            log_end_epoch: raft.log().last_epoch().0,
            high_watermark: raft.high_watermark().map(|offset| offset.0),
            voters: raft.voters().iter().count(),
            voter_progress: raft.voter_progress(now.into()),
            observers: raft.observer_count(now.into()),
            ignores_static_voters: !static_voters.is_empty()
                && raft.kraft_version().has_dynamic_voters(),
            applied_end: self.end().0,
            last_applied_ms,
            last_applied_lag_ms: match last_applied_ms {
                0 => i64::try_from(now.elapsed.as_millis()).unwrap_or(i64::MAX),
                // The leader's clock may be ahead.
                at => (now.timestamp_ms - at).max(0),
            },
            metadata_version,
            features: [kraft_version, (MetadataVersion::FEATURE, metadata_version)]
                .into_iter()
                .chain(image.features().levels())
                .map(|(name, level)| (name.to_owned(), level))
                .collect(),
            brokers: image
                .cluster()
                .brokers()
                .map(|broker| self.broker_metrics(broker))
                .collect(),
            topics: topics.len(),
            partitions: topics.partition_count(),
            leaderless: topics.leaderless_count(),
            off_preferred: topics.off_preferred_count(),
            reassigning: topics.reassigning_count(),
            leader_changes: self.metrics.leader_changes(),
            unclean_elections: self.metrics.unclean_elections,
            eligible_elections: self.metrics.eligible_elections,
            pending_unclean_elections: self.runtime.pending_unclean_elections(),
            hung_fencings: self.metrics.hung_fencings,
            new_active_controllers: self.metrics.new_active_controllers,
            metadata_errors: self.metrics.metadata_errors,
            queue_time,
            processing_time,
            commit_latency,
            election_latency,
            flush_time,
            log_bytes,
            late_heartbeats: self.metrics.late_heartbeats,
            idle_ratio: self.metrics.idle_ratio(now.elapsed),
            pending_responses: self.runtime.pending_responses(),
            snapshot_bytes,
            snapshot_age_ms: millis(snapshot_age).unwrap_or(u64::MAX),
        }
    }

    fn broker_metrics(&self, broker: &Broker) -> BrokerMetrics {
        let now = self.clock.now().into();
        let age = self.runtime.heartbeat_age(broker, now);
        BrokerMetrics {
            id: broker.id,
            state: match (broker.fenced, broker.in_controlled_shutdown) {
                (true, _) => BrokerState::Fenced,
                (false, true) => BrokerState::ControlledShutdown,
                (false, false) => BrokerState::Active,
            },
            in_controlled_shutdown: broker.in_controlled_shutdown,
            health: self.runtime.broker_health(broker),
            heartbeat_age_ms: age.and_then(|time| u64::try_from(time.as_millis()).ok()),
        }
    }
}
