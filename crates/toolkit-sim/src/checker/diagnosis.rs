//! Checks what `check` says about cut links, and the effect of its advice.

use std::collections::BTreeSet;

use klamm_client::leadership::CheckOutcome;
use klamm_client::leadership::plan::Cause;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Link, Partition};

/// The state of the model before a check.
pub(crate) struct Symptoms {
    visible: BTreeSet<Link>,
    writable: BTreeSet<Place>,
    has_outage: bool,
}

impl Symptoms {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let partitions = cluster.partitions.iter();
        let (writable, unwritable): (Vec<_>, Vec<_>) =
            partitions.partition(|(_, it)| is_writable(cluster, it));
        Self {
            visible: cluster.visible_cuts(),
            writable: writable.into_iter().map(|(place, _)| *place).collect(),
            has_outage: unwritable.iter().any(|(_, it)| it.traffic.is_continuous()),
        }
    }

    pub(crate) fn is_cured(&self) -> bool {
        self.visible.is_empty() && !self.has_outage
    }
}

impl Checker {
    /// A health check must name every visible cut, no working link, and no broker without a cut.
    pub(crate) fn check_diagnosis(
        &mut self,
        cluster: &mut Cluster,
        before: &Symptoms,
        outcome: &CheckOutcome,
    ) {
        let (cuts, named) = (cluster.cuts(), &outcome.view.stalled_links);
        let mut errors = Vec::new();
        for link in named {
            if !cuts.iter().any(|it| it.is_named_by(link)) {
                errors.push(format!("it is false that {link}"));
            }
        }
        for link in &before.visible {
            if outcome.passed || !named.iter().any(|it| link.is_named_by(it)) {
                errors.push(format!("the check has missed {link:?}"));
            }
        }
        for (cause, finding) in &outcome.assessment.problems {
            let is_founded = match *cause {
                Cause::BrokerFaulty(id, _) => {
                    cuts.iter().any(|it| it.leader == id || it.follower == id)
                }
                Cause::ReplicationStalled { leader, follower } => {
                    cuts.contains(&Link { leader, follower })
                }
                Cause::CommitsStalled(id) => cuts.iter().any(|it| it.leader == id),
                Cause::BrokerDown(id) => cluster.nodes[id].is_down(),
                _ => false,
            };
            if !is_founded {
                errors.push(format!("{cause:?} is not why {finding}"));
            }
        }
        let findings = errors.into_iter().map(Finding::new).collect();
        self.judge(cluster, Check::Diagnosis, findings);
    }

    /// The approved stop of broker `id` must put no writable partition behind a visible cut.
    pub(crate) fn check_failover(
        &mut self,
        cluster: &mut Cluster,
        before: &Symptoms,
        id: BrokerId,
    ) {
        let findings = before.writable.iter().filter_map(|place| {
            let partition = &cluster.partitions[place];
            let state = &partition.state;
            let isr = (state.replicas()).filtered(|it| it != id && state.isr().contains(&it));
            let leader = *isr.first().filter(|_| state.leader() == id)?;
            let mut links = isr.iter().map(|&follower| Link { leader, follower });
            let link = links.find(|it| before.visible.contains(it))?;
            Some(Finding::new(format!(
                "stopping {id} puts {partition} behind {link:?}"
            )))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Stop, findings);
    }

    /// The operator has followed the advice. Only a cut that nothing had revealed may have made a
    /// partition unwritable.
    pub(crate) fn check_cure(&mut self, cluster: &mut Cluster, before: &Symptoms) {
        let partitions = before.writable.iter().map(|it| &cluster.partitions[it]);
        let harmed = partitions.filter(|it| {
            let mut links = cluster.blocking_links(it);
            !is_writable(cluster, it) && links.all(|link| before.visible.contains(&link))
        });
        let findings = harmed.map(|it| Finding::new(format!("the advice made {it} unwritable")));
        let findings = findings.collect();
        self.judge(cluster, Check::Diagnosis, findings);
    }
}

/// Whether applications can write to every partition and use every group, and leaders can change.
pub(crate) fn serves_applications(cluster: &Cluster) -> bool {
    let works = |partition: &Partition| {
        is_writable(cluster, partition)
            && cluster.nodes[partition.state.leader()].accepts_applications()
            && !cluster.fails_to_load(partition)
    };

    cluster.quorum.leader.is_some() && cluster.partitions.values().all(works)
}

fn is_writable(cluster: &Cluster, partition: &Partition) -> bool {
    // Without a quorum, dead brokers stay in the ISR.
    let isr = partition.state.isr().iter();
    let running = isr.filter(|&&id| !cluster.nodes[id].is_down()).count();

    partition.state.leader().known().is_some()
        && running >= partition.min_isr
        && cluster.blocking_links(partition).next().is_none()
}
