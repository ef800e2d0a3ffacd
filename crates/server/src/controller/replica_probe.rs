//! Performs the runtime's replica probes, with one client connection to each broker.

use std::collections::BTreeMap;

use klamm_client::{Admin, ClientError, PartitionError, ReplicaOffsetKind, TopicPartition};
use klamm_controller::runtime::{
    ProbeFailure, ProbedReplica, ReplicaProbe, ReplicaQuery, ReplicaReading,
};
use klamm_metadata::{BrokerEpoch, Cluster, Place};
use klamm_net::ServerAddress;
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};
use klamm_replica::LogPosition;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Handle;
use super::broker_connector::{BrokerConnector, classify};

type Readings = BTreeMap<Place, ReplicaReading>;

impl BrokerConnector {
    /// Checks that the broker allows every request of a replica probe, for the given partitions.
    pub(crate) async fn check(
        &self,
        broker: BrokerId,
        addresses: Vec<ServerAddress>,
        partitions: &[TopicPartition],
    ) -> Result<(), ProbeFailure> {
        let admin = self.connect(broker, addresses).await?;
        // Unlike a search for the last epoch, a lookup sends its Fetch for an empty log too.
        let epochs = partitions.iter().map(|id| (id.clone(), LeaderEpoch(0)));
        let epochs = epochs.collect();
        let ends = admin.replica_epoch_ends(None, &epochs, ReplicaProbe::TIMEOUT);
        let ends = ends.await.map_err(|error| classify(&error))?;
        ends.iter()
            .try_for_each(|(id, result)| check_access(id, result))
    }
}

/// Runs replica probes, and reports their results to the controller. Dropping it cancels them.
pub(crate) struct ReplicaProber {
    connector: BrokerConnector,
    controller: Handle,
    runtime: tokio::runtime::Handle,
    brokers: BTreeMap<BrokerId, Channel>,
}

/// The connection to one incarnation of a broker.
struct Channel {
    epoch: BrokerEpoch,
    /// The connected client, while no probe uses it.
    idle: Option<Admin>,
    /// The latest probe. The set cancels it when it is dropped.
    _task: JoinSet<()>,
}

impl std::fmt::Debug for ReplicaProber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReplicaProber")
    }
}

impl ReplicaProber {
    /// Creates a prober on the current tokio runtime.
    pub(crate) fn new(connector: BrokerConnector, controller: Handle) -> Self {
        Self {
            connector,
            controller,
            runtime: tokio::runtime::Handle::current(),
            brokers: BTreeMap::new(),
        }
    }

    /// Cancels all probes, and closes their connections.
    pub(super) fn disconnect(&mut self) {
        self.brokers.clear();
    }

    pub(super) fn start(&mut self, probe: Box<ReplicaProbe>, cluster: &Cluster) {
        let (id, epoch) = (probe.broker.id, probe.broker.epoch);
        let previous = self.brokers.remove(&id);
        if previous.is_none() {
            self.brokers.retain(|id, _| cluster.broker(*id).is_some());
        }
        // Without a request, only a new connection shows anything.
        let is_reusable = |it: &Channel| it.epoch == epoch && !probe.replicas.is_empty();
        let idle = previous.filter(is_reusable).and_then(|it| it.idle);
        let addresses = self.connector.addresses(&probe.broker, cluster);
        let (connector, handle) = (self.connector.clone(), self.controller.clone());
        let run = async move {
            let result = perform(&connector, addresses, idle, &probe).await;
            let reported = handle.run(move |controller| {
                let channel = controller.replica_prober.brokers.get_mut(&id);
                if let Some(channel) = channel.filter(|it| it.epoch == epoch) {
                    channel.idle = result.as_ref().ok().map(|(admin, _)| admin.clone());
                }
                if let Some(mut active) = controller.active() {
                    let result = result.map(|(_, readings)| readings);
                    active.runtime.replica_probe_finished(&probe, result);
                }
            });
            // The controller may have stopped.
            let _ = reported.await;
        };
        let mut task = JoinSet::new();
        task.spawn_on(run, &self.runtime);
        let channel = Channel {
            epoch,
            idle: None,
            _task: task,
        };
        self.brokers.insert(id, channel);
    }
}

