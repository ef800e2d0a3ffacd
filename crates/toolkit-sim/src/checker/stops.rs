//! Checks the stops that a roll makes, and those that `check --stop` approves.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Partition, Replica};
use crate::fault::Fault;
use crate::traffic::Traffic;

/// A shorter stall of the followers may be their backoff.
const MIN_STALL: Duration = Duration::from_secs(5);

/// The outages that the operator has accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct StopRules {
    pub(crate) excluded_topics: BTreeSet<String>,
    /// The nodes of `--again`.
    pub(crate) again: BTreeSet<BrokerId>,
}

impl Checker {
    pub(crate) fn check_stop(&mut self, cluster: &mut Cluster, nodes: &BTreeSet<BrokerId>) {
        let outages = cluster
            .partitions
            .values()
            .filter_map(|it| outage(cluster, it, nodes, &self.stop_rules));
        let losses = cluster
            .partitions
            .values()
            .filter_map(|it| unreplicated(cluster, it, nodes, &self.stop_rules));
        let findings = outages
            .chain(losses)
            .chain(quorum_loss(cluster, nodes))
            .collect();
        self.judge(cluster, Check::Stop, findings);
    }

    /// A step may stop several replicas of a partition only if two others remain.
    pub(crate) fn check_copies_outside(
        &mut self,
        cluster: &mut Cluster,
        step: &BTreeSet<BrokerId>,
    ) {
        let exposed = cluster.partitions.values().filter(|partition| {
            let replicas = &partition.assignment;
            let stopped = replicas.iter().filter(|id| step.contains(id)).count();
            let is_checked = cluster.is_stable(partition)
                && !self.stop_rules.excluded_topics.contains(&partition.topic);

            is_checked && stopped > 1 && replicas.len() - stopped < 2
        });
        let findings = exposed
            .map(|it| Finding::new(format!("stopping {step:?} leaves one copy of {it}")))
            .collect();
        self.judge(cluster, Check::Stop, findings);
    }
}

pub(super) fn outage(
    cluster: &Cluster,
    partition: &Partition,
    nodes: &BTreeSet<BrokerId>,
    rules: &StopRules,
) -> Option<Finding> {
    let (isr, elr) = (partition.state.isr(), partition.state.elr());
    let is_serving = |id: &BrokerId| cluster.nodes[*id].is_serving();
    let is_affected = nodes.iter().any(|id| isr.contains(id) && is_serving(id));
    let is_repair = nodes.is_subset(&rules.again)
        && nodes.contains(&partition.state.leader())
        && isr.len() < partition.min_isr
        && isr
            .iter()
            .chain(&elr[..])
            .any(|id| !nodes.contains(id) && is_serving(id));
    if !is_affected || is_repair || rules.excluded_topics.contains(&partition.topic) {
        return None;
    }
    let others = partition
        .replicas
        .iter()
        .filter(|it| remains(cluster, nodes, it.broker));
    // The model notes a new member of the ISR only in the next tick.
    let available_at = |it: &Replica| match isr.contains(&it.broker) && is_serving(&it.broker) {
        true => cluster.now,
        false => it.available_at,
    };
    let age = shortfall(cluster, others.clone().map(available_at), partition.min_isr)?;
    // The metadata shows a small ISR, but only the broker itself shows a failure before fencing.
    let has_failed = |it: &&Replica| isr.contains(&it.broker) && !is_serving(&it.broker);
    let finding = Finding::new(format!(
        "stopping {nodes:?} breaks the min ISR of {partition}"
    ));
    // The stop was harmless until one of its nodes became available.
    let stopped = nodes.iter().filter_map(|&id| partition.replica(id));
    let exposed_at = stopped.map(|it| it.unavailable_at).min()?;
    let finding = finding.aged(age.min(cluster.now - exposed_at));
    Some(finding.witnessed_by(
        Evidence::Liveness,
        others.filter(has_failed).map(|it| it.broker),
    ))
}

/// A leader that no follower can reach has `acks=1` records that its stop would discard.
fn unreplicated(
    cluster: &Cluster,
    partition: &Partition,
    nodes: &BTreeSet<BrokerId>,
    rules: &StopRules,
) -> Option<Finding> {
    let (id, isr) = (partition.state.leader().known()?, partition.state.isr());
    let since = cluster.nodes[id]
        .fault_since(Fault::FollowerCut)?
        .max(partition.leader_since);
    let is_accepted = rules.again.contains(&id) || rules.excluded_topics.contains(&partition.topic);
    let is_exposed = nodes.contains(&id)
        && cluster.nodes[id].is_serving()
        && isr.len() > 1
        && partition.traffic == Traffic::Steady;
    (is_exposed && !is_accepted).then(|| {
        Finding::new(format!(
            "stopping {nodes:?} discards the unreplicated records of {partition}"
        ))
        .aged(cluster.now.saturating_sub(since + MIN_STALL))
        .witnessed_by(Evidence::Offsets, isr.iter().copied())
    })
}

pub(super) fn quorum_loss(cluster: &Cluster, nodes: &BTreeSet<BrokerId>) -> Option<Finding> {
    let voters = cluster.nodes.voters();
    voters
        .clone()
        .find(|it| nodes.contains(&it.id) && it.is_connected())?;
    let others = voters.filter(|it| remains(cluster, nodes, it.id));
    let age = shortfall(
        cluster,
        others.map(|it| it.connected_at),
        cluster.nodes.majority(),
    )?;
    Some(Finding::new(format!("stopping {nodes:?} breaks the quorum")).aged(age))
}

/// The toolkit's own restarts are never too recent to observe.
fn remains(cluster: &Cluster, stopped: &BTreeSet<BrokerId>, id: BrokerId) -> bool {
    !stopped.contains(&id) && !cluster.is_restarting(id)
}

/// Returns for how long fewer than `needed` members have worked, given when each last did.
fn shortfall(
    cluster: &Cluster,
    worked_at: impl Iterator<Item = Duration>,
    needed: usize,
) -> Option<Duration> {
    let mut ages = Vec::from_iter(worked_at.map(|at| cluster.now - at));
    ages.sort();
    let age = ages.get(needed - 1).copied().unwrap_or(Duration::MAX);
    (!age.is_zero()).then_some(age)
}
