//! Finds out whether the fenced brokers have stopped.
//!
//! A broker that is cut off from the controllers does not learn that it is fenced. It still leads
//! in its own metadata, and acknowledges `acks=all` writes if it is the whole ISR. An unclean
//! election would discard them. The same network partition can hide the broker from this client, so
//! only a refused connection shows that it has stopped. Without that, the operator must confirm the
//! stop if the broker and the followers that may still fetch from it reach the min ISR.
//!
//! A broker that accepts a connection is running, even if it stays silent. It may resume with the
//! best log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_net::Cause;
use klamm_plan::{
    BrokerStatus, Cluster, PartitionId, RecoveryObstacle, RecoveryPlan, RecoveryReplica, Subject,
    Unverified, View,
};
use klamm_protocol::SmallString;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::find_all;
use crate::leadership::read::view::{
    failure_reason, forwarder, list_brokers, lowest_min_isrs, pinned,
};
use crate::leadership::session;
use crate::raw::address;
use crate::{
    Admin, BrokerId, ClientError, ClusterDescription, DescribeClusterOptions, ServerAddress,
};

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
    /// The broker's address accepts connections, but no response arrives.
    Paused,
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
                let broker = pinned(&Admin { client }, address.clone(), TIMEOUT);
                async move {
                    let probes =
                        tokio::join!(list_brokers(&broker), accepts_before_tls(&broker, &address));
                    (id, probes)
                }
            })
            .collect();

        for (id, (response, is_port_open)) in probes.join_all().await {
            let process = match response {
                // Another broker, even one of another cluster, may have taken over the address.
                Ok(seen) if seen.id == cluster.id && seen.brokers.contains_key(&id) => {
                    Process::Serving
                }
                Ok(_) => Process::Unknown("a broker still responds at its address".to_owned()),
                Err(error) => match network_cause(&error) {
                    Some(Cause::Refused) => Process::Stopped,
                    Some(Cause::Timeout { .. }) => Process::Paused,
                    Some(Cause::ConnectTimeout { .. }) if is_port_open => Process::Paused,
                    _ => Process::Unknown(failure_reason(&error)),
                },
            };
            processes.insert(id, process);
        }
        Self(processes)
    }

    /// Adopts a `later` probe. A missed response proves nothing, and a paused broker's accept queue
    /// fills up. A broker that was running therefore keeps that state until it refuses a connection
    /// or is unfenced.
    pub(super) fn update(&mut self, later: Self, cluster: &Cluster) {
        self.0.retain(|id, process| {
            matches!(process, Process::Serving | Process::Paused)
                && !cluster.brokers.contains_key(id)
        });
        for (id, process) in later.0 {
            let is_proof = matches!(process, Process::Stopped | Process::Serving);
            if is_proof || !self.0.contains_key(&id) {
                self.0.insert(id, process);
            }
        }
    }

    /// Whether the broker accepts connections, but does not respond.
    pub(super) fn is_paused(&self, id: BrokerId) -> bool {
        self.0.get(&id) == Some(&Process::Paused)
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
                Some(Process::Paused) => "it accepts connections, but sends no response",
                Some(Process::Unknown(reason)) => reason,
                None => "it was fenced during this command",
            };
            let subject = Subject::Stopped(id);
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

/// Whether the port of a TLS listener accepts a connection. The handshake with a paused broker times
/// out just like a connection to a host without power.
async fn accepts_before_tls(admin: &Admin, address: &ServerAddress) -> bool {
    let pool = admin.client.pool();
    if pool.tls().is_none() {
        return false;
    }

    let connection = timeout(TIMEOUT, pool.unsecured().connect(address)).await;
    matches!(connection, Ok(Ok(_)))
}

fn network_cause(error: &ClientError) -> Option<&Cause> {
    match error {
        ClientError::GaveUp { last, .. } => network_cause(last.as_deref()?),
        ClientError::Net(error) => Some(&error.cause),
        _ => None,
    }
}
