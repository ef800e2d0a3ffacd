//! Handles Produce requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{Image, Place, Topic, is_internal_topic};
use klamm_protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceRequest, ProduceResponse, TopicProduceData, TopicProduceResponse,
};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, SmallString, Uuid};
use klamm_replica::{Acks, AppendError, AppendOrigin, ProduceError};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::hosted::{Commitment, HostedReplica, Refused, ReplicaContext};
use super::incoming::{self, Invalid};
use super::records::leader_hint;
use super::verification::Verifications;
use super::{Replicas, Shared};

/// The first Produce version that identifies topics by id instead of by name.
const WITH_TOPIC_IDS: i16 = 13;
/// The first Produce version whose response includes error messages.
const WITH_MESSAGES: i16 = 8;
/// The first Produce version whose response can name a partition's current leader (KIP-951).
const WITH_LEADERS: i16 = 10;

/// The result of a Produce request.
#[derive(Debug)]
pub(crate) enum Produced {
    /// Send this response.
    Response(ProduceResponse),
    /// Send no response (acks=0).
    NoResponse,
    /// The caller must close the connection. With `acks=0`, this is the only way to report an
    /// error.
    Close,
}

/// The append result for one partition.
struct PartitionAppend {
    /// The topic's index in the request.
    topic: usize,
    answer: PartitionProduceResponse,
    /// The replica and the handle for waiting until the batch is committed. Set only for
    /// `acks=all`.
    waiting: Option<(Arc<HostedReplica>, Commitment)>,
}

/// The parameters that all partitions of a request share.
struct AppendParameters<'a> {
    acks: Acks,
    version: i16,
    verifications: &'a Verifications,
}

/// Looks up a request's topic by id or by name, depending on the version.
pub(super) fn find_topic<'a>(
    image: &'a Image,
    topic: &TopicProduceData,
    version: i16,
) -> Option<&'a Topic> {
    if version >= WITH_TOPIC_IDS {
        image.topics().by_id(topic.topic_id)
    } else {
        image.topics().by_name(&topic.name)
    }
}

impl Replicas {
    /// Handles a Produce request without transaction verification. See
    /// [`Replicas::produce_verified`].
    #[cfg(test)]
    pub(crate) async fn produce(
        &self,
        request: ProduceRequest,
        version: i16,
        listener: &str,
    ) -> Produced {
        self.produce_verified(request, Verifications::default(), version, listener)
            .await
    }

    /// Handles a Produce request after transaction verification: appends the batches and responds
    /// once `acks` is satisfied. If the response redirects the client to another leader (KIP-951),
    /// it gives that leader's endpoint for `listener`.
    pub(crate) async fn produce_verified(
        &self,
        request: ProduceRequest,
        verifications: Verifications,
        version: i16,
        listener: &str,
    ) -> Produced {
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_millis(timeout);
        let acks = Acks::from_wire(request.acks);
        let topics: Vec<(SmallString, Uuid)> = request
            .topic_data
            .iter()
            .map(|topic| (topic.name.clone(), topic.topic_id))
            .collect();
        self.0.disk_stall.wait().await;
        let mut outcomes = self
            .0
            .write(request.topic_data, &verifications, acks, version);
        if acks == Some(Acks::None) {
            let is_good =
                |outcome: &PartitionAppend| outcome.answer.error_code == ErrorCode::NONE.0;
            return match outcomes.iter().all(is_good) {
                true => Produced::NoResponse,
                false => Produced::Close,
            };
        }
        self.await_commits(&mut outcomes, deadline).await;
        Produced::Response(self.0.produce_response(topics, outcomes, version, listener))
    }

