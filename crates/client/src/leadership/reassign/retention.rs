//! Reads which faults the brokers' releases have in moves between log directories, and reports the
//! replicas whose retention a move may have ended.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{MoveSupport, ReassignmentPlan, ReassignmentSchedule, ReplicaId};

use super::{CancelResult, Reassigner};
use crate::leadership::read::view::Brokers;
use crate::{ApiKey, BrokerId, ClientError};

/// The Produce version of Kafka 3.8.
const PRODUCE_OF_3_8: i16 = 11;
/// The ListOffsets version of Kafka 4.2.
const LIST_OFFSETS_OF_4_2: i16 = 11;

impl Reassigner<'_> {
    /// Gives `schedule` the releases of its brokers, and warns of their faults in the plan's moves.
    pub(super) async fn check_move_support(
        &mut self,
        plan: &ReassignmentPlan,
        schedule: &mut ReassignmentSchedule,
    ) -> Result<(), ClientError> {
        let brokers = schedule.moving_brokers(&self.view);
        let mut support = BTreeMap::new();
        for (broker, result) in self.read_move_support(&brokers).await {
            support.insert(broker, result?);
        }

        let moving: BTreeSet<_> = plan.dir_moves.iter().map(|found| found.broker).collect();
        let older_than = |release| {
            let ids: Vec<_> = support
                .iter()
                .filter(|&(id, &own)| moving.contains(id) && own < release)
                .map(|(id, _)| id.to_string())
                .collect();
            (!ids.is_empty()).then(|| ids.join(", "))
        };
        if let Some(ids) = older_than(MoveSupport::Current) {
            self.warnings.push(format!(
                "before Kafka 4.2, except in 4.0.2 and 4.1.2, the end of a move can take its \
                 source directory offline (KAFKA-19571); these brokers are older than 4.2: {ids}"
            ));
        }
        if let Some(ids) = older_than(MoveSupport::Before4_2) {
            self.warnings.push(format!(
                "before Kafka 3.8, an election or a change of the ISR ends the retention of a \
                 moving replica (KAFKA-16709), so do not drain or restart brokers during the run; \
                 these brokers are older: {ids}"
            ));
        }

        schedule.set_move_support(support);
        Ok(())
    }

    /// Records the moves that a cancellation has ended.
    pub(super) async fn record_cancellations(
        &mut self,
        results: &BTreeMap<ReplicaId, CancelResult>,
    ) {
        let brokers = results.keys().map(|&(_, broker)| broker).collect();
        let support = self.read_move_support(&brokers).await;

        for (replica, result) in results {
            if *result == CancelResult::Cancelled {
                // A broker whose release is unknown may have the fault.
                let read = support.get(&replica.1).and_then(|read| read.as_ref().ok());
                let support = read.copied().unwrap_or(MoveSupport::Before4_2);
                self.schedule.record_cancelled_move(replica, support);
            } else if result.unended_move().is_none() {
                self.schedule.record_finished_move(replica);
            }
        }
        self.warn_of_suspended_retention();
    }

    /// Warns at once, because the run can take hours, and can be killed.
    pub(super) fn warn_of_suspended_retention(&mut self) {
        let causes: BTreeSet<_> = self
            .schedule
            .suspended_retention()
            .iter()
            .map(|(&(_, broker), &cause)| (broker, cause))
            .collect();

        for (broker, cause) in causes {
            self.warn(format!(
                "broker {broker} may apply no retention or compaction to a partition, because \
                 {cause}; restart that broker"
            ));
        }
    }

    async fn read_move_support(
        &self,
        ids: &BTreeSet<BrokerId>,
    ) -> BTreeMap<BrokerId, Result<MoveSupport, ClientError>> {
        let mut brokers = Brokers::responding(self.admin, &self.view);
        brokers.addresses.retain(|id, _| ids.contains(id));

        let requests = brokers.spawn(|_, broker| async move {
            let versions = broker.api_versions(Default::default()).await?;
            Ok(if versions.offered(ApiKey::PRODUCE).max < PRODUCE_OF_3_8 {
                MoveSupport::Before3_8
            } else if versions.offered(ApiKey::LIST_OFFSETS).max < LIST_OFFSETS_OF_4_2 {
                MoveSupport::Before4_2
            } else {
                MoveSupport::Current
            })
        });
        requests.join_all().await.into_iter().collect()
    }
}
