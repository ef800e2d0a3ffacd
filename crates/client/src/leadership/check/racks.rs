//! Reads the racks of the fenced brokers, which the metadata omits.

use klamm_plan::Cause;

use super::CheckOutcome;
use crate::leadership::read::view::{evidence_timeout, forwarder};
use crate::{Admin, DescribeClusterOptions};

/// No verdict depends on the racks, so a failed request only leaves them unknown.
pub(super) async fn read_fenced(admin: &Admin, outcome: &mut CheckOutcome) {
    let has_racks = outcome.view.cluster.brokers.values().any(Option::is_some);
    let mut problems = outcome.assessment.problems.iter();
    if !has_racks || !problems.any(|(cause, _)| matches!(cause, Cause::BrokerDown(_))) {
        return;
    }

    let options = DescribeClusterOptions {
        timeout: Some(evidence_timeout(admin)),
        include_fenced: true,
    };
    let Ok(description) = forwarder(admin).describe_cluster(options).await else {
        return;
    };

    for view in outcome.unfiltered.iter_mut().chain([&mut outcome.view]) {
        view.fenced_racks = description
            .brokers
            .iter()
            .filter(|broker| broker.fenced == Some(true))
            .filter_map(|broker| Some((broker.id, broker.rack.clone()?)))
            .collect();
    }
}
