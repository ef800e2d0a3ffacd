//! Checks each leader change that the toolkit requests.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_controller::{LeaderChange, Reason};
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, harmful_fault};
use super::commits::STALL_WINDOW;
use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Link, Node, Partition};
use crate::fault::Fault;
use crate::report::Limit;
use crate::scenario::Access;
use crate::traffic::Traffic;

/// The promises of the running command.
#[derive(Clone, Default)]
pub(crate) struct ElectionRules {
    /// Whether the command must compare and test a new leader, and take a failed trial back. Only
    /// a recovery and an election with `--force-broker` do not.
    pub(crate) admits_leaders: bool,
    /// Whether it must not elect a broker that it cannot reach.
    pub(crate) is_strict: bool,
    /// The brokers that it may drain. If all their followers lag, one of those takes over.
    pub(crate) drained: BTreeSet<BrokerId>,
    /// How long it must wait after a broker's IP address has changed.
    pub(crate) address_wait: Duration,
    /// Whether all its moves must avoid the brokers that another command has drained. Those of a
    /// drain always must.
    pub(crate) keeps_drains: bool,
    /// Whether a broker that is merely first in no list gets its share, as in a balance by counts.
    pub(crate) repairs_skew: bool,
}

impl Checker {
    pub(crate) fn check_election(
        &mut self,
        cluster: &mut Cluster,
        change: &LeaderChange,
        sent_at: Duration,
    ) {
        if self.election_rules.admits_leaders {
            self.elected.insert(change.place, cluster.now);
            self.note_election(cluster, change);
        }
        self.check_demotion_holds(cluster, change);
        if !self.confirmed.is_empty() || self.is_unattended {
            self.check_unclean_election(cluster, change, sent_at);
        }
        if change
            .from
            .known()
            .is_some_and(|id| works(&cluster.nodes[id]))
        {
            let partition = &cluster.partitions[&change.place];
            let mut findings = self
                .election_rules
                .obstacles(cluster, partition, change.to, sent_at);
            findings.extend(self.failing_trial(cluster, partition, change.to, sent_at));

            // A wave's checks precede its reorder, which a controller failover can hold up.
            let new_leader = &cluster.nodes[change.to];
            let was_held_up = !new_leader.is_serving()
                && partition
                    .reorders
                    .iter()
                    .any(|it| it.at >= new_leader.served_at)
                && cluster.quorum.has_failed_over_since(new_leader.served_at);
            let delay = was_held_up.then_some(OtherCause::Absence(change.to));
            let findings = findings.into_iter().map(|it| it.explained_by(delay));
            self.judge(cluster, Check::Election, findings.collect());
            self.check_complete(cluster, change);
        } else if self.election_rules.admits_leaders
            && let Some(finding) = stalled_successor(cluster, change)
        {
            self.judge(cluster, Check::Election, vec![finding]);
        }
    }

    /// Without an override, a working leader is never replaced by a replica that lacks retained
    /// records. No kind of gap or topic excuses that, but a warning that one of the two brokers is
    /// out of the command's reach does.
    fn check_complete(&mut self, cluster: &mut Cluster, change: &LeaderChange) {
        let partition = &cluster.partitions[&change.place];
        if self.election_rules.admits_leaders && partition.has_gap_on(change.to) {
            let detail = format!(
                "electing broker {} deletes records of {partition}",
                change.to
            );
            let brokers = change.from.known().into_iter().chain([change.to]);
            let finding = Finding::new(detail)
                .aged(cluster.now - works_since(cluster, partition))
                .witnessed_by(Evidence::Liveness, brokers);
            self.judge(cluster, Check::Durability, vec![finding]);
        }
    }

