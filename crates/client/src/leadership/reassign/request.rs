//! Requests replica lists.

use std::collections::BTreeMap;

use klamm_plan::PartitionId;
use tokio::time::timeout;

use super::{ReassignError, Reassigner};
use crate::leadership::read::view::{Brokers, evidence_timeout};
use crate::leadership::session::sending_once;
use crate::leadership::{Poller, observe, topic_partition};
use crate::{BrokerId, ClientError, MAX_ELECTIONS_PER_REQUEST, TopicSelection};

impl Reassigner<'_> {
    /// Requests `lists`, and records the controller's results in the schedule.
    pub(super) async fn request(
        &mut self,
        lists: &BTreeMap<PartitionId, Vec<BrokerId>>,
    ) -> Result<(), ReassignError> {
        let removed_moves = self.view.dir_moves_removed_by(lists);
        Box::pin(self.require_cancelled(&removed_moves)).await?;

        let admin = sending_once(self.admin);
        let requests: Vec<_> = lists.iter().collect();
        let mut last_changed = None;

        // The controller's limit on records per operation applies to reassignments as well.
        for batch in requests.chunks(MAX_ELECTIONS_PER_REQUEST) {
            let targets = batch
                .iter()
                .map(|&(id, list)| (topic_partition(id), Some(list.clone())))
                .collect();
            let call = admin.alter_partition_reassignments(&targets, Default::default());
            let results = match call.await {
                Ok(results) => results,
                Err(error @ ClientError::NotAuthorized { .. }) => {
                    for (id, _) in batch {
                        self.schedule.reject(id, error.to_string());
                    }
                    continue;
                }
                Err(error) => return Err(error.into()),
            };

            for (id, result) in results {
                let id = (id.topic, id.partition.0);
                let Some(list) = lists.get(&id) else { continue };
                if let Err(error) = result {
                    self.schedule.reject(&id, error.to_string());
                    continue;
                }

                self.schedule.accept(&id, list);
                let before = self.view.cluster.partition(&id.0, id.1);
                if before.is_none_or(|partition| partition.replicas != *list) {
                    last_changed = Some(id);
                }
            }
        }

        if let Some(id) = last_changed {
            self.wait_for_propagation(&id).await;
        }
        Ok(())
    }

    /// Waits until every responding broker's metadata shows a new list for partition `id`. Brokers
    /// apply changes in order, so they then have the earlier ones too.
    ///
    /// A timeout is ignored, because the controller has already committed the changes.
    async fn wait_for_propagation(&self, (name, index): &PartitionId) {
        let Some(before) = self.view.cluster.partition(name, *index) else {
            return;
        };

        let limit = evidence_timeout(self.admin);
        let brokers = Brokers::responding(self.admin, &self.view).spawn(|_, broker| {
            let name = name.clone();
            let index = *index;
            let old_list = before.replicas.clone();
            async move {
                let topic = TopicSelection::named([name.clone()]);
                let mut poller = Poller::new(limit);
                while let Ok(seen) = observe(&broker, &topic).await {
                    let partition = seen.partition(&name, index);
                    let is_behind =
                        partition.is_some_and(|partition| partition.replicas == old_list);
                    if !is_behind || !poller.tick().await {
                        break;
                    }
                }
            }
        });
        let _ = timeout(limit, brokers.join_all()).await;
    }
}
