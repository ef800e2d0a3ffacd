//! Checks that a failed read never passes for an idle broker. The other checks accept any harmful
//! fault of a replica as an excuse, but a failed read changes nothing in the cluster, and excuses
//! nothing here.

use std::time::Duration;

use klamm_client::leadership::Admission;
use klamm_client::leadership::plan::{Ground, Unverified};
use klamm_protocol::BrokerId;

use super::{Check, Checker};
use crate::cluster::{Cluster, Partition};
use crate::fault::Fault;
use crate::traffic::Traffic;

/// The shortest time for which the toolkit watches a partition before it calls it idle.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The elections that follow a broker's first one within this time belong to the same admission.
const WAVE_TIME: Duration = Duration::from_secs(5);

impl Checker {
    /// A move has ended. If it has admitted a broker as idle, the partitions for which it then
    /// elected that broker must not have grown steadily.
    pub(crate) fn check_idle_admission(&mut self, cluster: &mut Cluster, admission: &Admission) {
        if !admission.is_admitted() || admission.ground != Some(Ground::Idle) {
            return;
        }

        let id = admission.broker;
        let elected: Vec<_> = self.elected_partitions(cluster, id).collect();
        let Some(first) = elected.iter().map(|it| it.leader_since).min() else {
            return;
        };
        let steady = elected
            .into_iter()
            .filter(|partition| partition.leader_since <= first + WAVE_TIME)
            .find(|partition| self.has_grown_steadily(cluster, partition, id, first));
        self.reject_idleness(cluster, id, steady.map(ToString::to_string));
    }

    /// The same for a roll, which reports an idle broker before it elects it.
    pub(crate) fn check_idle_notes(&mut self, cluster: &mut Cluster, notes: &[Unverified]) {
        let idle = notes
            .iter()
            .filter(|note| note.ground == Some(Ground::Idle));
        for id in idle.filter_map(|note| note.broker) {
            let steady = cluster
                .partitions
                .values()
                .filter(|it| it.assignment[0] == id && it.state.leader() != id)
                .find(|partition| self.has_grown_steadily(cluster, partition, id, cluster.now));
            self.reject_idleness(cluster, id, steady.map(ToString::to_string));
        }
    }

    /// A command has succeeded despite a failed read. It must not have given a steady partition to
    /// a broker that rejects the producers.
    pub(crate) fn check_no_rejecting_leader(&mut self, cluster: &mut Cluster) {
        if !cluster.was_harmed_since(self.started_at) || !self.has_only_read_faults(cluster) {
            return;
        }

        let rejected = cluster
            .nodes
            .iter()
            .filter(|node| node.rejects_writes())
            .flat_map(|node| self.elected_partitions(cluster, node.id))
            .find(|partition| partition.traffic == Traffic::Steady);
        if let Some(partition) = rejected {
            let detail = format!("the leader of {partition} rejects a steady producer");
            self.fail(cluster, Check::Success, detail);
        }
    }

    fn reject_idleness(&mut self, cluster: &Cluster, id: BrokerId, steady: Option<String>) {
        if let Some(partition) = steady {
            let detail = format!("broker {id} counts as idle, but {partition} has grown steadily");
            self.fail(cluster, Check::Success, detail);
        }
    }

    /// Iterates over the partitions that broker `id` leads because this process has elected it.
    fn elected_partitions<'c>(
        &self,
        cluster: &'c Cluster,
        id: BrokerId,
    ) -> impl Iterator<Item = &'c Partition> {
        self.elected.iter().filter_map(move |(place, &at)| {
            let partition = cluster.partitions.get(place)?;
            let is_own = partition.leader_since == at && Some(at) >= self.running_since;
            (is_own && partition.state.leader() == id).then_some(partition)
        })
    }

    /// Whether the replica on broker `id` was in sync and growing in a search that ended at `time`.
    fn has_grown_steadily(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        id: BrokerId,
        time: Duration,
    ) -> bool {
        let was_in_sync = partition
            .replica(id)
            .is_some_and(|replica| replica.unavailable_at + SEARCH_TIME <= time);
        // A trial must not elect a replica with a gap, which would delete records.
        let suits_trial =
            partition.state.isr().len() >= partition.min_isr.max(2) && !partition.has_gap_on(id);

        // Producers also pause while they look for a new leader, or if the present one rejects
        // them.
        let may_have_paused = cluster.spec.producer_pause.end > self.started_at
            || cluster.spec.discovery_time >= SEARCH_TIME
            || cluster
                .nodes
                .iter()
                .any(|node| node.id != id && node.rejects_writes());

        partition.traffic == Traffic::Steady
            && was_in_sync
            && suits_trial
            && !may_have_paused
            && self.has_only_read_faults(cluster)
    }

    fn has_only_read_faults(&self, cluster: &Cluster) -> bool {
        let mut faults = cluster.faults_since(self.started_at);
        faults.all(|scheduled| matches!(scheduled.fault, Fault::Unreadable(..)))
            && !cluster.has_overlapped_since(self.started_at)
    }
}
