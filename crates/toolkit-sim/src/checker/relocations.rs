//! Checks a reassignment, which moves replicas between brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::leadership::plan::{PartitionId, ReplicaDirs};
use klamm_controller::Reason;
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, defective_first_leader, interference};
use super::orders::has_order;
use super::{Check, Checker, Evidence, Finding, Kills};
use crate::cluster::{Cluster, MIN_ISR, Partition, Reorder, TICK};
use crate::fault::BadChange;
use crate::report::{JournalEntry, Limit};
use crate::traffic::Traffic;

/// A shorter copy may finish without a throttle.
const MAX_UNTHROTTLED_RECORDS: usize = 50;
/// The same for a written partition in a paced run: one burst of Kafka's quota at the default rate.
const MAX_BURST_BYTES: u64 = 11 * 50_000_000;
/// The rounds of removals share a view for this long.
const MAX_VIEW_AGE: Duration = Duration::from_secs(3);
/// The time that a restarted broker takes to rejoin an ISR.
const JOIN_TIME: Duration = Duration::from_secs(3);

pub(crate) type Targets = BTreeMap<PartitionId, Vec<BrokerId>>;

/// The promises of a reassignment and of its rollback. They hold between their runs too.
pub(crate) struct RelocationRules {
    pub(crate) targets: Targets,
    pub(crate) is_paced: bool,
    pub(crate) batch_size: NonZeroUsize,
    /// Whether the rollback of a cordoned retirement was refused because a leader hangs. It needs a
    /// new copy from that leader, so only `--cancel` or the first file takes the partition back.
    pub(crate) is_rollback_refused: bool,
}

impl Checker {
    pub(super) fn check_copies(&mut self, cluster: &mut Cluster) {
        let Some(rules) = &self.relocation else {
            return;
        };
        let partitions = cluster.partitions.values();
        let harms = partitions
            .clone()
            .filter_map(|it| rules.harm(cluster, it, &self.kills));
        let mut findings = Vec::from_iter(harms);
        for id in (1..=cluster.spec.brokers).map(BrokerId) {
            let copies = partitions
                .clone()
                .filter(|it| it.copies().any(|it| it == id));
            let has_two_disks = cluster.spec.disks.is_some_and(|disks| disks.broker == id);
            if copies.clone().next().is_none() && !has_two_disks {
                continue;
            }
            if rules.is_paced && copies.count() > rules.batch_size.get() {
                findings.push(Finding::new(format!(
                    "broker {id} copies more than a batch"
                )));
            }
            if cluster.disks(id).iter().any(|it| it.free_bytes() == 0) {
                findings.push(Finding::new(format!("a disk of broker {id} is full")));
            }
        }
        if cluster.dirs.has_removed_moving_replica {
            findings.push(Finding::new(
                "a replica was removed during its move".to_owned(),
            ));
        }
        if !findings.is_empty() {
            self.judge(cluster, Check::Relocation, findings);
        }
    }

    /// A run has succeeded. Only a drain may have changed the order of a target since.
    pub(crate) fn check_relocated(&mut self, cluster: &mut Cluster, targets: &Targets) {
        if cluster.dirs.needs_restart {
            let finding = Finding::new("a move has ended a replica's retention".to_owned());
            self.judge(cluster, Check::Success, vec![finding]);
        }
        self.check_lists(cluster, |it| {
            target_of(targets, it).is_none_or(|target| has(it, target))
        });
    }

    /// A run has ended, so no move may be running, and these replicas must be in their directories.
    pub(crate) fn check_dirs(&mut self, cluster: &mut Cluster, dirs: &ReplicaDirs) {
        let mut findings = Vec::new();
        if cluster.dirs.is_moving() {
            findings.push(Finding::new("a move is still running".to_owned()));
        }

        for (((topic, index), broker), path) in dirs {
            let mut others = cluster.disks(*broker);
            others.retain(|disk| disk.path != path);
            let mut logs = others.iter().flat_map(|disk| &disk.logs);
            if logs.any(|(log, _)| log.topic == **topic && log.index == *index) {
                findings.push(Finding::new(format!("{topic}-{index} is not in {path}")));
            }
        }
        self.judge(cluster, Check::Success, findings);
    }

