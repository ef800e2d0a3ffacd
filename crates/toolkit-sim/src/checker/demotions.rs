//! Remembers the refusals that no later comparison can find: a compaction and a failed trial.
//!
//! The host of such a refusal has its record. The other hosts have only the replica orders, in which
//! the broker must appear drained.

use std::collections::BTreeSet;

use klamm_client::leadership::{Admission, AdmissionResult};
use klamm_controller::LeaderChange;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Partition};
use crate::fault::BadChange;
use crate::scenario::Host;

/// A broker appears drained if it is last in all its lists, or in this percentage of at least
/// [`MIN_LISTS`].
const DRAINED_PERCENT: usize = 80;
const MIN_LISTS: usize = 10;

/// The command that one of several hosts is running.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    pub(crate) host: Host,
    /// The broker that the operator asks to restore.
    pub(crate) named: Option<BrokerId>,
}

/// A refusal that has not been ended by a restore.
pub(super) struct Demotion {
    host: Host,
    /// The process that has failed its trial. There is none for a compaction.
    failed_incarnation: Option<u32>,
    /// The partitions in which the broker had to go last, and has not been needed since.
    covered: BTreeSet<Place>,
}

impl Checker {
    pub(super) fn note_demotion(&mut self, cluster: &Cluster, admission: &Admission) {
        let node = &cluster.nodes[admission.broker];
        let has_failed = admission.result == AdmissionResult::Failed;
        let compacts = node.memory.defect == Some(BadChange::Compacts);
        if !has_failed && (admission.is_admitted() || !compacts) {
            return;
        }

        let is_follower = |partition: &Partition| {
            partition.replica(node.id).is_some() && partition.state.leader() != node.id
        };
        let covered = cluster
            .partitions
            .iter()
            .filter(|(_, partition)| is_follower(partition))
            .map(|(&place, _)| place)
            .collect();

        let demotion = Demotion {
            host: self.host(),
            failed_incarnation: has_failed.then_some(node.incarnation),
            covered,
        };
        self.demotions.entry(node.id).or_insert(demotion);
    }

    pub(crate) fn is_demoted(&self, id: BrokerId) -> bool {
        self.demotions.contains_key(&id)
    }

    /// A restore of the repaired broker `id` has succeeded.
    pub(crate) fn end_demotion(&mut self, id: BrokerId, is_recopied: bool) {
        self.demotions.remove(&id);
        self.has_restored_compaction |= is_recopied;
    }

    /// Whether an earlier refusal shows the running command that the replica of `partition` on
    /// broker `id` is still unfit.
    pub(super) fn is_known_unfit(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        id: BrokerId,
    ) -> bool {
        let Some(demotion) = self.demotions.get(&id) else {
            return false;
        };

        let node = &cluster.nodes[id];
        let is_unrepaired = match demotion.failed_incarnation {
            Some(failed) => failed == node.incarnation && node.memory.defect.is_some(),
            None => partition.replica(id).is_some_and(|own| own.is_compacted),
        };

        // Between hosts, the order shows the refusal only in the lists that it has covered.
        let is_covered = |place| std::ptr::eq(&cluster.partitions[place], partition);
        let is_visible = self.turn.is_none()
            || appears_drained(cluster, id, &demotion.covered)
                && demotion.covered.iter().any(is_covered);
        is_unrepaired && is_visible
    }

    /// No host elects a demoted broker while it appears drained, unless the operator names it or
    /// it is the only successor.
    pub(super) fn check_demotion_holds(&mut self, cluster: &mut Cluster, change: &LeaderChange) {
        let id = change.to;
        let (Some(turn), Some(demotion)) = (self.turn, self.demotions.get_mut(&id)) else {
            return;
        };
        if turn.named == Some(id) || !appears_drained(cluster, id, &demotion.covered) {
            return;
        }

        // Kafka has made the broker the preferred leader of a new topic, and would elect it too.
        let partition = &cluster.partitions[&change.place];
        if !demotion.covered.contains(&change.place) && partition.assignment[0] == id {
            return;
        }

        let drained = &cluster.drained | &self.election_rules.drained;
        let mut in_sync = partition.state.isr().iter();
        let Some(alternative) = in_sync.find(|&&other| other != id && !drained.contains(&other))
        else {
            demotion.covered.remove(&change.place);
            return;
        };

        let finding = Finding::new(format!(
            "host {:?} elects broker {id}, which host {:?} has demoted, instead of broker \
             {alternative} for {partition}",
            turn.host, demotion.host
        ));
        self.judge(cluster, Check::Demotion, vec![finding]);
    }

    fn host(&self) -> Host {
        self.turn.map(|turn| turn.host).unwrap_or_default()
    }
}

/// Whether the lists show a drain or a demotion of broker `id`.
pub(super) fn stays_behind(cluster: &Cluster, id: BrokerId) -> bool {
    // A later drain or demotion has put its own broker last, and hides the one before it.
    let mut behind = BTreeSet::new();
    loop {
        let mut latest: BTreeSet<_> = cluster.nodes.iter().map(|node| node.id).collect();
        latest.retain(|other| {
            !behind.contains(other) && is_usually_last(cluster, *other, &BTreeSet::new(), &behind)
        });
        if latest.is_empty() {
            return behind.contains(&id);
        }
        behind.extend(latest);
    }
}

/// Whether broker `id` appears drained, if it is last in the `covered` partitions. Only drained
/// brokers may follow it in the others.
fn appears_drained(cluster: &Cluster, id: BrokerId, covered: &BTreeSet<Place>) -> bool {
    is_usually_last(cluster, id, covered, &cluster.drained)
}

fn is_usually_last(
    cluster: &Cluster,
    id: BrokerId,
    covered: &BTreeSet<Place>,
    ignored: &BTreeSet<BrokerId>,
) -> bool {
    let (mut lists, mut last) = (0, 0);
    for (place, partition) in &cluster.partitions {
        let mut replicas = partition.state.replicas().to_vec();
        replicas.retain(|other| *other == id || !ignored.contains(other));
        if replicas.len() > 1 && replicas.contains(&id) {
            lists += 1;
            last += usize::from(covered.contains(place) || replicas.last() == Some(&id));
        }
    }

    lists > 0 && last == lists || lists >= MIN_LISTS && last * 100 >= lists * DRAINED_PERCENT
}
