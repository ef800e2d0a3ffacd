//! The health check between waves.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, View};
use klamm_protocol::BrokerId;

use super::batched::Work;
use crate::leadership::LeadershipError;

/// When a health check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    BeforeWave,
    /// After the last wave. Followers back off after an election, so this view does not wait for
    /// replication.
    Final,
}

/// Stops a run when the cluster gets worse.
pub(crate) struct HealthCheck {
    /// The view at the previous check.
    pub(crate) baseline: View,
    /// The brokers whose failure does not stop the run, because it is draining them.
    pub(crate) ignored: BTreeSet<BrokerId>,
    pub(crate) strict: bool,
}

impl HealthCheck {
    pub(crate) async fn run(
        &mut self,
        work: &mut impl Work,
        stage: Stage,
    ) -> Result<(), LeadershipError> {
        self.check(work.observe(stage).await?)
    }

    pub(crate) fn check(&mut self, view: View) -> Result<(), LeadershipError> {
        if let Some(finding) = view.regression(&self.baseline, &self.ignored) {
            return Err(LeadershipError::Degraded(finding));
        }
        if let Some(item) = view.unverified.first().filter(|_| self.strict) {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        self.baseline = view;
        Ok(())
    }
}

/// Adds the evidence that `previous` lacked to that which `view` lacks, because the earlier waves
/// were made without it.
pub(crate) fn keep_unverified(view: &mut View, previous: &View) {
    for old in &previous.unverified {
        if view.unverified.iter().all(|new| new.subject != old.subject) {
            view.unverified.push(old.clone());
        }
    }
}

/// Wraps a snapshot in a view that has no evidence for or against any broker.
pub(crate) fn without_evidence(cluster: Cluster) -> View {
    let mut view = View::new(cluster);
    view.brokers.clear();
    view
}
