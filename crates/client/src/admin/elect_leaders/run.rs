use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_net::ServerAddress;
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};
use klamm_protocol::{ErrorCode, PartitionIndex, Request};

use super::{ElectLeadersError, ElectionScope, ElectionType, MAX_ELECTIONS_PER_REQUEST};
use crate::admin::topics::{TopicSelection, metadata};
use crate::call::{Call, Effect, Verdict};
use crate::client::{Client, Route};
use crate::error::{PartitionError, is_authorization};
use crate::retry::Deadline;
use crate::types::{TopicPartition, by_topic};
use crate::{Bootstrap, ClientError};

/// The maximum number of attempts to split up a cluster-wide election.
///
/// If the controller rejects the election as too large, the client looks up the partitions in
/// metadata and lists them explicitly. One attempt may miss partitions, because a broker's metadata
/// can be stale.
const MAX_LOOKUPS: usize = 3;

/// The per-partition election results received so far. They are shared with `ElectLeadersResult`,
/// which returns them if the caller cancels the election.
#[derive(Clone, Debug, Default)]
pub(super) struct Decided(Arc<Mutex<BTreeMap<TopicPartition, Result<(), PartitionError>>>>);

impl Decided {
    pub(super) fn lock(
        &self,
    ) -> MutexGuard<'_, BTreeMap<TopicPartition, Result<(), PartitionError>>> {
        // Nothing panics while it holds this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An election in progress.
pub(super) struct Run {
    client: Client,
    election: ElectionType,
    deadline: Deadline,
    decided: Decided,
}

impl Run {
    pub(super) fn new(
        client: Client,
        election: ElectionType,
        deadline: Deadline,
        decided: Decided,
    ) -> Self {
        Self {
            client,
            election,
            deadline,
            decided,
        }
    }

    pub(super) async fn all(
        self,
        scope: ElectionScope,
    ) -> Result<BTreeMap<TopicPartition, Result<(), PartitionError>>, ElectLeadersError> {
        let outcome = match scope {
            ElectionScope::Partitions(partitions) => self.named(partitions).await,
            ElectionScope::All => self.elect_all().await,
        };
        let decided = self.decided.lock().clone();
        match outcome {
            Ok(()) => Ok(decided),
            Err(Abort::NotAuthorized { server, code }) if decided.is_empty() => {
                Err(ElectLeadersError::NotAuthorized { server, code })
            }
            // The permission was revoked between two requests. Earlier elections remain in effect.
            Err(Abort::NotAuthorized { server, code }) => Err(ElectLeadersError::Call {
                cause: ClientError::from_response(ElectLeadersRequest::KEY, &server, code, None),
                decided,
            }),
            Err(Abort::TooManyPartitions { server }) => {
                Err(ElectLeadersError::TooManyPartitions { server })
            }
            Err(Abort::Failed(cause)) => Err(ElectLeadersError::Call { cause, decided }),
        }
    }

    /// Requests a cluster-wide election. If the controller rejects it as too large, falls back to
    /// an explicit partition list built from metadata. The cluster-wide request is then repeated,
    /// to cover any partitions that stale metadata left out of the list.
    async fn elect_all(&self) -> Result<(), Abort> {
        let mut outcome = self.request(None).await;
        for _ in 0..MAX_LOOKUPS {
            match outcome {
                Err(Abort::Failed(error)) if is_too_large(&error) => {
                    self.elect_from_metadata(error).await?
                }
                outcome => return outcome,
            }
            outcome = self.request(None).await;
        }
        outcome
    }

    /// Fetches metadata to find the partitions that need an election, and requests their elections.
    /// `refusal` is the error with which the controller rejected the cluster-wide election.
    async fn elect_from_metadata(&self, refusal: ClientError) -> Result<(), Abort> {
        if let (Bootstrap::Controllers(_), ClientError::Server { server, .. }) =
            (&self.client.config().bootstrap, refusal)
        {
            return Err(Abort::TooManyPartitions { server });
        }
        let known = metadata(&self.client, &TopicSelection::All, self.deadline).await;
        let mut partitions = Vec::new();
        let known = known.map_err(Abort::Failed)?;
        for topic in known.topics.into_values().flatten() {
            let needing = topic
                .topic_partitions()
                .filter(|(_, known)| self.election.applies_to(known));
            partitions.extend(needing.map(|(partition, _)| partition));
        }
        self.named(partitions).await?;
        // A cluster-wide response omits these partitions too.
        self.decided
            .lock()
            .retain(|_, result| !matches!(result, Err(error) if error.is_election_not_needed()));
        Ok(())
    }

    async fn named(&self, partitions: Vec<TopicPartition>) -> Result<(), Abort> {
        let partitions: Vec<_> = partitions
            .into_iter()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        if partitions.is_empty() {
            // Unlike a null list, an empty list elects nothing. The server still checks
            // authorization.
            return self.request(Some(&[])).await;
        }
        for batch in partitions.chunks(MAX_ELECTIONS_PER_REQUEST) {
            self.request(Some(batch)).await?;
        }
        Ok(())
    }

