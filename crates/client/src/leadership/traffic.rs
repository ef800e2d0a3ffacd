//! Measures how fast partitions are written, from repeated readings of their leaders' logs.
//!
//! DescribeLogDirs and ListOffsets both take each log's lock, and so can
//! [block a request handler](crate::blocked). Each broker therefore has its own task, with one
//! request in flight, which ends at the first failure. A faulty broker receives no request at all.
//!
//! A partition is read on the broker that led it when the sample began. That log keeps growing if
//! the broker becomes a follower, so a leader change does not interrupt the measurement. The
//! readings are discarded only if the broker has left the ISR, because its log then lacks records.
//!
//! A partition is not measured if its leader is stale or does not respond, if its log directory has
//! failed, or if its log shrinks in every interval. Neither is one that has no leader when the
//! sample begins, or that does not exist yet, but only that case causes no warning. A log that
//! shrinks in every interval of one half of the sample counts with the rate of the other.

mod meter;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, LoadSample, LoadUnit, Rate, Unverified, View};
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::time::{Instant, sleep_until};

use self::meter::{Half, Meter};
use super::read::view::{Brokers, evidence_timeout, failure_reason, observe_merged};
use super::weights::{Samples, led_partitions, log_sizes};
use super::{LeadershipError, boxed};
use crate::{
    Admin, ClientError, PartitionError, ReplicaOffsetKind, TopicPartition, TopicSelection,
};

/// The time between two readings of a broker. A deletion of segments spoils one such interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// The result of [`sample_traffic`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TrafficSample {
    /// The rates of the partitions that were measured.
    pub load: LoadSample,
    /// Why the other partitions were not measured, with one item for each of their leaders.
    pub unverified: Vec<Unverified>,
}

impl TrafficSample {
    /// Returns the rates, or fails if a partition with a leader was not measured.
    pub fn require_complete(self) -> Result<LoadSample, LeadershipError> {
        match self.unverified.into_iter().next() {
            Some(item) => Err(LeadershipError::unreadable(
                item.subject.to_string(),
                item.reason,
            )),
            None => Ok(self.load),
        }
    }

    /// Fails if a partition of `required` has a leader, and was not measured. `required` must be a
    /// part of the sampled cluster.
    pub fn require_measured(&self, required: &Cluster) -> Result<(), LeadershipError> {
        let leaders: BTreeSet<_> = required
            .partitions()
            .filter(|(name, _, partition)| self.load.rate(name, partition.index).is_none())
            .filter_map(|(.., partition)| partition.leader)
            .collect();

        let is_required = |item: &&Unverified| item.broker.is_some_and(|id| leaders.contains(&id));
        match self.unverified.iter().find(is_required).cloned() {
            Some(item) => Err(LeadershipError::unreadable(
                item.subject.to_string(),
                item.reason,
            )),
            None => Ok(()),
        }
    }
}

/// Measures the write rate of each partition of `selected` that has a leader, for about `duration`.
///
/// The partitions of a broker that is faulty in `view`, or that fails during the sample, remain
/// unmeasured. The function fails only if a broker denies the request, or if the metadata cannot be
/// read afterwards. Bytes need DESCRIBE on the cluster, and records need it on the topics.
pub async fn sample_traffic(
    admin: &Admin,
    view: &View,
    selected: &Cluster,
    unit: LoadUnit,
    duration: Duration,
) -> Result<TrafficSample, LeadershipError> {
    let led = led_partitions(selected);
    let mut brokers = Brokers::responding(admin, view);
    brokers
        .addresses
        .retain(|&id, _| led.contains_key(&id) && may_read_logs(view, id));

    let timeout = evidence_timeout(admin);
    let tasks = brokers.spawn(|id, admin| {
        let reader = LogReader {
            admin,
            broker: id,
            partitions: led[&id].clone(),
            unit,
            timeout,
            errors: BTreeMap::new(),
        };
        reader.measure(duration)
    });
    let mut results: BTreeMap<_, _> = tasks.join_all().await.into_iter().collect();

    let topics = TopicSelection::named(selected.topics.keys().cloned());
    let (latest, _) = boxed(observe_merged(admin, &topics)).await?;

    let mut load = LoadSample::new(unit);
    let mut unverified = Vec::new();
    for (&id, partitions) in &led {
        let missing = match results.remove(&id) {
            Some(Ok((reader, meters))) => reader.record_rates(&meters, &latest, &mut load),
            Some(Err(error @ ClientError::NotAuthorized { .. })) => return Err(error.into()),
            Some(Err(error)) => Some(unmeasured(id, partitions, failure_reason(&error))),
            None => Some(unmeasured(id, partitions, describe_fault(view, id))),
        };
        unverified.extend(missing);
    }
    Ok(TrafficSample { load, unverified })
}

/// Fails if a partition of `selected` has a leader that [`sample_traffic`] would leave out. A caller
/// that needs every partition can thus fail before it sends a request.
pub fn require_readable_logs(view: &View, selected: &Cluster) -> Result<(), LeadershipError> {
    for (id, partitions) in led_partitions(selected) {
        if !may_read_logs(view, id) {
            let item = unmeasured(id, &partitions, describe_fault(view, id));
            return Err(LeadershipError::unreadable(
                item.subject.to_string(),
                item.reason,
            ));
        }
    }
    Ok(())
}

