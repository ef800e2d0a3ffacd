//! The released readers that [`read_view`] has replaced.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerState, BrokerStatus, Cluster, Quorum};

use super::{Scope, ViewOptions, ViewRead, confirm_voters, read_view};
use crate::leadership::LeadershipError;
use crate::{Admin, BrokerId};

/// Reads the live brokers, all topics that the user may describe, and the running reassignments.
///
/// This is the [usable cluster](klamm_plan::View::usable_cluster) of a view with
/// [`ViewOptions::METADATA`].
#[deprecated(since = "0.3.0", note = "use `read_view`")]
pub async fn read_cluster(admin: &Admin) -> Result<Cluster, LeadershipError> {
    let view = read_view(admin, ViewOptions::METADATA).await?;
    Ok(view.for_moves().cluster)
}

/// Reads the controller quorum, and confirms that its caught-up voters still run. Returns `None` if
/// the brokers do not support DescribeQuorum, as in ZooKeeper mode.
#[deprecated(since = "0.3.0", note = "use `read_view` or `confirm_quorum`")]
pub async fn read_quorum(admin: &Admin) -> Result<Option<Quorum>, LeadershipError> {
    Ok(confirm_voters(admin).await?)
}

/// Returns the status of `brokers` in a view without log directories and offsets. A broker that
/// `cluster` or the view does not list as live is silent, and so are all if there is no view.
#[deprecated(since = "0.3.0", note = "use `read_view`")]
pub async fn probe_brokers(
    admin: &Admin,
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, BrokerState> {
    let read = ViewRead {
        admin,
        query: ViewOptions::METADATA.into(),
        scope: &Scope::Everything,
        previous: None,
        retested: &BTreeSet::new(),
    };
    let result = match read.read_metadata().await {
        Ok((view, mut reader)) => read.add_evidence(view, &mut reader).await,
        Err(error) => Err(error),
    };

    let state = |id| match &result {
        Ok(view) => match view.brokers.get(id) {
            Some(state) if cluster.brokers.contains_key(id) => state.clone(),
            _ => BrokerState::new(BrokerStatus::Silent, "it is not a live broker"),
        },
        Err(error) => BrokerState::new(BrokerStatus::Silent, error.to_string()),
    };
    brokers.iter().map(|id| (*id, state(id))).collect()
}