async fn perform(
    connector: &BrokerConnector,
    addresses: Result<Vec<ServerAddress>, ProbeFailure>,
    idle: Option<Admin>,
    probe: &ReplicaProbe,
) -> Result<(Admin, Readings), ProbeFailure> {
    let attempt = async {
        let addresses = addresses?;
        let admin = match idle {
            Some(admin) => admin,
            None => connector.connect(probe.broker.id, addresses).await?,
        };
        let mut readings = read_offsets(&admin, &probe.replicas).await?;
        readings.extend(read_logs(&admin, &probe.replicas).await?);
        Ok((admin, readings))
    };
    let result = timeout(ReplicaProbe::TIMEOUT, attempt).await;
    result.unwrap_or(Err(ProbeFailure::TimedOut))
}

async fn read_offsets(admin: &Admin, replicas: &[ProbedReplica]) -> Result<Readings, ProbeFailure> {
    let read = async |kind, queries: &[ReplicaQuery]| {
        let batch = Batch::of(replicas, |query| queries.contains(&query));
        let partitions = batch.partitions();
        let request = admin.replica_offsets(None, &partitions, kind, ReplicaProbe::TIMEOUT);
        batch.send(request).await
    };
    let queries = [ReplicaQuery::LogEnd, ReplicaQuery::LeaderOffsets];
    let ends = read(ReplicaOffsetKind::LogEnd, &queries).await?;
    let high_watermarks = read(ReplicaOffsetKind::HighWatermark, &queries[1..]).await?;
    let readings = ends.into_iter().filter_map(|(place, end)| {
        let high_watermark = high_watermarks.get(&place);
        let high_watermark = high_watermark.filter(|it| it.leader_epoch == end.leader_epoch);
        let reading = ReplicaReading::Offsets {
            leader_epoch: end.leader_epoch?,
            end: end.offset,
            high_watermark: high_watermark.map(|it| it.offset),
        };
        Some((place, reading))
    });
    Ok(readings.collect())
}

async fn read_logs(admin: &Admin, replicas: &[ProbedReplica]) -> Result<Readings, ProbeFailure> {
    let batch = Batch::of(replicas, |query| query == ReplicaQuery::Position);
    let partitions = batch.partitions();
    let request = admin.replica_logs(None, &partitions, ReplicaProbe::TIMEOUT);
    let logs = batch.send(request).await?.into_iter();
    let positions = logs.filter_map(|(place, log)| {
        let reading = ReplicaReading::Position {
            leader_epoch: log.leader_epoch?,
            position: LogPosition::new(log.last_epoch, log.end),
        };
        Some((place, reading))
    });

    let batch = Batch::of(replicas, |query| matches!(query, ReplicaQuery::EpochEnd(_)));
    let epochs = batch.0.iter().filter_map(|(id, it)| match it.query {
        ReplicaQuery::EpochEnd(epoch) => Some((id.clone(), epoch)),
        _ => None,
    });
    let epochs = epochs.collect();
    let request = admin.replica_epoch_ends(None, &epochs, ReplicaProbe::TIMEOUT);
    let ends = batch.send(request).await?.into_iter();
    let ends = ends.map(|(place, end)| (place, ReplicaReading::EpochEnd(end)));
    Ok(positions.chain(ends).collect())
}

/// The replicas of a probe that share one client call.
struct Batch<'a>(BTreeMap<TopicPartition, &'a ProbedReplica>);

impl<'a> Batch<'a> {
    fn of(replicas: &'a [ProbedReplica], is_wanted: impl Fn(ReplicaQuery) -> bool) -> Self {
        let wanted = replicas.iter().filter(|it| is_wanted(it.query));
        let entries = wanted.map(|it| (TopicPartition::new(&*it.topic, it.place.index), it));
        Self(entries.collect())
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        self.0.keys().cloned().collect()
    }

    /// Sends `request` unless the batch is empty. Omits the partitions that return an error.
    async fn send<T>(
        &self,
        request: impl Future<
            Output = Result<BTreeMap<TopicPartition, Result<T, PartitionError>>, ClientError>,
        >,
    ) -> Result<BTreeMap<Place, T>, ProbeFailure> {
        let mut found = BTreeMap::new();
        if self.0.is_empty() {
            return Ok(found);
        }
        for (id, result) in request.await.map_err(|error| classify(&error))? {
            check_access(&id, &result)?;
            found.extend(self.0.get(&id).map(|it| it.place).zip(result.ok()));
        }
        Ok(found)
    }
}

fn check_access<T>(
    id: &TopicPartition,
    result: &Result<T, PartitionError>,
) -> Result<(), ProbeFailure> {
    match result {
        Err(error) if error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            let text = format!("not authorized to read topic {}", id.topic);
            Err(ProbeFailure::Denied(text))
        }
        _ => Ok(()),
    }
}