    /// Broker `id` must be empty, and every partition must have its replication factor.
    pub(crate) fn check_retired(&mut self, cluster: &mut Cluster, id: BrokerId) {
        let findings = cluster.partitions.values().filter_map(|it| {
            if it.replica(id).is_some() {
                let finding = Finding::new(format!("{it} remains on broker {id}"));
                return Some(finding.aged(cluster.now - it.created_at));
            }
            let mut siblings = cluster
                .partitions
                .values()
                .filter(|other| other.topic == it.topic);
            let is_uniform = siblings.all(|other| other.replicas.len() == it.replicas.len());
            (it.replicas.len() != it.assignment.len()).then(|| {
                Finding::new(format!("{it} has another replication factor")).within(
                    lost_journal(cluster, JournalEntry::ReplicationFactor).filter(|_| is_uniform),
                )
            })
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    pub(crate) fn check_rolled_back(&mut self, cluster: &mut Cluster) {
        self.check_lists(cluster, |it| has(it, &it.assignment));
    }

    /// A cancellation has ended, so no partition may be between its two lists. One that has lost its
    /// preferred replica, which was `cordoned` or out of sync, keeps its new ones without the
    /// hand-over.
    pub(crate) fn check_cancelled(&mut self, cluster: &mut Cluster, cordoned: Option<BrokerId>) {
        let rules = self.relocation.as_ref().expect("a reassignment has run");
        let targets = rules.targets.clone();
        self.check_lists(cluster, |it| {
            let preferred = it.assignment[0];
            let removal = it
                .reorders
                .iter()
                .rfind(|reorder| reorder.from.contains(&preferred));
            let was_out_of_sync = removal.is_some_and(|reorder| !reorder.isr.contains(&preferred));
            let skips_hand_over = was_out_of_sync || Some(preferred) == cordoned;

            has(it, &it.assignment)
                || target_of(&targets, it).is_some_and(|target| {
                    has(it, target) || skips_hand_over && has_in_any_order(it, target)
                })
        });
    }

    fn check_lists(&mut self, cluster: &mut Cluster, is_final: impl Fn(&Partition) -> bool) {
        self.note_unfit(cluster);
        let partitions = cluster.partitions.values();
        let unfinished = partitions.filter(|it| it.state.is_reassigning() || !is_final(it));
        let lists = unfinished.map(|it| Finding::new(format!("{it} has the wrong replicas")));
        let configs = cluster.changed_configs().into_iter().map(|it| {
            Finding::new(format!(
                "{} of {} is not restored",
                it.name, it.resource_name
            ))
            .within(lost_journal(cluster, JournalEntry::Throttles).filter(|_| *it.name != *MIN_ISR))
        });
        let findings = lists.chain(configs).collect();
        self.judge(cluster, Check::Success, findings);
    }
}

impl RelocationRules {
    /// A list may have only the brokers of the original and of the target, and none that would
    /// delete records or refuse the applications.
    pub(super) fn stray_replica(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        reorder: &Reorder,
    ) -> Option<Finding> {
        let target = target_of(&self.targets, partition).unwrap_or_default();
        let mut added = reorder.to.iter().filter(|id| !reorder.from.contains(id));
        let id = added.find(|&id| {
            let node = &cluster.nodes[*id];
            let is_unfit = match node.memory.defect {
                Some(BadChange::RaisesMinIsr) => target.len() < node.default_min_isr(),
                defect => defect.is_some_and(BadChange::shows_in_comparison),
            };
            is_unfit || !target.contains(id) && !partition.assignment.contains(id)
        })?;

        // Only a probe of that listener shows this defect.
        let needs_probe = target.contains(id)
            && cluster.nodes[*id].memory.defect == Some(BadChange::ClosesSecondPort);
        let finding = Finding::new(format!("broker {id} must get no replica of {partition}"));
        Some(finding.witnessed_by(Evidence::Listeners, needs_probe.then_some(*id)))
    }

    /// A paced run removes an original replica only once the others work, and the leader too.
    pub(super) fn early_removal(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        reorder: &Reorder,
        sent_at: Duration,
    ) -> Option<Finding> {
        let Reorder { from, to, .. } = reorder;
        let is_removed = |id: &BrokerId| from.contains(id) && !to.contains(id);
        let is_removal =
            to.iter().all(|id| from.contains(id)) && partition.assignment.iter().any(is_removed);
        if !is_removal {
            return None;
        }
        to.iter().find_map(|&id| {
            let node = &cluster.nodes[id];
            let finding = Finding::new(format!(
                "{partition} loses a copy, but broker {id} is faulty"
            ));
            if !node.is_serving() {
                let age = sent_at.saturating_sub(node.served_at + MAX_VIEW_AGE);
                return Some(finding.aged(age).witnessed_by(Evidence::Liveness, [id]));
            }
            // A trial needs records, and can miss a cut link if its partition lacks that follower.
            let is_unfit = matches!(
                node.memory.defect,
                Some(BadChange::Isolates | BadChange::RejectsWrites)
            );
            (is_unfit && partition.traffic != Traffic::Idle && partition.state.leader() == id).then(
                || {
                    finding
                        .witnessed_by(Evidence::Producers, cluster.has_lost_journal.then_some(id))
                },
            )
        })
    }

    /// Returns the limit that applies if klamm was killed while a faulty broker led `partition` on
    /// trial, and the next run could not act before the ISR shrank.
    fn abandoned_trial(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        kills: &Kills,
    ) -> Option<Limit> {
        kills.during_trial(partition)?;
        if cluster.defective_broker() != Some(partition.state.leader()) {
            return None;
        }

        if kills.has_abandoned(partition) || self.is_rollback_refused {
            return Some(Limit::KilledTrial);
        }
        lost_journal(cluster, JournalEntry::Trial)
    }

    fn harm(&self, cluster: &Cluster, partition: &Partition, kills: &Kills) -> Option<Finding> {
        let leader = partition.replica(partition.state.leader())?;
        let limit = match self.is_paced && partition.traffic != Traffic::Idle {
            true => (MAX_BURST_BYTES / cluster.spec.record_bytes) as usize,
            false => MAX_UNTHROTTLED_RECORDS,
        };
        let is_unthrottled = |id| {
            partition
                .replica(id)
                .is_some_and(|it| it.allowance.is_none() && it.log.end() + limit < leader.log.end())
        };
        let is_untested = self.is_paced
            && partition.elected_by == Some(Reason::Reassignment)
            && partition.leader_since + TICK == cluster.now
            && !partition.assignment.contains(&leader.broker);
        let (harm, since) = if partition.state.isr().len() < partition.min_isr {
            (
                "is below its min ISR",
                cluster.now - cluster.spec.max_lag.min(cluster.now),
            )
        } else if partition.copies().any(is_unthrottled) {
            ("is copied without a throttle", cluster.now)
        } else if is_untested {
            ("has changed its leader without a hand-over", cluster.now)
        } else {
            return None;
        };
        let is_untestable = partition.traffic == Traffic::Idle
            && partition.elected_by == Some(Reason::PreferredRequested)
            && cluster.defective_broker() == Some(leader.broker);
        let excuse = match is_untestable {
            true => Some(Limit::IdlePartition),
            false => self.abandoned_trial(cluster, partition, kills),
        };
        let finding = Finding::new(format!("{partition} {harm}")).within(excuse);
        // The restart that causes or repairs a defect lasts until the broker has rejoined the ISRs.
        let restarting = cluster.spec.defect.map(|(id, _)| id).filter(|&id| {
            let is_joining = cluster.nodes[id].unavailable_at + JOIN_TIME >= cluster.now;
            partition.replica(id).is_some() && (cluster.is_restarting(id) || is_joining)
        });
        let finding = finding.witnessed_by(
            Evidence::HandOver,
            cluster.spec.cordoned.filter(|_| is_untested),
        );
        let cause = restarting
            .map(OtherCause::Absence)
            .or_else(|| defective_first_leader(cluster, partition))
            .or_else(|| interference(cluster, partition, since));
        Some(finding.explained_by(cause))
    }
}

/// If a removal leaves fewer replicas than the min ISR, Apache Kafka keeps the removed ones in the
/// ELR, and the partition stays offline after its leader's next crash.
pub(super) fn removal_into_elr(
    cluster: &Cluster,
    partition: &Partition,
    reorder: &Reorder,
) -> Option<Finding> {
    let Reorder { from, to, .. } = reorder;
    let is_removal = !to.is_empty() && to.iter().all(|id| from.contains(id));
    // klamm does not lower the min ISR again after the copy.
    if !is_removal || to.len() >= partition.min_isr || cluster.has_reset_configs {
        return None;
    }

    let finding = Finding::new(format!(
        "{partition} would keep a removed replica in its ELR"
    ));
    Some(finding.within(lost_journal(cluster, JournalEntry::MinIsr)))
}

/// Returns the limit for a missing `entry`, if the journal has been lost.
pub(super) fn lost_journal(cluster: &Cluster, entry: JournalEntry) -> Option<Limit> {
    cluster
        .has_lost_journal
        .then_some(Limit::LostJournal(entry))
}

fn target_of<'a>(targets: &'a Targets, partition: &Partition) -> Option<&'a [BrokerId]> {
    let id = (partition.topic.as_str().into(), partition.index);
    targets.get(&id).map(Vec::as_slice)
}

/// Whether a partition has these replicas, in this order unless the rival has reordered them.
fn has(partition: &Partition, replicas: &[BrokerId]) -> bool {
    match partition.reorders.iter().any(|it| it.is_rivals) {
        true => has_in_any_order(partition, replicas),
        false => has_order(partition, replicas),
    }
}

fn has_in_any_order(partition: &Partition, replicas: &[BrokerId]) -> bool {
    BTreeSet::from_iter(&partition.state.replicas()[..]) == BTreeSet::from_iter(replicas)
}
