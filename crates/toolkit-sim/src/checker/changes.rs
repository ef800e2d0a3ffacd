//! Checks that a bad change stops a roll, and that its harm is limited.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_controller::Reason;
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, defective_first_leader, interference, interferes, other_command};
use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Node, Partition};
use crate::fault::{BadChange, Fault, ScheduledFault};
use crate::report::{Limit, Milestone};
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
            // Neither a trial nor `--verify` reaches a broker that the rival has drained.
            let is_untestable = matches!(
                change,
                BadChange::RejectsWrites | BadChange::CrashesAsLeader
            ) && cluster.has_overlapped_since(cluster.now)
                && cluster
                    .partitions
                    .values()
                    .all(|it| it.state.leader() != id);
            let finding = finding.witnessed_by(Evidence::Followers, is_untestable.then_some(id));
            Some(finding.witnessed_by(evidence_of(cluster, change), [id]))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A run has succeeded, so the process that it started at `restarted_at` must not have crashed.
    /// Before `watched_since`, an earlier restart command could have been the cause.
    pub(crate) fn check_no_crash(
        &mut self,
        cluster: &mut Cluster,
        id: BrokerId,
        restarted_at: Duration,
        watched_since: Duration,
    ) {
        let served = cluster.nodes[id].last_crashed.iter();
        let watched = served.filter(|it| {
            it.start >= restarted_at && it.end > it.start.max(watched_since) + ATTACH_TIME
        });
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
        self.check_contained_since(cluster, self.started_at, true);
    }

    fn check_contained_since(&mut self, cluster: &mut Cluster, since: Duration, tests_idle: bool) {
        let findings = cluster.partitions.values().filter_map(|it| {
            let leader = &cluster.nodes[it.state.leader().known()?];
            let change = leader.memory.defect?;
            if !cluster.is_affected(it, change) {
                return None;
            }
            if it.traffic == Traffic::Idle && !tests_idle && !change.shows_in_comparison() {
                return None;
            }
            let mut followers = it.replicas.iter().map(|it| &cluster.nodes[it.broker]);
            if change == BadChange::CutsLink
                && followers.all(|follower| follower.can_fetch_from(leader, &cluster.spec))
            {
                return None;
            }
            let could_move =
                it.state.isr().len() > 1 || it.replicas.len() > 1 && it.traffic == Traffic::Steady;
            let is_abandoned = it.state.isr().len() == 1 && self.kills.has_abandoned(it);
            let killed_trial = is_abandoned.then_some(Limit::KilledTrial);
            let finding =
                Finding::new(format!("klamm left {it} with a leader that has {change:?}"))
                    .witnessed_by(evidence_of(cluster, change), [leader.id])
                    .within(self.limit_for(cluster, it).or(killed_trial))
                    .explained_by(interference(cluster, it, it.leader_since));
            (could_move && it.leader_since > it.created_at.max(since)).then_some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A paced command has ended. It must have left no written partition with a leader that
    /// failed its trial, or should have.
    pub(crate) fn check_taken_back(&mut self, cluster: &mut Cluster) {
        if !self.election_rules.admits_leaders {
            return;
        }
        self.check_contained_since(cluster, self.running_since.unwrap_or_default(), false);
        let findings = cluster.partitions.values().filter_map(|it| {
            let tested = tested_fault(cluster, it).filter(|it| it.period.contains(&cluster.now))?;
            let leader = &cluster.nodes[tested.node];
            let mut followers = it.replicas.iter().filter(|it| it.broker != leader.id);
            let is_stalled = it.traffic == Traffic::Steady
                && Some(it.leader_since) > self.running_since
                && followers
                    .any(|it| !cluster.nodes[it.broker].can_fetch_from(leader, &cluster.spec));
            is_stalled.then(|| {
                Finding::new(format!(
                    "{it} is left with a leader that has {:?}",
                    tested.fault
                ))
                .witnessed_by(Evidence::Followers, [leader.id])
                .witnessed_by(Evidence::Liveness, [leader.id])
                .within(self.limit_for(cluster, it))
                .explained_by(untested_interference(cluster, it, it.leader_since))
            })
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Outage, findings);
    }

    /// An election has reported broker `id` as drained. It must lead nothing that another replica
    /// can take over, even if the run that drained it was killed.
    pub(super) fn check_stays_drained(&mut self, cluster: &mut Cluster, id: BrokerId) {
        // Between the turns of several hosts, Kafka gives the broker leaders of new topics.
        let is_checked = |it: &&Partition| self.turn.is_none() || cluster.is_stable(it);
        let partitions = cluster.partitions.values().filter(is_checked);
        let led = partitions.filter(|it| it.state.leader() == id && it.state.isr().len() > 1);
        let findings = led.map(|it| {
            Finding::new(format!("{it} is not drained, although klamm says so"))
                .explained_by(untested_interference(cluster, it, it.leader_since))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Outage, findings);
    }

    /// The roll has stopped in `step`. Kafka's rebalancer must elect neither a broker that has
    /// `failed`, nor one of that step with the bad change. The roll has chosen the partitions of its
    /// last drain from the state at `decided_at`.
    pub(crate) fn check_demoted(
        &mut self,
        cluster: &mut Cluster,
        step: &BTreeSet<BrokerId>,
        failed: &BTreeSet<BrokerId>,
        decided_at: Duration,
    ) {
        let findings = cluster.partitions.values().filter_map(|it| {
            let node = &cluster.nodes[it.state.preferred_leader()?];
            let is_bad = failed.contains(&node.id)
                || step.contains(&node.id) && node.memory.defect.is_some() && node.is_serving();
            let is_checked =
                cluster.is_stable(it) && !self.stop_rules.excluded_topics.contains(&it.topic);
            let has_successor = it
                .state
                .isr()
                .iter()
                .any(|&id| id != node.id && !failed.contains(&id) && !step.contains(&id));
            // The fault for which the broker has failed is the reason to drain it. Only a broker
            // that cannot follow may have to keep a partition.
            let is_other = |fault: &&ScheduledFault| {
                fault.node != node.id
                    || it.state.isr().len() <= it.min_isr
                    || !fault.fault.is_local()
            };
            let faults = cluster.faults_of(it, decided_at).filter(is_other);
            (is_bad && is_checked && has_successor).then(|| {
                Finding::new(format!("the roll left {it} with a bad preferred leader"))
                    .explained_by(OtherCause::first(faults.filter(interferes)))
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
                    .explained_by(interference(cluster, it, it.leader_since))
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
        // An earlier roll has warned that it could not test a broker, which a failover then elects.
        let was_warned = cluster
            .report
            .count(Milestone::Unverified(Check::BadChange))
            > 0;
        let findings = Vec::from_iter(unwritable.map(|it| {
            let is_untested = was_warned && has_failed_over_to_defect(cluster, it);
            Finding::new(format!("{it} has been unwritable for {limit:?}"))
                .witnessed_by(Evidence::Followers, it.state.leader().known())
                .witnessed_by(Evidence::Liveness, it.state.leader().known())
                .within(self.limit_for(cluster, it))
                .within(is_untested.then_some(Limit::UntestedSuccessor))
                .explained_by(defective_first_leader(cluster, it))
                .explained_by(match self.election_rules.admits_leaders {
                    true => untested_interference(cluster, it, began_at),
                    false => interference(cluster, it, began_at),
                })
        }));
        if !findings.is_empty() {
            self.judge(cluster, Check::Outage, findings);
        }
    }
}

/// Like [`interference`], but the fault that the trial of the leader must find excuses nothing.
fn untested_interference(
    cluster: &Cluster,
    partition: &Partition,
    time: Duration,
) -> Option<OtherCause> {
    let tested = tested_fault(cluster, partition);
    let is_untested =
        |other: &&ScheduledFault| tested.is_none_or(|tested| !std::ptr::eq(tested, *other));

    let faults = cluster.faults_of(partition, time).filter(is_untested);
    OtherCause::first(faults.filter(interferes)).or_else(|| other_command(cluster, time))
}

fn has_failed_over_to_defect(cluster: &Cluster, partition: &Partition) -> bool {
    let leader = partition.state.leader().known();
    partition
        .elected_by
        .is_some_and(|why| why != Reason::PreferredRequested)
        && leader.is_some_and(|id| cluster.nodes[id].memory.defect.is_some())
}

/// Returns the fault that cuts followers off from the partition's leader, if the toolkit has
/// elected that broker for all its partitions since the fault began.
fn tested_fault<'a>(cluster: &'a Cluster, partition: &Partition) -> Option<&'a ScheduledFault> {
    let id = partition.state.leader().known()?;
    let partitions = cluster.partitions.values();
    let led = partitions.filter(|it| it.state.leader() == id && it.replicas.len() > 1);
    cluster.faults_since(partition.leader_since).find(|fault| {
        fault.node == id
            && matches!(fault.fault, Fault::FollowerCut | Fault::LinkCut)
            && led.clone().all(|it| {
                it.elected_by == Some(Reason::PreferredRequested)
                    && it.leader_since >= fault.period.start
            })
    })
}

/// Returns the evidence that would show a change to be bad.
fn evidence_of(cluster: &Cluster, change: BadChange) -> Evidence {
    let is_anonymous = cluster.spec.access != Access::Tunnel
        && cluster.spec.denied == Some(DeniedApi::DescribeBrokerConfigs);
    match change {
        BadChange::Isolates | BadChange::CutsLink => Evidence::Followers,
        BadChange::AdvertisesWrongHost if is_anonymous => Evidence::Identity,
        _ if change.is_in_settings() => Evidence::Settings,
        BadChange::ClosesSecondPort => Evidence::Listeners,
        BadChange::ClosesControllerPort => Evidence::ControllerListener,
        _ => Evidence::Liveness,
    }
}
