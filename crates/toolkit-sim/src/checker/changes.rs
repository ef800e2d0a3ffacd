//! Checks that a bad change stops a roll, and that its harm is limited.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Node, TICK};
use crate::fault::{BadChange, Fault};
use crate::scenario::{Access, DeniedApi};
use crate::traffic::Traffic;

/// The longest outage that a command may cause. It covers a session timeout, or a failed trial.
const MAX_OUTAGE: Duration = Duration::from_secs(20);
/// The same for a leader that rejects writes, whose trial waits a minute for the producers.
const MAX_SILENCE: Duration = Duration::from_secs(90);
/// The time that a roll gets to find a new process, and to begin watching it.
const ATTACH_TIME: Duration = Duration::from_secs(2);

impl Checker {
    /// A roll has succeeded, or begins another step. The nodes that it has `passed` must have no
    /// bad change.
    pub(crate) fn check_no_bad_change(
        &mut self,
        cluster: &mut Cluster,
        passed: &BTreeSet<BrokerId>,
    ) {
        let findings = passed.iter().filter_map(|&id| {
            let change = cluster.nodes[id].installed?;
            let finding = Finding::new(format!("the roll passed broker {id} despite {change:?}"));
            Some(finding.witnessed_by(evidence_of(cluster, change), [id]))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A run has succeeded, so the process that it started at `restarted_at` must not have crashed.
    pub(crate) fn check_no_crash(
        &mut self,
        cluster: &mut Cluster,
        id: BrokerId,
        restarted_at: Duration,
    ) {
        let served = cluster.nodes[id].last_crashed.iter();
        let watched =
            served.filter(|it| it.start >= restarted_at && it.end > it.start + ATTACH_TIME);
        let findings = watched.map(|it| {
            Finding::new(format!("the roll passed node {id} despite its crash"))
                .aged(cluster.now - it.end)
                .witnessed_by(Evidence::Restart, [id])
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A roll has stopped. A running broker with a bad change must lead no partition that another
    /// replica can take over, or could have if the roll had acted on its traffic in time.
    pub(crate) fn check_contained(&mut self, cluster: &mut Cluster) {
        let findings = cluster.partitions.values().filter_map(|it| {
            let leader = &cluster.nodes[it.state.leader().known()?];
            let change = leader.memory.defect?;
            let could_move =
                it.state.isr().len() > 1 || it.replicas.len() > 1 && it.traffic == Traffic::Steady;
            let finding = Finding::new(format!(
                "the roll left {it} with a leader that has {change:?}"
            ))
            .witnessed_by(evidence_of(cluster, change), [leader.id])
            .explained(has_other_fault(cluster, it.leader_since));
            (could_move && it.leader_since > it.created_at.max(self.started_at)).then_some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A new leader must have all retained records, because its followers adopt its log start.
    pub(super) fn check_retention(&mut self, cluster: &mut Cluster) {
        let trimmed = cluster.partitions.values().filter(|it| {
            it.leader_since + TICK == cluster.now
                && it.is_trimmed_on(it.state.leader())
                && !self.stop_rules.excluded_topics.contains(&it.topic)
        });
        let findings = Vec::from_iter(trimmed.map(|it| {
            let may_have_failed_over =
                cluster.was_harmed_since(Duration::ZERO) || !cluster.spec.has_topic(&it.topic);
            Finding::new(format!("the leader of {it} has deleted retained records"))
                .explained(may_have_failed_over)
        }));
        if !findings.is_empty() {
            self.judge(cluster, Check::Durability, findings);
        }
    }

    /// A node of `step` has failed its checks. Kafka's rebalancer must not elect a broker of that
    /// step with the bad change.
    pub(crate) fn check_demoted(&mut self, cluster: &mut Cluster, step: &BTreeSet<BrokerId>) {
        let findings = cluster.partitions.values().filter_map(|it| {
            let node = &cluster.nodes[it.state.preferred_leader()?];
            let is_bad =
                step.contains(&node.id) && node.memory.defect.is_some() && node.is_serving();
            let is_checked =
                cluster.is_stable(it) && !self.stop_rules.excluded_topics.contains(&it.topic);
            (is_bad && is_checked && it.state.isr().len() > 1).then(|| {
                Finding::new(format!("the roll left {it} with a bad preferred leader"))
                    .aged(cluster.now - node.unavailable_at)
                    .explained(has_other_fault(cluster, cluster.now))
            })
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// Broker `id` has passed a full trial, so it must accept the writes of steady producers.
    pub(crate) fn check_tested(&mut self, cluster: &mut Cluster, id: BrokerId) {
        let silenced = cluster.partitions.values().filter(|it| {
            let is_trial = it.state.leader() == id
                && it.replicas.len() > 1
                && Some(it.leader_since) > self.running_since;
            is_trial && it.traffic == Traffic::Steady && cluster.nodes[id].rejects_writes()
        });
        let findings = silenced
            .map(|it| {
                Finding::new(format!("{it} passed its trial without a record"))
                    .witnessed_by(Evidence::Followers, [id])
                    .explained(has_other_fault(cluster, it.leader_since))
            })
            .collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// Judges each outage that began under the running command, when it reaches its limit.
    pub(super) fn check_outages(&mut self, cluster: &mut Cluster) {
        let Some(running_since) = self.running_since else {
            return;
        };
        let limit = match cluster.nodes.iter().any(Node::rejects_writes) {
            true => MAX_SILENCE,
            false => MAX_OUTAGE,
        };
        let began_at = cluster.now.saturating_sub(limit);
        if began_at < running_since {
            return;
        }
        let unwritable = cluster.partitions.values().filter(|it| {
            it.committed_at == began_at
                && it.traffic == Traffic::Steady
                && !self.stop_rules.excluded_topics.contains(&it.topic)
        });
        let findings = Vec::from_iter(unwritable.map(|it| {
            Finding::new(format!("{it} has been unwritable for {limit:?}"))
                .witnessed_by(Evidence::Followers, it.state.leader().known())
                .explained(has_other_fault(cluster, began_at))
        }));
        if !findings.is_empty() {
            self.judge(cluster, Check::Outage, findings);
        }
    }
}

/// Whether a fault since `time` may have elected a leader, or kept the toolkit from replacing it.
fn has_other_fault(cluster: &Cluster, time: Duration) -> bool {
    cluster
        .faults_since(time)
        .any(|it| !it.fault.is_harmless() || it.fault == Fault::Rebalance)
}

/// Returns the evidence that would show a change to be bad.
fn evidence_of(cluster: &Cluster, change: BadChange) -> Evidence {
    let is_anonymous = cluster.spec.access != Access::Tunnel
        && cluster.spec.denied == Some(DeniedApi::DescribeBrokerConfigs);
    match change {
        BadChange::Isolates | BadChange::CutsLink => Evidence::Followers,
        BadChange::AdvertisesWrongHost if is_anonymous => Evidence::Identity,
        BadChange::MissesSetting | BadChange::ShortensRetention => Evidence::Settings,
        BadChange::ClosesSecondPort => Evidence::Listeners,
        BadChange::ClosesControllerPort => Evidence::ControllerListener,
        _ => Evidence::Liveness,
    }
}
