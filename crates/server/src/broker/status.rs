//! Computes a broker's metrics from its metadata, so that a scrape takes no replica lock.

use klamm_controller::{ControllerConfig, View};
use klamm_protocol::BrokerId;
use tokio::sync::watch;

use super::lifecycle::Stage;
use super::replicas::FailedDir;
use super::{Published, Signals};
use crate::metrics::BrokerScrape;

/// The sources of a broker's metrics.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) id: BrokerId,
    pub(crate) configs: ControllerConfig,
    pub(crate) published: watch::Receiver<Published>,
    pub(crate) offline_dirs: watch::Receiver<Vec<FailedDir>>,
}

impl Signals {
    pub(crate) fn metrics(&self) -> BrokerScrape {
        let state = match *self.stage.borrow() {
            Stage::Registering | Stage::CatchingUp => 1,
            Stage::Starting => 2,
            Stage::Running => 3,
            Stage::ShuttingDown => 6,
            Stage::Stopped => 7,
        };
        let metrics = self.status.get().map(Status::metrics).unwrap_or_default();
        BrokerScrape { state, ..metrics }
    }
}

impl Status {
    fn metrics(&self) -> BrokerScrape {
        let Published { image, end, .. } = self.published.borrow().clone();
        let mut metrics = BrokerScrape {
            applied_end: end.0,
            offline_dirs: self.offline_dirs.borrow().len(),
            ..BrokerScrape::default()
        };
        let Some(view) = View::new(&image, &self.configs) else {
            return metrics;
        };
        for topic in image.topics().iter() {
            let min_isr = view.min_isr(topic);
            for (_, partition) in topic.partitions() {
                metrics.replicas += usize::from(partition.replicas().contains(&self.id));
                if partition.leader() == self.id {
                    let in_sync = partition.isr().len();
                    // The replicas that a reassignment adds are expected to lag.
                    let expected = partition
                        .replicas()
                        .len()
                        .saturating_sub(partition.adding().len());
                    metrics.leaders += 1;
                    metrics.under_replicated += usize::from(in_sync < expected);
                    metrics.at_min_isr += usize::from(in_sync == min_isr);
                    metrics.under_min_isr += usize::from(in_sync < min_isr);
                }
            }
        }
        metrics
    }
}
