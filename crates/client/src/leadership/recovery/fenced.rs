//! Finds out whether the fenced brokers have stopped.
//!
//! A broker that is cut off from the controllers does not learn that it is fenced. It still leads
//! in its own metadata, and acknowledges `acks=all` writes if it is the whole ISR. An unclean
//! election would discard them. The same network partition can hide the broker from this client, so
//! only a refused connection shows that it has stopped. Without that, the operator must confirm the
//! stop if the broker and the followers that may still fetch from it reach the min ISR.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_net::Cause;
use klamm_plan::{
    BrokerStatus, Cluster, PartitionId, RecoveryObstacle, RecoveryPlan, RecoveryReplica,
    Unverified, View,
};
use klamm_protocol::SmallString;
use tokio::task::JoinSet;

use super::find_all;
use crate::leadership::read::view::{
    failure_reason, forwarder, list_brokers, lowest_min_isrs, pinned,
};
use crate::leadership::session;
use crate::raw::address;
use crate::{Admin, BrokerId, ClientError, ClusterDescription, DescribeClusterOptions};

/// A host that is down delays each wave of a recovery by this much.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The fenced brokers that have a replica of an offline partition.
#[derive(Debug, Default)]
pub(super) struct FencedBrokers(BTreeMap<BrokerId, Process>);

/// The min ISRs that are known, by topic.
pub(super) type MinIsrs = BTreeMap<SmallString, usize>;

/// What a probe shows of a fenced broker's process.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Process {
    /// The broker's address refuses connections.
    Stopped,
    /// The broker's own metadata lists it as live.
    Serving,
    /// The broker may be running, for this reason.
    Unknown(String),
}

impl FencedBrokers {
    /// Connects to the fenced brokers of the offline partitions in `ids`.
    pub(super) async fn probe(admin: &Admin, cluster: &Cluster, ids: &[PartitionId]) -> Self {
        let fenced: BTreeSet<_> = find_all(cluster, ids)
            .filter(|(_, partition)| partition.is_offline())
            .flat_map(|(_, partition)| partition.replicas.iter().copied())
            .filter(|id| !cluster.brokers.contains_key(id))
            .collect();
        if fenced.is_empty() {
            return Self::default();
        }

        let options = DescribeClusterOptions {
            include_fenced: true,
            ..Default::default()
        };
        let described = forwarder(admin).describe_cluster(options).await;

        // The probes replace this for each broker whose address is known.
        let no_address = Process::Unknown(reason_for_missing_address(&described));
        let mut processes: BTreeMap<_, _> =
            fenced.iter().map(|&id| (id, no_address.clone())).collect();

        let probes: JoinSet<_> = described
            .into_iter()
            .flat_map(|description| description.brokers)
            .filter(|broker| fenced.contains(&broker.id))
            .filter_map(|broker| address(broker.id.0, &broker.host, broker.port))
            .map(|(id, address)| {
                // Its outdated metadata must not direct any other request.
                let client = session::with_own_pool(&admin.client);
                let broker = pinned(&Admin { client }, address, TIMEOUT);
                async move { (id, list_brokers(&broker).await) }
            })
            .collect();

        for (id, response) in probes.join_all().await {
            let process = match response {
                // Another broker, even one of another cluster, may have taken over the address.
                Ok(seen) if seen.id == cluster.id && seen.brokers.contains_key(&id) => {
                    Process::Serving
                }
                Ok(_) => Process::Unknown("a broker still responds at its address".to_owned()),
                Err(error) if is_refused(&error) => Process::Stopped,
                Err(error) => Process::Unknown(failure_reason(&error)),
            };
            processes.insert(id, process);
        }
        Self(processes)
    }

    /// Adopts a `later` probe. A missed response proves nothing, so a broker that was serving keeps
    /// that state until it refuses a connection or is unfenced.
    pub(super) fn update(&mut self, later: Self, cluster: &Cluster) {
        self.0.retain(|id, process| {
            *process == Process::Serving && !cluster.brokers.contains_key(id)
        });
        for (id, process) in later.0 {
            if process == Process::Stopped || !self.is_serving(id) {
                self.0.insert(id, process);
            }
        }
    }

    /// Whether the broker is known to be cut off from the controllers, but not from the clients.
    pub(super) fn is_serving(&self, id: BrokerId) -> bool {
        self.0.get(&id) == Some(&Process::Serving)
    }

