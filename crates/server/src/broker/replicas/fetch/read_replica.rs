//! Locates a consumer among the brokers, for fetching from followers (KIP-392).

use klamm_metadata::Image;
use klamm_protocol::BrokerId;

/// A consumer's `client.rack`, and the listener that it is connected to.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientRack<'a> {
    rack: &'a str,
    listener: &'a str,
}

impl<'a> ClientRack<'a> {
    /// Returns `None` if the Fetch request names no rack.
    pub(super) fn new(rack: &'a str, listener: &'a str) -> Option<Self> {
        (!rack.is_empty()).then_some(Self { rack, listener })
    }

    /// Whether a broker is in this rack, and is among those that Metadata lists for the consumer.
    pub(super) fn contains(self, image: &Image, broker: BrokerId) -> bool {
        image.cluster().broker(broker).is_some_and(|broker| {
            broker.rack.as_deref() == Some(self.rack)
                && !broker.fenced
                && broker.listeners.contains_key(self.listener)
        })
    }
}