    /// Waits until all batches are committed or the deadline passes.
    async fn await_commits(&self, outcomes: &mut [PartitionAppend], deadline: Instant) {
        let mut late = Vec::new();
        for (place, outcome) in outcomes.iter_mut().enumerate() {
            let Some((hosted, commitment)) = outcome.waiting.take() else {
                continue;
            };
            let Commitment { waiter, mut result } = commitment;
            match timeout_at(deadline, &mut result).await {
                Ok(acked) => apply_commit_result(&mut outcome.answer, acked),
                Err(_) => late.push((place, hosted, waiter, result)),
            }
        }
        if late.is_empty() {
            return;
        }
        // Some batches may have been committed since the deadline.
        let settled = self.blocking(move |shared| {
            let context = shared.context();
            let stop = |(place, hosted, waiter, mut result): (_, Arc<HostedReplica>, _, _)| {
                let stopped =
                    shared.with(&hosted, &context, |state| Ok(state.stop_waiting(waiter)));
                let acked: Result<Result<(), ProduceError>, _> = match stopped {
                    Ok(true) => Err(oneshot::error::TryRecvError::Empty),
                    _ => oneshot::Receiver::try_recv(&mut result),
                };
                (place, acked)
            };
            late.into_iter().map(stop).collect::<Vec<(usize, _)>>()
        });
        for (place, acked) in settled.await {
            let answer = &mut outcomes[place].answer;
            match acked {
                Ok(acked) => apply_commit_result(answer, Ok(acked)),
                Err(_) => fail(answer, ErrorCode::REQUEST_TIMED_OUT),
            }
        }
    }
}

fn apply_commit_result(
    answer: &mut PartitionProduceResponse,
    acked: Result<Result<(), ProduceError>, oneshot::error::RecvError>,
) {
    match acked {
        Ok(Ok(())) => {}
        Ok(Err(error)) => fail(answer, error.into()),
        // The replica was removed, so the batch's outcome is unknown.
        Err(_) => fail(answer, ErrorCode::NOT_LEADER_OR_FOLLOWER),
    }
}

fn fail(answer: &mut PartitionProduceResponse, error: ErrorCode) {
    answer.error_code = error.0;
    answer.base_offset = -1;
    answer.log_start_offset = -1;
    answer.log_append_time_ms = -1;
}

impl Shared {
    fn write(
        &self,
        topics: Vec<TopicProduceData>,
        verifications: &Verifications,
        acks: Option<Acks>,
        version: i16,
    ) -> Vec<PartitionAppend> {
        let context = self.context();
        let mut outcomes = Vec::new();
        for (place, topic) in topics.into_iter().enumerate() {
            let known = find_topic(&context.image, &topic, version);
            // Only coordinators may write to internal topics.
            let is_internal = known.is_some_and(|topic| is_internal_topic(topic.name()));
            for partition in topic.partition_data {
                let mut outcome = PartitionAppend {
                    topic: place,
                    answer: PartitionProduceResponse {
                        index: partition.index,
                        base_offset: -1,
                        log_append_time_ms: -1,
                        log_start_offset: -1,
                        ..PartitionProduceResponse::default()
                    },
                    waiting: None,
                };
                let Some(acks) = acks else {
                    outcome.answer.error_code = ErrorCode::INVALID_REQUIRED_ACKS.0;
                    outcomes.push(outcome);
                    continue;
                };
                let hosted = match version >= WITH_TOPIC_IDS {
                    _ if is_internal => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
                    true => self.find(&context.image, topic.topic_id, partition.index),
                    false => self.find_by_name(&context.image, &topic.name, partition.index),
                };
                match hosted {
                    Ok(hosted) => {
                        let records = partition.records;
                        let parameters = AppendParameters {
                            acks,
                            version,
                            verifications,
                        };
                        self.write_to(&hosted, records, parameters, &context, &mut outcome);
                    }
                    Err(error) => outcome.answer.error_code = error.0,
                }
                outcomes.push(outcome);
            }
        }
        outcomes
    }