/// Whether nothing suggests that a request about the broker's logs would block.
fn may_read_logs(view: &View, id: BrokerId) -> bool {
    view.brokers
        .get(&id)
        .is_some_and(|broker| match broker.status {
            BrokerStatus::Responding => true,
            // A broker is also slow if its disk does not respond.
            BrokerStatus::Slow => broker.log_dirs.is_some(),
            _ => false,
        })
}

fn describe_fault(view: &View, id: BrokerId) -> String {
    match view.brokers.get(&id) {
        Some(broker) if broker.status != BrokerStatus::Responding => {
            format!("the broker is {}: {}", broker.status.name(), broker.reason)
        }
        _ => "the metadata has no address of the broker".to_owned(),
    }
}

/// Describes `partitions`, which must not be empty.
fn unmeasured(
    broker: BrokerId,
    partitions: &[TopicPartition],
    reason: impl ToString,
) -> Unverified {
    let first = &partitions[0];
    let subject = match partitions.len() {
        1 => format!("the load of {first} on broker {broker}"),
        count => format!("the load of {count} partitions on broker {broker}, such as {first}"),
    };
    Unverified::new(Some(broker), subject, reason)
}

/// Reads the logs of one broker.
struct LogReader {
    /// A client that sends everything to the broker.
    admin: Admin,
    broker: BrokerId,
    /// The partitions, in sorted order.
    partitions: Vec<TopicPartition>,
    unit: LoadUnit,
    timeout: Duration,
    /// The latest error that the broker has reported for each partition.
    errors: BTreeMap<TopicPartition, PartitionError>,
}

impl LogReader {
    /// Returns a meter for each partition. Both halves get an interval, however slow the broker is.
    async fn measure(mut self, duration: Duration) -> Result<(Self, Vec<Meter>), ClientError> {
        let mut meters = vec![Meter::default(); self.partitions.len()];
        let origin = Instant::now();
        let mut sent_at = origin;
        self.update(&mut meters, origin, Half::First).await?;

        for half in [Half::First, Half::Second] {
            let end = sent_at + duration / 2;

            loop {
                // A broker with many partitions gets as much rest as its response took.
                let interval = INTERVAL.max(2 * sent_at.elapsed());
                sleep_until(end.min(sent_at + interval)).await;

                sent_at = Instant::now();
                self.update(&mut meters, origin, half).await?;
                if sent_at >= end {
                    break;
                }
            }
        }
        Ok((self, meters))
    }

    async fn update(
        &mut self,
        meters: &mut [Meter],
        origin: Instant,
        half: Half,
    ) -> Result<(), ClientError> {
        let values = match self.unit {
            LoadUnit::Records => self.read_end_offsets().await?,
            _ => log_sizes(&self.admin, &self.partitions).await?,
        };

        let time = origin.elapsed();
        for (id, meter) in self.partitions.iter().zip(meters) {
            meter.record(time, values.get(id).copied(), half);
        }
        Ok(())
    }

    async fn read_end_offsets(&mut self) -> Result<Samples, ClientError> {
        let read = || {
            let kind = ReplicaOffsetKind::LogEnd;
            self.admin
                .replica_offsets(self.broker, &self.partitions, kind, self.timeout)
        };

        let ends = match read().await {
            // The broker may have closed an idle connection. A timeout is a different error.
            Err(ClientError::Net(_)) => read().await?,
            result => result?,
        };

        let mut offsets = Samples::new();
        for (id, end) in ends {
            match end {
                Ok(end) => offsets.extend(u64::try_from(end.offset.0).map(|offset| (id, offset))),
                Err(error) => {
                    self.errors.insert(id, error);
                }
            }
        }
        Ok(offsets)
    }

    /// Adds the rates that the `meters` prove to `load`, and describes the other partitions.
    fn record_rates(
        &self,
        meters: &[Meter],
        latest: &Cluster,
        load: &mut LoadSample,
    ) -> Option<Unverified> {
        let mut missing = Vec::new();
        let mut first_reason = None;

        for (id, meter) in self.partitions.iter().zip(meters) {
            match self.proven_rate(id, meter, latest) {
                Ok(rate) => load.insert(&id.topic, id.partition.0, rate),
                Err(reason) => {
                    missing.push(id.clone());
                    first_reason.get_or_insert(reason);
                }
            }
        }

        first_reason.map(|reason| unmeasured(self.broker, &missing, reason))
    }

    fn proven_rate(
        &self,
        id: &TopicPartition,
        meter: &Meter,
        latest: &Cluster,
    ) -> Result<Rate, String> {
        let Some(partition) = latest.partition(&id.topic, id.partition.0) else {
            return match latest.topic_errors.get(&id.topic) {
                // A deleted topic puts no load on any broker.
                Some(&ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(Rate::default()),
                Some(code) => Err(code.to_string()),
                None => Err("the metadata no longer has the partition".to_owned()),
            };
        };
        if !partition.reported_isr.contains(&self.broker) {
            return Err("the broker left the ISR during the sample".to_owned());
        }

        meter.rate().ok_or_else(|| match self.errors.get(id) {
            Some(error) => error.to_string(),
            None => "the broker did not report the log, or it shrank in every interval".to_owned(),
        })
    }
}
