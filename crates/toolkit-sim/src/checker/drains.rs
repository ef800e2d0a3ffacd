//! Checks that a drain stays in effect during the next commands.

use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use super::causes::OtherCause;
use super::demotions::stays_behind;
use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Partition, Reorder};

impl Checker {
    /// Kafka does not record a drain, so a command need only recognize one that is still complete.
    pub(super) fn note_drained_brokers(&mut self, cluster: &Cluster) {
        self.found_drained = &cluster.drained - &self.election_rules.drained;
        for partition in cluster.partitions.values() {
            if let [preferred, _, ..] = &partition.state.replicas()[..] {
                self.found_drained.remove(preferred);
            }
        }
        if self.election_rules.repairs_skew {
            self.found_drained.retain(|&id| stays_behind(cluster, id));
        }
    }

    /// Judges a reorder that makes a drained broker preferred. Its election needs such a reorder.
    pub(super) fn check_promotion(
        &mut self,
        cluster: &mut Cluster,
        place: Place,
        reorder: &Reorder,
    ) {
        let is_promoted = |id: &&BrokerId| reorder.from.first() != Some(id);
        let Some(&promoted) = reorder.to.first().filter(is_promoted) else {
            return;
        };
        let partition = &cluster.partitions[&place];

        // Any other command may end a drain, as a restore or a transfer does.
        let rules = &self.election_rules;
        let is_kept =
            rules.keeps_drains && (!rules.repairs_skew || self.found_drained.contains(&promoted));
        if !is_kept && !rules.drained.contains(&partition.state.leader()) {
            cluster.drained.remove(&promoted);
            return;
        }
        if self.found_drained.is_empty() {
            return;
        }

        let is_drained = (&self.found_drained & &cluster.drained).contains(&promoted);
        let alternative = self.find_undrained_leader(cluster, partition);
        let finding =
            alternative.filter(|_| is_drained).map(|alternative| {
                Finding::new(format!(
                "{partition} goes to the drained broker {promoted} instead of broker {alternative}"
            ))
            .explained_by(OtherCause::first(cluster.faults_of(partition, self.started_at)))
            });
        self.judge(cluster, Check::Drain, finding.into_iter().collect());
    }

    /// Returns a broker that is not drained, and has been able to lead since the command began.
    fn find_undrained_leader(&self, cluster: &Cluster, partition: &Partition) -> Option<BrokerId> {
        let is_drained =
            |id| cluster.drained.contains(id) || self.election_rules.drained.contains(id);

        let replica = partition.replicas.iter().find(|replica| {
            let works = replica.unavailable_at < self.started_at
                && cluster.nodes[replica.broker].memory.defect.is_none();
            works && !is_drained(&replica.broker)
        });
        replica.map(|replica| replica.broker)
    }
}
