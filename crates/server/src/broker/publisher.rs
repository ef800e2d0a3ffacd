//! Applies metadata updates to the broker.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::BrokerService;
use super::feed::Feed;
use super::lifecycle::{Signals, Stage};
use super::replicas::Replicas;
use super::{MetadataDelta, Published};
use crate::rpc::{BoundListener, ListenerRegistry, listen};
use crate::settings::{DynamicConfigError, DynamicConfigs};

/// Publishes each metadata update to the replicas first, then to the rest of the broker.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) feed: Feed,
    pub(crate) published: watch::Sender<Published>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) service: BrokerService,
    /// `None` in a combined node, whose controller applies them.
    pub(crate) dynamic_configs: Option<DynamicConfigs>,
    pub(crate) config_error: mpsc::Sender<DynamicConfigError>,
    pub(crate) listeners: Vec<BoundListener>,
    pub(crate) listener_registry: ListenerRegistry,
    pub(crate) closing: watch::Receiver<bool>,
}

impl Publisher {
    /// Waits until the broker has caught up, creates its replicas and starts its listeners. Then
    /// applies metadata updates until the broker stops.
    pub(crate) async fn run(mut self) {
        let broker = Arc::clone(&self.service.0);
        let signals = Arc::clone(&self.signals);

        // Serve no metadata until the controller confirms that the broker has caught up.
        tokio::join!(
            set_broker_epoch(&broker.replicas, &signals),
            self.catch_up()
        );

        let known = broker.published();
        if let Some(dynamic_configs) = &mut self.dynamic_configs
            && let Err(error) = dynamic_configs.apply_at_startup(known.image.configs())
        {
            // The node may already have been dropped.
            let _ = self.config_error.send(error).await;
            // The lifecycle manager reads the published metadata until the node has stopped it.
            return std::future::pending().await;
        }
        broker.replicas.publish(&known, &MetadataDelta::All).await;
        while broker.replicas.has_backlog() {
            broker.replicas.create_from_backlog().await;
        }
        let listeners = std::mem::take(&mut self.listeners);
        let settings = &broker.settings.connections;
        let (listener_registry, closing) = (&self.listener_registry, &self.closing);
        listen(
            listeners,
            &self.service,
            settings,
            listener_registry,
            closing,
        );

        tokio::join!(
            request_unfencing(&broker.replicas, &signals),
            self.apply_updates()
        );
    }

    async fn apply_updates(&mut self) {
        let broker = Arc::clone(&self.service.0);
        loop {
            while broker.replicas.has_backlog() {
                broker.replicas.create_from_backlog().await;
                if self.feed.has_update() {
                    break;
                }
            }
            let (published, delta) = self.feed.next().await;
            if let Some(dynamic_configs) = &mut self.dynamic_configs {
                dynamic_configs.apply(published.image.configs());
            }
            if !delta.is_empty() {
                broker.replicas.publish(&published, &delta).await;
            }
            self.published.send_replace(published);
        }
    }

    /// Waits until the broker has caught up with the metadata log. Until then, updates are not
    /// applied to the replicas. They are still published to the rest of the broker, so that
    /// heartbeats report the current metadata offset.
    async fn catch_up(&mut self) {
        let mut stage = self.signals.stage.subscribe();

        // A broker can stop without having caught up. Its incomplete metadata would make logs stray.
        let has_caught_up = |stage: &Stage| {
            matches!(
                stage,
                Stage::Starting | Stage::Running | Stage::ShuttingDown
            )
        };
        loop {
            tokio::select! {
                (published, _) = self.feed.next() => drop(self.published.send_replace(published)),
                _ = stage.wait_for(has_caught_up) => return,
            }
        }
    }
}

/// Passes the epoch to the replicas as soon as the broker has registered. The clean shutdown file
/// needs it even if the broker stops before it has caught up.
async fn set_broker_epoch(replicas: &Replicas, signals: &Signals) {
    let mut epoch = signals.epoch.subscribe();
    if let Ok(epoch) = epoch.wait_for(Option::is_some).await
        && let Some(epoch) = *epoch
    {
        replicas.set_broker_epoch(epoch);
    }
}

/// Marks the broker ready once the controller has the directories of its replicas.
///
/// Unfencing elects the broker for its leaderless partitions, but skips a replica that is still
/// assigned to a replaced disk. A later assignment causes no election.
async fn request_unfencing(replicas: &Replicas, signals: &Signals) {
    if replicas.flush_dir_assignments().await {
        signals.ready.send_replace(true);
    }
}
