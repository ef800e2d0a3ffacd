//! Waits for the group coordinators. A new leader of `__consumer_offsets` serves its groups only
//! once it has read the whole partition, and another leader change starts that again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Unverified, View};
use klamm_protocol::messages::list_groups::ListGroupsRequest;
use klamm_protocol::{BrokerId, ErrorCode};

use super::run::Run;
use super::{RollEvent, WaitReason};
use crate::call::{Call, Effect};
use crate::client::Route;
use crate::leadership::read::view::Brokers;
use crate::leadership::{LeadershipError, Poller};
use crate::{Admin, ClientError};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The first version of ListGroups with a filter.
const FILTER_VERSION: i16 = 4;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Waits until no broker is loading groups. The step of `node` may have moved them to any broker.
    pub(super) async fn wait_for_coordinators(
        &mut self,
        node: BrokerId,
    ) -> Result<(), LeadershipError> {
        // Only the first view has the excluded topics.
        let has_groups = |view: &View| view.topic_names().any(|it| *it == *OFFSETS_TOPIC);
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

    /// Updates the `loading` brokers, and returns one. A failed request does not end a known load.
    async fn find_loading_coordinator(
        &mut self,
        loading: &mut BTreeSet<BrokerId>,
    ) -> Option<BrokerId> {
        let requests =
            Brokers::responding(self.roll.admin, &self.view).spawn(|_, it| is_loading(it));
        for (id, result) in BTreeMap::from_iter(requests.join_all().await) {
            match result {
                Ok(true) => _ = loading.insert(id),
                Ok(false) => _ = loading.remove(&id),
                Err(_) if loading.contains(&id) => {}
                Err(error) => {
                    let subject = format!("that broker {id} has loaded its consumer groups");
                    self.emit(RollEvent::Inconclusive(Unverified::new(
                        Some(id),
                        subject,
                        error,
                    )));
                }
            }
        }
        loading.first().copied()
    }
}

async fn is_loading(broker: Admin) -> Result<bool, ClientError> {
    let request = |version, _timeout_ms| ListGroupsRequest {
        // Hardly any group has this state, which keeps the response small.
        states_filter: Vec::from_iter((version >= FILTER_VERSION).then(|| "Dead".into())),
        ..Default::default()
    };
    let call = Call::new(Route::Any, Effect::Read, broker.deadline(None));
    let listed = call.once(&broker.client, &mut Vec::new(), request).await?;
    let code = listed.response.error_code;
    if code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0 {
        return Ok(true);
    }
    ClientError::check::<ListGroupsRequest>(&listed.server, code, None).map(|()| false)
}
