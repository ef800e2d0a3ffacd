//! Released names, as aliases of their successors or adapters over them.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

pub use crate::replication::{
    LagExplanation as DebtExcuse, LagTracker as Debts, ReplicaLag as Debt,
};
use crate::{
    Assessment, Cluster, Controllers, DrainReason, Finding, Plan, PlanError, Quorum, View,
};

/// Lists everything that makes the cluster unhealthy, most severe first.
#[deprecated(since = "0.3.0", note = "use `View::check_health`")]
pub fn check_health(cluster: &Cluster, quorum: Option<&Quorum>) -> Vec<Finding> {
    findings(view(cluster, quorum).check_health())
}

/// Checks whether `nodes` can be stopped safely. Returns the availability problems that the cluster
/// would then have, most severe first. Only partitions with an in-sync replica on `nodes` are
/// checked, and offline ones with any replica there. The controller quorum is checked only if
/// `nodes` includes a voter.
#[deprecated(since = "0.3.0", note = "use `View::check_stop`")]
pub fn check_stop(
    cluster: &Cluster,
    quorum: Option<&Quorum>,
    nodes: &BTreeSet<BrokerId>,
) -> Result<Vec<Finding>, PlanError> {
    let mut view = view(cluster, quorum);
    view.require_nodes(nodes)?;
    if quorum.is_some_and(|quorum| quorum.voters.is_disjoint(nodes)) {
        view.controllers = Controllers::Unknown;
    }
    Ok(findings(view.check_stop(nodes)))
}

impl Plan {
    /// Returns one plan that restores both this drain of a failed leader and the `previous` drain.
    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `Plan::record_drain`")]
    pub fn merged_with(
        &self,
        previous: Option<&Self>,
        cluster: &Cluster,
    ) -> Result<Self, PlanError> {
        self.added_to(previous, DrainReason::FailedTrial, cluster)
    }
}

impl Debts {
    /// The released name of [`Self::explain`].
    pub fn excuse(&mut self, find: impl Fn(&Debt) -> Option<DebtExcuse>) {
        self.explain(find);
    }

    /// The released name of [`Self::ignore_pending_joins`].
    pub fn forgive_joins(&mut self) {
        self.ignore_pending_joins();
    }
}

fn view(cluster: &Cluster, quorum: Option<&Quorum>) -> View {
    let mut view = View::new(cluster.clone());
    view.cluster.topic_errors.clear();
    view.controllers = quorum.map_or(Controllers::Unknown, |it| Controllers::Quorum(it.clone()));
    view
}

fn findings(assessment: Assessment) -> Vec<Finding> {
    let problems = assessment.problems.into_iter();
    problems.map(|(_, finding)| finding).collect()
}
