//! The runtime's settings.

use std::time::Duration;

use klamm_metadata::Controller;
use klamm_protocol::BrokerId;

use crate::ControllerConfig;

/// The settings of a [`Runtime`](super::Runtime). A duration of `None` disables its feature.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The cluster id.
    pub cluster_id: String,
    /// This controller's registration (KIP-919).
    pub registration: Controller,
    /// The settings that request handlers read.
    pub controller: ControllerConfig,
    /// The broker that runs in the same process, if any. The failure detector never fences this
    /// broker before its session expires.
    pub local_broker: Option<BrokerId>,
    /// `broker.session.timeout.ms`: the time without a heartbeat after which a broker is fenced.
    pub session_timeout: Duration,
    /// How long after a session has expired its broker is fenced. Kafka looks for expired sessions
    /// only periodically, so a broker can return a little late and keep its records.
    pub session_expiry_delay: Duration,
    /// Whether to probe broker listeners, and to fence a broker early when its probes fail.
    pub probes: bool,
    /// `klamm.broker.connection.loss.grace.ms`: how long a broker may be disconnected from the
    /// controller before the controller probes the broker's listener. A broker that cannot be
    /// probed is fenced after this time.
    ///
    /// With `None`, a disconnected broker is probed immediately, and one that cannot be probed is
    /// fenced only when its session expires.
    pub connection_loss_grace: Option<Duration>,
    /// `klamm.broker.silence.timeout.ms`: the time without a fetch or heartbeat after which a
    /// connected broker is probed.
    ///
    /// Setting it opts out of Kafka's timing. A restarted broker then does not wait for silent ISR
    /// members, and a stopping broker retains no leadership. klamm's server also sets no
    /// `session_expiry_delay`, which is otherwise an eighth of a session.
    pub silence_timeout: Option<Duration>,
    /// `klamm.broker.stall.timeout.ms`: the time without replication progress after which a broker
    /// is fenced as hung. The driver must then perform replica probes.
    pub stall_timeout: Option<Duration>,
    /// `klamm.unclean.recovery.timeout.ms`: how long an automatic unclean election waits for the
    /// logs of missing replicas. The driver must then perform replica probes.
    pub unclean_recovery_timeout: Option<Duration>,
    /// Whether topics with unclean elections enabled wait for missing replicas too. Otherwise only
    /// their live replicas are compared.
    pub unclean_elections_wait: bool,
    /// `leader.imbalance.check.interval.seconds`: how often preferred leader elections run.
    pub rebalance_interval: Option<Duration>,
    /// The number of preferred elections in one wave, unless 2% of the partitions are more.
    pub min_rebalance_wave: usize,
    /// `unclean.leader.election.interval.ms`: how often leaderless partitions get an unclean
    /// election, if their topics allow one.
    pub unclean_election_interval: Option<Duration>,
    /// `delegation.token.expiry.check.interval.ms`: how often expired tokens are removed.
    pub token_expiry_interval: Option<Duration>,
    /// `metadata.max.idle.interval.ms`: the time without a write after which a `NoOpRecord` is
    /// appended.
    pub max_idle_interval: Option<Duration>,
    /// The batch size limit for non-atomic writes to the metadata log, in bytes. A larger write is
    /// split into several batches.
    pub batch_bytes: usize,
    /// The batch size limit for atomic writes to the metadata log, in bytes. A larger write becomes
    /// a metadata transaction of several batches.
    pub atomic_batch_bytes: usize,
    /// A fault to inject for testing, if any.
    #[cfg(feature = "testing")]
    pub fault: Option<super::testing::Fault>,
}

impl Config {
    /// Creates settings with Kafka's default session timeout and batch limit. Brokers are fenced
    /// only when their sessions expire, and all periodic tasks are disabled.
    pub fn new(cluster_id: String, registration: Controller) -> Self {
        Self {
            cluster_id,
            controller: ControllerConfig::new(registration.id),
            registration,
            local_broker: None,
            session_timeout: Duration::from_secs(9),
            session_expiry_delay: Duration::ZERO,
            probes: false,
            connection_loss_grace: None,
            silence_timeout: None,
            stall_timeout: None,
            unclean_recovery_timeout: None,
            unclean_elections_wait: true,
            rebalance_interval: None,
            min_rebalance_wave: 50,
            unclean_election_interval: None,
            token_expiry_interval: None,
            max_idle_interval: None,
            batch_bytes: 1 << 20,
            atomic_batch_bytes: 8 << 20,
            #[cfg(feature = "testing")]
            fault: None,
        }
    }

    /// Whether a broker can be fenced because it is disconnected or silent.
    pub(super) fn monitors_connections(&self) -> bool {
        self.probes || self.connection_loss_grace.is_some()
    }

    /// Whether a broker can be fenced before its session expires.
    pub(super) fn fences_early(&self) -> bool {
        self.monitors_connections() || self.stall_timeout.is_some()
    }
}