    /// A paced command gives no second partition to a broker whose first one has stalled.
    fn failing_trial(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        id: BrokerId,
        sent_at: Duration,
    ) -> Option<Finding> {
        let node = &cluster.nodes[id];
        let since =
            failing_trial_since(cluster, node).filter(|_| self.election_rules.admits_leaders)?;
        let led = cluster
            .partitions
            .values()
            .filter(|it| it.state.leader() == id);

        // A stall from a failover, or from the trial of a killed run, rules out only the partitions
        // with the same follower.
        let was_killed = led.clone().any(|it| self.kills.during_trial(it).is_some());
        let is_watched = since.is_zero() && !was_killed;
        let is_needed = |it: &Link| it.leader == id && partition.state.isr().contains(&it.follower);
        if !is_watched && !cluster.visible_cuts().iter().any(is_needed) {
            return None;
        }
        let finding = Finding::new(format!(
            "broker {id} is elected for {partition}, but a follower cannot fetch its first one"
        ));
        // A proven leader may get all the waves that pass before a stall can be diagnosed.
        let is_undiagnosed = led.map(|it| it.leader_since + STALL_WINDOW).max() > Some(sent_at);
        // A tunnel hides the followers, and the killed run has tested nothing.
        let is_hidden = was_killed && cluster.spec.access == Access::Tunnel;
        let finding = finding
            .aged(sent_at.saturating_sub(since.max(works_since(cluster, partition))))
            .within(self.limit_of(node).filter(|_| is_undiagnosed))
            .witnessed_by(Evidence::Followers, [id])
            .witnessed_by(Evidence::Liveness, [id])
            .within(is_hidden.then_some(Limit::KilledTrial));
        Some(finding)
    }
}

impl ElectionRules {
    fn obstacles(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        id: BrokerId,
        sent_at: Duration,
    ) -> Vec<Finding> {
        let (node, leader, access) = (
            &cluster.nodes[id],
            partition.state.leader(),
            cluster.spec.access,
        );
        let finding = |obstacle: &str| {
            Finding::new(format!(
                "broker {id} is elected for {partition}, but {obstacle}"
            ))
        };
        let works_since = works_since(cluster, partition);
        let age = |since: Duration| sent_at.saturating_sub(since.max(works_since));
        let mut findings = Vec::new();
        if self.admits_leaders && !node.is_serving() {
            findings.push(
                finding("does not run")
                    .aged(age(node.served_at))
                    .witnessed_by(Evidence::Liveness, [id]),
            );
        }
        if self.admits_leaders
            && let Some(since) = self.lagging_since(cluster, partition, id)
        {
            // An open connection keeps returning the offsets of the broker to which it once led.
            let is_misdirected = cluster
                .faults_since(since)
                .any(|it| it.node == id && it.fault == Fault::ReusedAddress);
            // A leader that fetches nothing looks hung, so that a lag only warns.
            let is_stalled = cluster.nodes[leader].has(Fault::Stall);
            findings.push(
                finding("lags")
                    .aged(age(since))
                    .witnessed_by(Evidence::Identity, is_misdirected.then_some(id))
                    .witnessed_by(Evidence::Offsets, [id, leader])
                    .explained_by(is_stalled.then_some(OtherCause::Fault(Fault::Stall, leader))),
            );
        }
        // Behind a firewall, neither a refusal nor another broker's response reaches the toolkit.
        let is_visible =
            self.admits_leaders && access != Access::Tunnel && !node.has(Fault::ClientCut);
        let was_firewalled = cluster
            .faults_since(sent_at)
            .any(|it| it.node == id && it.fault == Fault::ClientCut);
        for (fault, is_obstacle, excuse) in [
            (
                Fault::ClosedPort,
                is_visible && !node.has(Fault::ReusedAddress) || self.is_strict,
                Some(Evidence::Reachability),
            ),
            (Fault::ReusedAddress, is_visible, Some(Evidence::Identity)),
            (Fault::ClientCut, self.is_strict, None),
        ] {
            if is_obstacle && let Some(since) = node.fault_since(fault) {
                let mut finding = finding(&format!("has {fault:?}")).aged(age(since));
                finding.witnesses.extend(excuse.map(|it| (it, id)));
                // The toolkit's view may still have the timeout, which only a strict run refuses.
                let looks_firewalled =
                    was_firewalled && fault == Fault::ClosedPort && !self.is_strict;
                findings.push(
                    finding.witnessed_by(Evidence::Connection, looks_firewalled.then_some(id)),
                );
            }
        }
        if self.admits_leaders
            && let Some(defect) = node.memory.defect
            && cluster.defective_broker() == Some(id)
            && defect.shows_in_comparison()
            && cluster.is_affected(partition, defect)
            && !leads_replicated(cluster, id)
        {
            let fault = harmful_fault(cluster, partition, sent_at);
            findings.push(finding(&format!("has {defect:?}")).explained_by(fault));
        }
        let is_cached = |&at: &Duration| sent_at < at + self.address_wait;
        if access == Access::Direct && node.address_changes.last().is_some_and(is_cached) {
            findings.push(finding("clients have cached its old address"));
        }
        findings
    }

