//! Reads an embedded cluster's metadata without a client, so that no fault gets in the way.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_metadata::Image;
use klamm_protocol::{BrokerId, Offset};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::EmbeddedCluster;
use super::links::Links;
use crate::broker::{ControllerChannel, MetadataBarrier, Published};
use crate::node::BrokerNode;

/// A live view of an embedded cluster's committed metadata. It does not borrow the cluster, so it
/// can be read while a node is being stopped or started.
#[derive(Clone, Debug, Default)]
pub struct MetadataView(Arc<Mutex<Sources>>);

#[derive(Debug, Default)]
struct Sources {
    brokers: BTreeMap<BrokerId, watch::Receiver<Published>>,
    /// Kept because a restarted broker begins with older metadata.
    latest: Published,
}

impl MetadataView {
    /// The most recent metadata that any broker has applied. It never goes back in time, and does
    /// not advance while no broker reaches the controllers.
    pub fn latest(&self) -> Arc<Image> {
        Arc::clone(&self.refresh().latest.image)
    }

    /// The metadata that one broker has applied, which can be older than the latest.
    pub fn of_broker(&self, id: BrokerId) -> Option<Arc<Image>> {
        let sources = self.refresh();
        let published = sources.brokers.get(&id)?.borrow();
        Some(Arc::clone(&published.image))
    }

    pub(super) fn follow(&self, id: BrokerId, broker: &BrokerNode) {
        self.refresh().brokers.insert(id, broker.published());
    }

    fn refresh(&self) -> MutexGuard<'_, Sources> {
        let mut sources = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Sources { brokers, latest } = &mut *sources;
        for published in brokers.values().map(watch::Receiver::borrow) {
            if published.end > latest.end {
                latest.clone_from(&published);
            }
        }
        sources
    }
}

/// The brokers that a response to an admin request waits for.
#[derive(Debug)]
pub(super) struct ConnectedBrokers {
    pub(super) metadata: MetadataView,
    pub(super) links: Links,
}

impl MetadataBarrier for ConnectedBrokers {
    fn wait(
        &self,
        controller: BrokerId,
        end: Offset,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let brokers = self.metadata.refresh().brokers.clone();
        Box::pin(async move {
            for (id, mut published) in brokers {
                tokio::select! {
                    // An error means that the broker has stopped.
                    _ = published.wait_for(|published| published.end >= end) => {}
                    () = self.links.wait_until_disconnected(id, controller) => {}
                }
            }
        })
    }
}

impl EmbeddedCluster {
    /// Returns a view of the cluster's metadata: brokers, topics, leaders and ISRs.
    pub fn metadata(&self) -> MetadataView {
        self.metadata.clone()
    }

    /// Whether a running broker reaches a majority of the controllers. Otherwise the
    /// [view](Self::metadata) does not advance.
    pub fn receives_metadata(&self) -> bool {
        self.connected_brokers().next().is_some()
    }

    /// Whether there is an active controller, and the [view](Self::metadata) has all the records
    /// that it has committed.
    pub async fn is_metadata_current(&self) -> bool {
        let active = self.active_position().await;
        active.is_some_and(|(_, committed)| self.metadata.refresh().latest.end >= committed)
    }

    /// A channel to the active controller, with a broker's credentials. An admin client might lack
    /// credentials, or be unable to reach the advertised host.
    pub(super) fn controller_channel(&self) -> Result<ControllerChannel, String> {
        let broker = self.connected_brokers().next();
        let channel = broker.map(BrokerNode::controller_channel);
        channel.ok_or_else(|| "no running broker reaches a majority of the controllers".to_owned())
    }

    /// Waits until a condition holds in the metadata of every broker that can receive metadata.
    pub(super) async fn wait_for_metadata(
        &self,
        deadline: Instant,
        holds: impl Fn(&Image) -> bool,
    ) -> Result<(), String> {
        let brokers: Vec<_> = self
            .connected_brokers()
            .map(BrokerNode::published)
            .collect();
        for mut published in brokers {
            let applied = published.wait_for(|published| holds(&published.image));
            if !matches!(timeout_at(deadline, applied).await, Ok(Ok(_))) {
                return Err("a broker did not receive the new metadata".to_owned());
            }
        }
        Ok(())
    }

    fn connected_brokers(&self) -> impl Iterator<Item = &BrokerNode> {
        let brokers = self.brokers.iter();
        let connected = brokers.filter(|(id, _)| self.reaches_quorum(**id));
        connected.flat_map(|(_, broker)| &broker.node)
    }
}
