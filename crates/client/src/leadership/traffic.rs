//! Measures how fast partitions are written, from repeated readings of their leaders' logs.
//!
//! DescribeLogDirs and ListOffsets both take each log's lock, and so can
//! [block a request handler](crate::blocked). Each broker therefore has its own task, with one
//! request in flight, which ends at the first failure. A faulty broker receives no request at all.
//!
//! A partition is read on the broker that led it when the sample began. That log keeps growing if
//! the broker becomes a follower, so a leader change does not interrupt the measurement. The
//! readings are discarded only if the broker has left the ISR, because its log then lacks records.

mod meter;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, LoadSample, LoadUnit, Rate, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep_until};

use self::meter::{Half, Meter};
use super::read::view::{Brokers, evidence_timeout, failure_reason, observe_merged};
use super::weights::{Samples, led_partitions, log_sizes};
use super::{LeadershipError, boxed};
use crate::call::{Call, Effect};
use crate::client::Route;
use crate::{Admin, ClientError, ReplicaOffsetKind, TopicPartition, TopicSelection};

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
            Some(item) => Err(LeadershipError::unreadable(item.subject, item.reason)),
            None => Ok(self.load),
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
            Some(Ok(meters)) => record_rates(id, partitions, &meters, &latest, &mut load),
            Some(Err(error @ ClientError::NotAuthorized { .. })) => return Err(error.into()),
            Some(Err(error)) => Some(unmeasured(id, partitions, failure_reason(&error))),
            None => Some(unmeasured(id, partitions, describe_fault(view, id))),
        };
        unverified.extend(missing);
    }
    Ok(TrafficSample { load, unverified })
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

/// Adds the rates that a broker's `meters` prove to `load`, and describes the other partitions.
fn record_rates(
    broker: BrokerId,
    partitions: &[TopicPartition],
    meters: &[Meter],
    latest: &Cluster,
    load: &mut LoadSample,
) -> Option<Unverified> {
    let mut missing = Vec::new();
    let mut first_reason = None;

    for (id, meter) in partitions.iter().zip(meters) {
        match proven_rate(broker, id, meter, latest) {
            Ok(rate) => load.insert(&id.topic, id.partition.0, rate),
            Err(reason) => {
                missing.push(id.clone());
                first_reason.get_or_insert(reason);
            }
        }
    }

    first_reason.map(|reason| unmeasured(broker, &missing, reason))
}

fn proven_rate(
    broker: BrokerId,
    id: &TopicPartition,
    meter: &Meter,
    latest: &Cluster,
) -> Result<Rate, &'static str> {
    let partition = latest.partition(&id.topic, id.partition.0);
    let partition = partition.ok_or("the topic no longer exists")?;
    if !partition.reported_isr.contains(&broker) {
        return Err("the broker left the ISR during the sample");
    }

    meter
        .rate()
        .ok_or("the broker did not report the log, or the log shrank in every interval")
}

/// Describes `partitions`, which must not be empty.
fn unmeasured(
    broker: BrokerId,
    partitions: &[TopicPartition],
    reason: impl ToString,
) -> Unverified {
    let first = &partitions[0];
    let subject = match partitions.len() {
        1 => format!("the traffic of {first} on broker {broker}"),
        count => format!("the traffic of {count} partitions on broker {broker}, such as {first}"),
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
}

impl LogReader {
    /// Returns a meter for each partition. Both halves get an interval, however slow the broker is.
    async fn measure(self, duration: Duration) -> Result<Vec<Meter>, ClientError> {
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
        Ok(meters)
    }

    async fn update(
        &self,
        meters: &mut [Meter],
        origin: Instant,
        half: Half,
    ) -> Result<(), ClientError> {
        let values = match self.unit {
            LoadUnit::Records => self.read_end_offsets().await?,
            _ => self.read_sizes().await?,
        };

        let time = origin.elapsed();
        for (id, meter) in self.partitions.iter().zip(meters) {
            let value = values.get(id).and_then(|&value| value.try_into().ok());
            meter.record(time, value, half);
        }
        Ok(())
    }

    async fn read_sizes(&self) -> Result<Samples, ClientError> {
        let mut call = Call::new(Route::Any, Effect::Read, self.admin.deadline(None));
        call.is_polled = true;
        log_sizes(&self.admin, call, &self.partitions).await
    }

    async fn read_end_offsets(&self) -> Result<Samples, ClientError> {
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
        Ok(ends
            .into_iter()
            .filter_map(|(id, end)| Some((id, end.ok()?.offset.0)))
            .collect())
    }
}