    fn write_to(
        &self,
        hosted: &Arc<HostedReplica>,
        records: Option<Bytes>,
        parameters: AppendParameters<'_>,
        context: &ReplicaContext,
        outcome: &mut PartitionAppend,
    ) {
        let AppendParameters {
            acks,
            version,
            verifications,
        } = parameters;
        let batch = match incoming::parse(records, version) {
            Ok(batch) => batch,
            Err(invalid) => return refuse(&mut outcome.answer, &invalid, version),
        };
        let guard = match verifications.result(&hosted.name.topic, hosted.place.index.0) {
            Ok(guard) => guard,
            Err(error) => return outcome.answer.error_code = error.0,
        };
        // Leadership and the min ISR precede validation, as in Apache Kafka. A former leader may have
        // stricter settings, and only NOT_LEADER_OR_FOLLOWER makes a producer look for the new one.
        let topic = self.with(hosted, context, |state| {
            let writable = state.replica.check_writable(acks);
            Ok(writable.map(|()| Arc::clone(&state.topic)))
        });
        let topic = match topic.and_then(|it| it.map_err(ErrorCode::from)) {
            Ok(topic) => topic,
            Err(error) => return outcome.answer.error_code = error.0,
        };
        // Validate without holding the replica lock.
        let batch = match incoming::validate(batch, &topic, context.now_ms) {
            Ok(batch) => batch,
            Err(invalid) => return refuse(&mut outcome.answer, &invalid, version),
        };
        let append_time = batch.header().append_time();
        let written = self.with(hosted, context, |state| {
            state.produce(batch, acks, AppendOrigin::Client(guard), context, hosted)
        });
        match written {
            Ok(Ok(written)) => {
                outcome.answer.base_offset = written.base.0;
                outcome.answer.log_start_offset = written.log_start.0;
                outcome.answer.log_append_time_ms = append_time.unwrap_or(-1);
                outcome.waiting = written
                    .committed
                    .map(|committed| (Arc::clone(hosted), committed));
            }
            Ok(Err(refused)) => {
                outcome.answer.error_code = refused.report(hosted).0;
                if version >= WITH_MESSAGES
                    && let Refused::Replica(AppendError::Produce(error)) = refused
                    && matches!(error, ProduceError::OutOfOrderSequence { .. })
                {
                    outcome.answer.error_message = Some(error.to_string().into());
                }
            }
            Err(error) => outcome.answer.error_code = error.0,
        }
    }

    fn produce_response(
        &self,
        topics: Vec<(SmallString, Uuid)>,
        outcomes: Vec<PartitionAppend>,
        version: i16,
        listener: &str,
    ) -> ProduceResponse {
        let image = self.image();
        let mut leaders: BTreeSet<BrokerId> = BTreeSet::new();
        let mut answers: BTreeMap<usize, Vec<PartitionProduceResponse>> = BTreeMap::new();
        for PartitionAppend {
            topic, mut answer, ..
        } in outcomes
        {
            if version >= WITH_LEADERS {
                let (name, id) = &topics[topic];
                add_leader(&image, name, *id, &mut answer, &mut leaders);
            }
            answers.entry(topic).or_default().push(answer);
        }
        let responses = topics
            .into_iter()
            .enumerate()
            .map(|(place, (name, topic_id))| TopicProduceResponse {
                name,
                topic_id,
                partition_responses: answers.remove(&place).unwrap_or_default(),
                ..TopicProduceResponse::default()
            });
        let endpoint = |id: &BrokerId| {
            let broker = image.cluster().broker(*id)?;
            let at = broker.listeners.get(listener)?;
            Some(NodeEndpoint {
                node_id: id.0,
                host: (&*at.host).into(),
                port: at.port.into(),
                rack: broker.rack.as_deref().map(Into::into),
                ..NodeEndpoint::default()
            })
        };
        ProduceResponse {
            responses: responses.collect(),
            node_endpoints: leaders.iter().filter_map(endpoint).collect(),
            ..ProduceResponse::default()
        }
    }
}

fn add_leader(
    image: &Image,
    name: &str,
    id: Uuid,
    answer: &mut PartitionProduceResponse,
    leaders: &mut BTreeSet<BrokerId>,
) {
    let topics = image.topics();
    let topic = match id.is_zero() {
        true => topics.by_name(name),
        false => topics.by_id(id),
    };
    let Some(topic) = topic else {
        return;
    };
    let place = Place {
        topic: topic.id(),
        index: PartitionIndex(answer.index),
    };
    if let Some((leader, epoch)) = leader_hint(image, place, ErrorCode(answer.error_code)) {
        leaders.extend(leader.known());
        answer.current_leader = LeaderIdAndEpoch {
            leader_id: leader.0,
            leader_epoch: epoch.0,
            ..LeaderIdAndEpoch::default()
        };
    }
}

fn refuse(answer: &mut PartitionProduceResponse, invalid: &Invalid, version: i16) {
    answer.error_code = invalid.code().0;
    if version >= WITH_MESSAGES {
        answer.error_message = Some(invalid.to_string().into());
        let wrong = invalid.records().iter();
        answer.record_errors = wrong
            .map(|index| BatchIndexAndErrorMessage {
                batch_index: *index,
                batch_index_error_message: Some(invalid.to_string().into()),
                ..BatchIndexAndErrorMessage::default()
            })
            .collect();
    }
}
