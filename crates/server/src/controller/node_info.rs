//! The identity and settings of a controller node.

use klamm_controller::runtime::Config;

use super::StartupUsers;
use crate::rpc::Authorizer;
use crate::settings::{ControllerSettings, Role};

#[derive(Debug)]
pub(crate) struct NodeInfo {
    pub(crate) authorizer: Option<Authorizer>,
    pub(crate) cluster_id: String,
    /// Makes replica placement repeatable. Only embedded clusters set it.
    pub(crate) placement_seed: Option<u64>,
    pub(crate) registration: klamm_metadata::Controller,
    pub(crate) settings: ControllerSettings,
    pub(crate) startup_users: StartupUsers,
}

impl NodeInfo {
    pub(super) fn runtime_config(&self) -> Config {
        let (settings, node) = (&self.settings, &self.settings.node);
        let mut config = Config::new(self.cluster_id.clone(), self.registration.clone());
        config.controller = settings.controller.clone();
        config.local_broker = node.roles.contains(&Role::Broker).then_some(node.id);
        config.session_timeout = settings.broker_session_timeout;
        config.probes = settings.failure_detection.probes;
        config.connection_loss_grace = settings.failure_detection.connection_loss_grace;
        config.silence_timeout = settings.failure_detection.silence_timeout;
        if config.silence_timeout.is_none() {
            // Kafka checks eight times per session, so this is never sooner than Kafka.
            config.session_expiry_delay = config.session_timeout / 8;
        }
        config.stall_timeout = settings.failure_detection.stall_timeout;
        config.unclean_recovery_timeout = settings.failure_detection.unclean_recovery_timeout;
        config.unclean_elections_wait = settings.failure_detection.is_recovery_timeout_set;
        config.rebalance_interval = settings.leader_rebalance_interval;
        config.unclean_election_interval = Some(settings.unclean_election_interval);
        config.token_expiry_interval = Some(settings.tokens.expiry_check_interval);
        config.max_idle_interval = settings.metadata_log.max_idle_interval;
        config.atomic_batch_bytes = settings.metadata_log.max_batch_bytes as usize;
        config.batch_bytes = config.batch_bytes.min(config.atomic_batch_bytes);
        config
    }
}
