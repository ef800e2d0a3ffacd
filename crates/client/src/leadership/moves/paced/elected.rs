//! Remembers the elections of a paced run, so that a new leader's failure stops the run.

use std::collections::BTreeSet;

use klamm_plan::{BrokerStatus, Partition, View};
use klamm_protocol::SmallString;

use super::probe::NOT_LIVE;
use crate::leadership::LeadershipError;
use crate::{BrokerId, TopicPartition};

/// The brokers and the partitions that a run has elected.
#[derive(Default)]
pub(super) struct Elected {
    pub(super) leaders: BTreeSet<BrokerId>,
    /// The partitions for which the run has requested a paced election.
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// The brokers that have responded during the run, which rules out a firewall.
    reachable: BTreeSet<BrokerId>,
}

impl Elected {
    pub(super) fn contains(&self, topic: &SmallString, partition: &Partition) -> bool {
        let name = TopicPartition::new(topic.clone(), partition.index);
        self.partitions.contains(&name)
    }

    /// Notes the brokers that respond in `view`, and fails if an elected one no longer works.
    pub(super) fn require_working_leaders(&mut self, view: &View) -> Result<(), LeadershipError> {
        let responds = |id: &&BrokerId| view.status(**id) == Some(BrokerStatus::Responding);
        self.reachable.extend(view.brokers.keys().filter(responds));

        for &broker in &self.leaders {
            if let Some(finding) = view.fault(broker) {
                return Err(LeadershipError::Degraded(finding));
            }
            self.require_still_reachable(view, broker)?;
        }
        Ok(())
    }

    /// Fails if `broker` has responded earlier in the run, but is unreachable or fenced now.
    pub(super) fn require_still_reachable(
        &self,
        view: &View,
        broker: BrokerId,
    ) -> Result<(), LeadershipError> {
        // A broker that has never responded may only be behind a firewall.
        if !self.reachable.contains(&broker) {
            return Ok(());
        }

        let cause = match view.brokers.get(&broker) {
            Some(state) if state.status == BrokerStatus::Unreachable => state.reason.clone(),
            Some(_) => return Ok(()),
            None => NOT_LIVE.to_owned(),
        };
        Err(LeadershipError::NotServing { broker, cause })
    }
}