    fn has_stopped(&self, id: BrokerId) -> bool {
        self.0.get(&id) == Some(&Process::Stopped)
    }

    /// Reads the min ISRs of the offline partitions in `ids` whose fenced brokers may be running.
    pub(super) async fn read_min_isrs(
        &self,
        admin: &Admin,
        view: &View,
        ids: &[PartitionId],
    ) -> MinIsrs {
        let may_be_running = |id: &BrokerId| self.0.contains_key(id) && !self.has_stopped(*id);
        let topics: BTreeSet<_> = find_all(&view.cluster, ids)
            .filter(|(_, partition)| partition.is_offline())
            .filter(|(_, partition)| partition.replicas.iter().any(may_be_running))
            .map(|(id, _)| id.0.clone())
            .collect();
        if topics.is_empty() {
            return MinIsrs::new();
        }
        lowest_min_isrs(admin, view, &topics).await
    }

    /// Rules out the election of `plan` if a broker with an unverified stop could still acknowledge
    /// writes, and is not among the `confirmed` ones.
    pub(super) fn require_confirmation(
        &self,
        view: &View,
        plan: &mut RecoveryPlan,
        min_isr: Option<usize>,
        confirmed: &BTreeSet<BrokerId>,
    ) {
        // A broker with current metadata does not fetch from the old leader.
        let is_fenced_off = |id| {
            let status = view.status(id);
            view.starting.contains(&id)
                || matches!(status, Some(BrokerStatus::Responding | BrokerStatus::Slow))
        };
        let may_take_part =
            |id| !is_fenced_off(id) && !self.has_stopped(id) && !confirmed.contains(&id);

        let replicas = plan.replicas.iter();
        let possible_isr = replicas.filter(|replica| may_take_part(replica.broker));
        if possible_isr.count() < min_isr.unwrap_or(1).min(plan.replicas.len()) {
            return;
        }

        for replica in &mut plan.replicas {
            if replica.unverified_stop.is_none() || confirmed.contains(&replica.broker) {
                continue;
            }

            replica.may_acknowledge = true;
            if plan.election.is_ok() {
                plan.election = Err(RecoveryObstacle::UnverifiedStop(replica.broker));
            }
        }
    }

    /// Marks the replicas that may still act as the leader after an election.
    pub(super) fn mark_unverified_stops(&self, view: &View, plan: &mut RecoveryPlan) {
        let may_have_led =
            |replica: &RecoveryReplica| replica.is_clean_candidate || replica.is_last_known_leader;
        let is_leader_known = plan.replicas.iter().any(may_have_led);

        for replica in &mut plan.replicas {
            let id = replica.broker;
            // A live or starting broker fetches the metadata log, so it knows that it is not the
            // leader.
            if view.cluster.brokers.contains_key(&id) || view.starting.contains(&id) {
                continue;
            }

            let reason = match self.0.get(&id) {
                Some(Process::Stopped) => continue,
                Some(Process::Serving) => "it is fenced, but still serves clients",
                // Only the former leader can acknowledge writes.
                _ if is_leader_known && !may_have_led(replica) => continue,
                Some(Process::Unknown(reason)) => reason,
                None => "it was fenced during this command",
            };
            let subject = format!("that broker {id} has stopped");
            replica.unverified_stop = Some(Unverified::new(Some(id), subject, reason));
        }
    }
}

/// Explains why a DescribeCluster response lacks the address of a fenced broker.
fn reason_for_missing_address(described: &Result<ClusterDescription, ClientError>) -> String {
    let brokers = match described {
        Ok(description) => &description.brokers,
        Err(error) => {
            let reason = failure_reason(error);
            return format!("failed to read its address with DescribeCluster: {reason}");
        }
    };

    let reports_fenced_brokers = brokers.iter().any(|broker| broker.fenced.is_some());
    if reports_fenced_brokers {
        "it is not registered with this listener, so its address is unknown".to_owned()
    } else {
        "only Kafka 4.0 and later report the address of a fenced broker".to_owned()
    }
}

fn is_refused(error: &ClientError) -> bool {
    match error {
        ClientError::GaveUp { last, .. } => last.as_deref().is_some_and(is_refused),
        ClientError::Net(error) => matches!(error.cause, Cause::Refused),
        _ => false,
    }
}
