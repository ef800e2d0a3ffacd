//! Brokers and leaders as seen through one listener.

use klamm_metadata::{Broker, Endpoint, Image, Partition};
use klamm_protocol::{BrokerId, ErrorCode, SmallVec};

/// The metadata for the clients of one listener. Brokers without that listener are hidden.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterView<'a> {
    pub(super) image: &'a Image,
    pub(super) listener: &'a str,
}

impl<'a> ClusterView<'a> {
    /// The brokers that are not fenced, with their endpoints.
    pub(super) fn alive(self) -> impl Iterator<Item = (&'a Broker, &'a Endpoint)> {
        let all = self.all();
        all.filter(|(broker, _)| !broker.fenced)
    }

    /// The brokers that have this listener, including fenced ones, with their endpoints.
    pub(super) fn all(self) -> impl Iterator<Item = (&'a Broker, &'a Endpoint)> {
        let brokers = self.image.cluster().brokers();
        brokers.filter_map(move |broker| Some((broker, broker.listeners.get(self.listener)?)))
    }

    /// Chooses the broker id that clients are given as the controller id. Any broker will do,
    /// because every broker forwards admin requests. Normally the result is this broker, `own`. If
    /// this broker is fenced, the result is the first unfenced broker.
    pub(super) fn controller(self, own: BrokerId) -> BrokerId {
        let mut alive = self.alive().map(|(broker, _)| broker.id);
        let first = alive.next();
        let is_alive = first == Some(own) || alive.any(|id| id == own);
        let named = if is_alive { Some(own) } else { first };
        named.unwrap_or(BrokerId::NONE)
    }

    /// The partition's leader, or the error code for why it is unavailable. `has_listener_error` is
    /// true if the request's version supports LISTENER_NOT_FOUND.
    pub(super) fn leader(
        self,
        partition: &Partition,
        has_listener_error: bool,
    ) -> Result<BrokerId, ErrorCode> {
        let leader = partition.leader();
        match self.image.cluster().broker(leader) {
            None => Err(ErrorCode::LEADER_NOT_AVAILABLE),
            Some(broker) if broker.listeners.contains_key(self.listener) => Ok(leader),
            Some(_) if has_listener_error => Err(ErrorCode::LISTENER_NOT_FOUND),
            Some(_) => Err(ErrorCode::LEADER_NOT_AVAILABLE),
        }
    }

    /// Lists the partition's offline replicas. A replica is offline if its log directory is
    /// offline. It is also offline if its broker is unregistered, is fenced or lacks the client's
    /// listener.
    pub(super) fn offline(self, partition: &Partition) -> SmallVec<i32, 4> {
        let is_offline = |id: BrokerId| match self.image.cluster().broker(id) {
            None => true,
            Some(broker) => {
                let directory = partition.directory(id);
                broker.fenced
                    || !broker.listeners.contains_key(self.listener)
                    || directory.is_some_and(|id| !broker.has_online_dir(id))
            }
        };
        partition.replicas().filtered(is_offline).to_wire()
    }
}