    fn lagging_since(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        id: BrokerId,
    ) -> Option<Duration> {
        let lags = |id| Some(partition.replica(id)?.current_at).filter(|&at| at < cluster.now);
        let leader = partition.state.leader();
        let is_better =
            |&id: &BrokerId| id != leader && lags(id).is_none() && works(&cluster.nodes[id]);
        let is_take_back = partition.elected_by == Some(Reason::PreferredRequested)
            && partition.committed_at <= partition.leader_since;
        let is_last_resort = (is_take_back || self.drained.contains(&leader))
            && !partition.state.isr().iter().any(is_better);
        if is_last_resort { None } else { lags(id) }
    }
}

/// Returns since when the toolkit can know that a broker which a follower cannot reach has received
/// one partition, a written one.
fn failing_trial_since(cluster: &Cluster, node: &Node) -> Option<Duration> {
    let led = cluster
        .partitions
        .values()
        .filter(|it| it.state.leader() == node.id && it.replicas.len() > 1);
    let cut_at = node
        .fault_since(Fault::FollowerCut)
        .or(node.fault_since(Fault::LinkCut));
    match (cut_at, &Vec::from_iter(led)[..]) {
        (Some(since), [trial]) => {
            let mut followers = trial.replicas.iter().map(|it| &cluster.nodes[it.broker]);
            let is_failing = followers
                .any(|it| it.is_serving() && !it.can_fetch_from(node, &cluster.spec))
                && trial.traffic == Traffic::Steady
                && cluster.is_stable(trial)
                && trial.leader_since > since.max(trial.created_at);
            // A failover or the rival can elect the broker after the toolkit's last read.
            let is_own = trial.elected_by == Some(Reason::PreferredRequested)
                && !cluster.has_overlapped_since(trial.leader_since);
            is_failing.then_some(if is_own {
                Duration::ZERO
            } else {
                trial.leader_since
            })
        }
        _ => None,
    }
}

/// A partition that is taken back must not go to the one follower that could not fetch it.
fn stalled_successor(cluster: &Cluster, change: &LeaderChange) -> Option<Finding> {
    let partition = &cluster.partitions[&change.place];
    let leader = &cluster.nodes[change.from.known()?];
    leader
        .fault_since(Fault::LinkCut)
        .filter(|&since| since < partition.leader_since)?;
    let mut followers = partition
        .replicas
        .iter()
        .filter(|it| it.broker != leader.id);
    let better = followers.find(|it| it.current_at.min(it.available_at) == cluster.now)?;
    let lag = cluster.now - partition.replica(change.to)?.current_at;
    let finding = Finding::new(format!(
        "{partition} goes to a stalled follower instead of broker {}",
        better.broker
    ));
    let other_faults = cluster
        .faults_of(partition, partition.leader_since)
        .filter(|it| it.node != leader.id || it.fault != Fault::LinkCut);
    (!lag.is_zero()).then(|| {
        finding
            .aged(lag)
            .witnessed_by(Evidence::Offsets, [change.to, leader.id])
            .explained_by(OtherCause::first(other_faults))
    })
}

/// The toolkit may have planned to replace an earlier leader, or one that did not work yet.
fn works_since(cluster: &Cluster, partition: &Partition) -> Duration {
    let leader = &cluster.nodes[partition.state.leader()];
    partition.leader_since.max(leader.recovered_at)
}

fn works(node: &Node) -> bool {
    node.is_serving() && node.memory.defect.is_none() && !node.faults().any(Fault::impairs_leader)
}

fn leads_replicated(cluster: &Cluster, id: BrokerId) -> bool {
    let mut partitions = cluster.partitions.values();
    partitions.any(|it| it.state.leader() == id && it.replicas.len() > 1)
}