    async fn request(&self, partitions: Option<&[TopicPartition]>) -> Result<(), Abort> {
        let mut call = Call::new(Route::Controller, Effect::Repeatable, self.deadline);
        if self.election == ElectionType::Unclean {
            call = call.needing(1, "an unclean election");
        }
        let election_type = self.election.wire();
        let topics = partitions.map(topics);
        // Remember successes, because a retry reports them as ELECTION_NOT_NEEDED.
        let mut elected = BTreeSet::new();
        let reply = call
            .make(
                &self.client,
                |_version, timeout_ms| ElectLeadersRequest {
                    election_type,
                    topic_partitions: topics.clone(),
                    timeout_ms,
                    ..Default::default()
                },
                |_version, response| {
                    elected.extend(
                        results(response)
                            .filter(|(_, result)| result.is_ok())
                            .map(|(p, _)| p),
                    );
                    verdict(response)
                },
            )
            .await;
        let mut known = self.decided.lock();
        let outcome = reply.map_err(Abort::Failed).and_then(|reply| {
            let undecided = ErrorCode::REQUEST_TIMED_OUT;
            let decided = results(&reply.response)
                .filter(|(_, result)| !matches!(result, Err(error) if error.code == undecided));
            let code = ErrorCode(reply.response.error_code);
            let lifted = partition_authorization_error(&reply.response);
            match lifted.unwrap_or(code) {
                ErrorCode::NONE => {
                    known.extend(results(&reply.response));
                    add_omitted(&mut known, partitions);
                    Ok(())
                }
                code if is_authorization(code) => Err(Abort::NotAuthorized {
                    server: reply.server,
                    code,
                }),
                code => {
                    if code == undecided {
                        known.extend(decided);
                    }
                    let api = ElectLeadersRequest::KEY;
                    Err(Abort::Failed(ClientError::from_response(
                        api,
                        &reply.server,
                        code,
                        None,
                    )))
                }
            }
        });
        known.extend(elected.into_iter().map(|partition| (partition, Ok(()))));
        outcome
    }
}

/// Adds an error for each requested partition that the response omits.
fn add_omitted(
    known: &mut BTreeMap<TopicPartition, Result<(), PartitionError>>,
    partitions: Option<&[TopicPartition]>,
) {
    for partition in partitions.unwrap_or_default() {
        if !known.contains_key(partition) {
            known.insert(partition.clone(), Err(PartitionError::left_out()));
        }
    }
}

/// Why an election stopped early.
enum Abort {
    NotAuthorized {
        server: ServerAddress,
        code: ErrorCode,
    },
    TooManyPartitions {
        server: ServerAddress,
    },
    Failed(ClientError),
}

/// Whether the error is POLICY_VIOLATION, which the controller returns if an election would write
/// too many metadata records in one operation.
fn is_too_large(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::POLICY_VIOLATION)
}

fn topics(partitions: &[TopicPartition]) -> Vec<TopicPartitions> {
    let topics = by_topic(
        partitions.iter().map(|partition| (partition, ())),
        |index, ()| index,
    );
    let topics = topics
        .into_iter()
        .map(|(topic, partitions)| TopicPartitions {
            topic,
            partitions: partitions.into_iter().collect(),
            ..Default::default()
        });
    topics.collect()
}

fn results(
    response: &ElectLeadersResponse,
) -> impl Iterator<Item = (TopicPartition, Result<(), PartitionError>)> + '_ {
    response.replica_election_results.iter().flat_map(|topic| {
        topic.partition_result.iter().map(|result| {
            let partition =
                TopicPartition::new(topic.topic.clone(), PartitionIndex(result.partition_id));
            (
                partition,
                PartitionError::check(result.error_code, result.error_message.clone()),
            )
        })
    })
}

fn codes(response: &ElectLeadersResponse) -> impl Iterator<Item = i16> + '_ {
    let topics = response.replica_election_results.iter();
    topics.flat_map(|topic| {
        topic
            .partition_result
            .iter()
            .map(|result| result.error_code)
    })
}

fn verdict(response: &ElectLeadersResponse) -> Verdict {
    match Verdict::of(response.error_code) {
        Verdict::Retry(code) => Verdict::Retry(code),
        Verdict::Take => Verdict::of_items(codes(response)),
    }
}

/// Returns CLUSTER_AUTHORIZATION_FAILED if a partition has that error and there is no top-level
/// error. ElectLeaders v0 reports the failure this way, because it has no top-level error code.
fn partition_authorization_error(response: &ElectLeadersResponse) -> Option<ErrorCode> {
    if response.error_code != 0 {
        return None;
    }
    codes(response)
        .map(ErrorCode)
        .find(|code| *code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
}
