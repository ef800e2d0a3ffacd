//! Configuration and broker metadata used by replication.

use core::time::Duration;

use klamm_metadata::{BrokerEpoch, Cluster};
use klamm_protocol::BrokerId;

/// A partition's replication settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The configured `min.insync.replicas`. The effective value is capped at the replication
    /// factor.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`: how long a follower may lag before it is removed from the ISR.
    pub lag_time_max: Duration,
}

impl Default for Settings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            min_insync_replicas: 1,
            lag_time_max: Duration::from_secs(30),
        }
    }
}

/// The registration state of an unfenced broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The broker epoch. A Fetch with an older epoch is from an earlier incarnation.
    pub epoch: BrokerEpoch,
    /// Whether the broker is in controlled shutdown and so cannot join an ISR.
    pub is_shutting_down: bool,
}

/// The broker metadata that determines ISR eligibility.
pub trait Brokers {
    /// The broker's state, or `None` if it is fenced or not registered.
    fn standing(&self, broker: BrokerId) -> Option<Standing>;
}

impl Brokers for Cluster {
    fn standing(&self, broker: BrokerId) -> Option<Standing> {
        let broker = self.broker(broker).filter(|broker| !broker.fenced)?;
        Some(Standing {
            epoch: broker.epoch,
            is_shutting_down: broker.in_controlled_shutdown,
        })
    }
}
