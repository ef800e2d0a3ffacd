//! Checks that the model has a reason for each refusal. A toolkit that refused everything would
//! pass all other checks. A refusal by the comparison must also precede every
//! change in its broker's favour.

use std::collections::BTreeSet;

use klamm_client::leadership::plan::Ground;
use klamm_client::leadership::{Admission, AdmissionResult, AdmissionStep};
use klamm_protocol::BrokerId;

use super::causes::interference;
use super::stops::{outage, quorum_loss};
use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Partition, Reorder};
use crate::fault::{BadChange, Fault};
use crate::report::{Limit, Milestone};
use crate::scenario::{Access, DeniedApi};
use crate::traffic::Traffic;

impl Checker {
    /// `check` has refused the stop of `nodes` or, without any, has found the cluster unhealthy.
    pub(crate) fn check_refusal(&mut self, cluster: &mut Cluster, nodes: &BTreeSet<BrokerId>) {
        let mut partitions = cluster.partitions.values();
        let is_unsafe = partitions.any(|it| outage(cluster, it, nodes, &self.stop_rules).is_some())
            || quorum_loss(cluster, nodes).is_some();
        let is_unknown = cluster.spec.denied == Some(DeniedApi::DescribeQuorum)
            && nodes.iter().any(|&id| cluster.nodes[id].is_voter);
        let is_founded = is_unsafe || is_unknown || cluster.was_disturbed_since(self.started_at);
        let detail = format_args!("the check of {nodes:?} failed on a healthy cluster");
        self.require(cluster, Check::Refusal, is_founded, detail);
    }

    /// The toolkit repeats no restart unless the operator excludes some of `topics`.
    pub(crate) fn check_exclusion(&mut self, cluster: &mut Cluster, topics: &BTreeSet<String>) {
        let rules = &self.stop_rules;
        let is_endangered = |partition: &Partition, id: BrokerId| {
            // A successor must respond to the toolkit, which no broker does through a tunnel. A node
            // in a crash loop may be down now, but is again the sole leader at its next start.
            let lacks_successor = cluster.spec.access == Access::Tunnel
                || cluster.nodes[id].installed == Some(BadChange::CrashesAsLeader);
            lacks_successor && partition.state.isr().iter().all(|it| *it == id)
                || outage(cluster, partition, &[id].into(), rules).is_some()
        };
        let mut partitions = cluster
            .partitions
            .values()
            .filter(|it| topics.contains(&it.topic));
        let is_founded = partitions.any(|it| rules.again.iter().any(|&id| is_endangered(it, id)));
        let detail =
            format_args!("a repair was refused for {topics:?}, which it does not endanger");
        self.require(cluster, Check::Refusal, is_founded, detail);
    }

    /// A run that has refused a broker for its settings or its logs must not have made it
    /// preferred.
    pub(crate) fn check_compared_first(&mut self, cluster: &mut Cluster, admission: &Admission) {
        let is_compared = matches!(
            admission.step,
            Some(AdmissionStep::Settings | AdmissionStep::Logs)
        );
        if admission.is_admitted() || !is_compared {
            return;
        }

        // A broker can be compared only while it is in sync.
        let id = admission.broker;
        let replicas = cluster.partitions.values().filter_map(|it| it.replica(id));
        let in_sync_since = replicas.map(|replica| replica.unavailable_at).max();

        let is_promotion = |reorder: &&Reorder| {
            let is_own =
                Some(reorder.at) >= self.running_since && reorder.is_rivals == self.is_rival;
            is_own && reorder.to.first() == Some(&id) && reorder.from[0] != id
        };
        let promotions = cluster.partitions.values().filter_map(|partition| {
            let reorder = partition.reorders.iter().find(is_promotion)?;
            Some((reorder.at, partition))
        });
        let first = promotions.min_by_key(|&(at, _)| at);

        let finding = first.map(|(at, partition)| {
            Finding::new(format!(
                "broker {id} is refused after its promotion at {at:?}"
            ))
            .aged(at.saturating_sub(in_sync_since.unwrap_or_default()))
            .explained_by(interference(cluster, partition, self.started_at))
        });
        self.judge(cluster, Check::Comparison, finding.into_iter().collect());
    }

    pub(crate) fn check_admission(&mut self, cluster: &mut Cluster, admission: &Admission) {
        let (id, since) = (admission.broker, self.started_at);
        for gap in &admission.gaps {
            let mut partitions = cluster.partitions.values();
            let is_founded = partitions.any(|it| {
                (it.topic.as_str(), it.index) == (&gap.partition.0, gap.partition.1)
                    && it.is_trimmed_on(id)
            });
            let detail = format_args!("broker {id} has all retained records of {}", gap.name());
            self.require(cluster, Check::Refusal, is_founded, detail);
        }

        let was_faulty = |id| {
            cluster.nodes[id].installed.is_some()
                || cluster.is_restarting(id)
                || cluster
                    .faults_since(since)
                    .any(|it| it.node == id && !it.fault.is_harmless())
        };
        let mut hosted = cluster
            .partitions
            .values()
            .filter(|it| it.replica(id).is_some());
        let has_resumed = cluster
            .faults_since(since)
            .any(|it| it.fault == Fault::Stall && (since..cluster.now).contains(&it.period.end));
        let is_founded = match admission.result {
            AdmissionResult::Failed
                if !was_faulty(id)
                    && has_resumed
                    && admission.ground == Some(Ground::ResumedFollowers) =>
            {
                return cluster.excuse(Milestone::Limit(Limit::ResumedFollower), admission);
            }
            // The faults of all followers of a partition look like one of its leader.
            AdmissionResult::Failed => {
                was_faulty(id)
                    || hosted.any(|it| {
                        let mut followers = it.replicas.iter().filter(|it| it.broker != id);
                        it.replicas.len() > 1 && followers.all(|it| was_faulty(it.broker))
                    })
            }
            // No offset shows that a compacted log has been copied again.
            AdmissionResult::Deferred => {
                cluster.was_disturbed_since(since)
                    || admission.step == Some(AdmissionStep::Settings)
                        && cluster.has_lower_limit(id)
                    || cluster.spec.defect == Some((id, BadChange::Compacts))
                    || self.failed_leaders.contains(&id)
                        && hosted.any(|it| it.traffic != Traffic::Steady)
            }
            // The operator forces a repaired broker whose logs or trial cannot show the repair.
            AdmissionResult::Untested if admission.ground == Some(Ground::Forced) => {
                cluster.spec.defect == Some((id, BadChange::Compacts))
                    || self.failed_leaders.contains(&id)
            }
            // The command may have had only idle partitions to give to the broker, or those of a
            // leader that accepts no record.
            AdmissionResult::Untested => {
                Evidence::Followers.can_be_missing(cluster, id, since)
                    || hosted.any(|it| it.traffic != Traffic::Steady)
                    || cluster
                        .nodes
                        .iter()
                        .any(|it| it.id != id && it.rejects_writes())
            }
            // A demotion moves no leader.
            AdmissionResult::Drained if admission.ground == Some(Ground::Demoted) => {
                hosted.any(|it| it.once_unfit.contains(&id)) || cluster.has_lower_limit(id)
            }
            AdmissionResult::Drained => return self.check_stays_drained(cluster, id),
            _ => return,
        };
        self.require(cluster, Check::Refusal, is_founded, admission);
    }
}
