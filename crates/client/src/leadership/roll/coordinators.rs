//! Waits for the group coordinators. A new leader of `__consumer_offsets` serves its groups only
//! once it has read the whole partition, and another leader change starts that again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use klamm_protocol::BrokerId;

use super::run::Run;
use super::{RollEvent, WaitReason};
use crate::leadership::read::coordinators::{OFFSETS_TOPIC, is_loading};
use crate::leadership::read::view::Brokers;
use crate::leadership::{LeadershipError, Poller};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Waits until no broker is loading groups. The step of `node` may have moved them anywhere.
    pub(super) async fn wait_for_coordinators(
        &mut self,
        node: BrokerId,
    ) -> Result<(), LeadershipError> {
        // Only the first view has the excluded topics.
        let has_groups = |view: &View| view.topic_names().any(|name| *name == *OFFSETS_TOPIC);
        if !has_groups(&self.view) && !has_groups(&self.roll.view) {
            return Ok(());
        }

        let mut poller = Poller::new(self.roll.options.wait);
        let mut loading = BTreeSet::new();
        while let Some(id) = self.find_loading_coordinator(&mut loading).await {
            let detail = format!("the group coordinator on broker {id} is still loading");
            self.retry(&mut poller, WaitReason::Coordinator.at(node, detail))
                .await?;
            self.settle(node, Duration::ZERO).await?;
        }
        Ok(())
    }

    /// Updates the `loading` brokers, and returns one.
    async fn find_loading_coordinator(
        &mut self,
        loading: &mut BTreeSet<BrokerId>,
    ) -> Option<BrokerId> {
        let requests =
            Brokers::responding(self.roll.admin, &self.view).spawn(|_, admin| is_loading(admin));
        let results: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();

        for (id, result) in results {
            match result {
                Ok(true) => _ = loading.insert(id),
                Ok(false) => _ = loading.remove(&id),
                // A failed request does not end a known load.
                Err(_) if loading.contains(&id) => {}
                Err(error) => {
                    let subject = format!("that broker {id} has loaded its consumer groups");
                    self.note(id, subject, error);
                }
            }
        }

        loading.first().copied()
    }
}
