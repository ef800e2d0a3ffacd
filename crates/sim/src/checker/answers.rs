//! Checks that responses describe committed state, and that this state is never lost.

use std::collections::BTreeMap;

use klamm_metadata::Place;
use klamm_protocol::messages::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use klamm_protocol::messages::alter_partition_reassignments::ReassignablePartition;
use klamm_protocol::messages::create_topics::CreateTopicsResponse;
use klamm_protocol::messages::delete_topics::DeleteTopicsResponse;
use klamm_protocol::messages::elect_leaders::ElectLeadersResponse;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsResponse;
use klamm_protocol::{Offset, Uuid};

use super::model::{Model, State, place};
use crate::requests::{Request, Response};

/// Remembers the topic creations and deletions that controllers acknowledged. The checker verifies
/// that none of these changes is lost.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// Topics reported as created. They must exist until a client requests deletion.
    made: BTreeMap<Uuid, String>,
    /// Topics reported as deleted.
    deleted: BTreeMap<Uuid, String>,
    /// The number of responses checked.
    pub(crate) count: u64,
}

impl Answers {
    /// Checks that no acknowledged topic creation or deletion was undone. `may_be_deleted` returns
    /// true if a client has asked to delete the named topic, which is then allowed to be missing.
    pub(crate) fn stand(
        &self,
        model: &Model,
        may_be_deleted: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let missing = self
            .made
            .iter()
            .find(|(id, name)| !model.topics.contains_key(id) && !may_be_deleted(name));
        if let Some((id, name)) = missing {
            return Err(format!(
                "topic {name} ({id}) was acknowledged but is missing"
            ));
        }
        match self
            .deleted
            .iter()
            .find(|(id, _)| model.topics.contains_key(id))
        {
            Some((id, name)) => Err(format!("topic {name} ({id}) was deleted but exists")),
            None => Ok(()),
        }
    }

    /// Checks a controller response against the committed metadata. `arrived` is the metadata log
    /// end offset when the request arrived.
    pub(crate) fn check_response(
        &mut self,
        ask: &Request,
        reply: &Response,
        arrived: Offset,
        model: &Model,
    ) -> Result<(), String> {
        self.count += 1;
        let holds = match (ask, reply) {
            (Request::Register(request), Response::Register(response)) => {
                let named = (request.broker_id, response.broker_epoch);
                response.error_code != 0 || model.registrations.contains(&named)
            }
            (Request::Heartbeat(request), Response::Heartbeat(response)) => {
                let named = (request.broker_id, request.broker_epoch);
                let broker = model.brokers.get(&named.0);
                // A delayed heartbeat can unfence the broker again before the response is sent.
                let is_gone = broker
                    .is_none_or(|b| b.fenced || b.epoch != named.1 || b.fenced_at >= Some(arrived));
                response.error_code != 0
                    || (response.is_fenced || model.unfenced.contains(&named))
                        && (!response.should_shut_down || is_gone)
            }
            (Request::AlterPartition(request), Response::AlterPartition(response)) => {
                altered(request, response, model)
            }
            (Request::CreateTopics(_), Response::CreateTopics(response)) => {
                self.made(response, model)
            }
            (Request::DeleteTopics(_), Response::DeleteTopics(response)) => {
                self.gone(response, model)
            }
            (Request::CreatePartitions(request), Response::CreatePartitions(response)) => {
                let good = response
                    .results
                    .iter()
                    .filter(|result| result.error_code == 0);
                good.into_iter().all(|result| {
                    let asked = request
                        .topics
                        .iter()
                        .find(|topic| topic.name == result.name);
                    let Some((id, _)) = by_name(model, &result.name) else {
                        return true;
                    };
                    asked.is_none_or(|asked| {
                        model.partitions.contains_key(&place(id, asked.count - 1))
                            || arrived_before_topic(model, id, arrived)
                    })
                })
            }
            (Request::Elect(_), Response::Elect(response)) => elected(response, arrived, model),
            (Request::Reassign(request), Response::Reassign(response)) => request
                .topics
                .iter()
                .zip(&response.responses)
                .all(|(asked, topic)| {
                    asked
                        .partitions
                        .iter()
                        .zip(&topic.partitions)
                        .all(|(asked, result)| {
                            result.error_code != 0
                                || by_name(model, &topic.name).is_none_or(|(id, _)| {
                                    reassigned(
                                        place(id, asked.partition_index),
                                        asked,
                                        arrived,
                                        model,
                                    ) || arrived_before_topic(model, id, arrived)
                                })
                        })
                }),
            (Request::List(_), Response::List(response)) => listed(response, arrived, model),
            (Request::Unregister(request), Response::Unregister(response)) => {
                let last = model.unregistered.get(&request.broker_id);
                response.error_code != 0 || last.is_some_and(|at| *at >= arrived)
            }
            _ => true,
        };
        match holds {
            true => Ok(()),
            false => Err(format!(
                "response reflects uncommitted state: {reply:?} to {ask:?}"
            )),
        }
    }

    fn made(&mut self, response: &CreateTopicsResponse, model: &Model) -> bool {
        response
            .topics
            .iter()
            .filter(|topic| topic.error_code == 0)
            .all(|topic| {
                let (id, name) = (topic.topic_id, topic.name.to_string());
                let is_known = model.topics.contains_key(&id) || model.deleted.contains(&id);
                self.made.insert(id, name);
                is_known
            })
    }

    fn gone(&mut self, response: &DeleteTopicsResponse, model: &Model) -> bool {
        response
            .responses
            .iter()
            .filter(|topic| topic.error_code == 0)
            .all(|topic| {
                let name = topic.name.as_deref().unwrap_or_default();
                self.made.remove(&topic.topic_id);
                self.deleted.insert(topic.topic_id, name.to_owned());
                model.deleted.contains(&topic.topic_id)
            })
    }
}

/// Looks up the topic that currently has this name. The result may be a newer topic that reuses the
/// name of a deleted one.
fn by_name<'a>(model: &'a Model, name: &str) -> Option<(Uuid, &'a str)> {
    let found = model.topics.iter().find(|(_, known)| **known == *name);
    found.map(|(id, name)| (*id, name.as_str()))
}

/// Whether the topic was created after the request arrived.
fn arrived_before_topic(model: &Model, topic: Uuid, arrived: Offset) -> bool {
    let first = model.history.get(&place(topic, 0));
    first.is_some_and(|history| history.first().is_some_and(|(at, _)| *at >= arrived))
}

fn altered(
    request: &AlterPartitionRequest,
    response: &AlterPartitionResponse,
    model: &Model,
) -> bool {
    response.error_code != 0
        || request
            .topics
            .iter()
            .zip(&response.topics)
            .all(|(_, topic)| {
                let good = topic.partitions.iter().filter(|p| p.error_code == 0);
                good.into_iter().all(|result| {
                    let history = model
                        .history
                        .get(&place(topic.topic_id, result.partition_index));
                    history.is_some_and(|history| {
                        history.iter().any(|(_, state)| {
                            state.partition_epoch == result.partition_epoch
                                && state.leader_epoch == result.leader_epoch
                                && *state.isr == *result.isr
                        })
                    })
                })
            })
}

/// Checks that every successful election in an ElectLeaders response has a committed partition
/// change. `arrived` is the metadata log end offset when the request arrived.
fn elected(response: &ElectLeadersResponse, arrived: Offset, model: &Model) -> bool {
    response.replica_election_results.iter().all(|topic| {
        let Some((id, _)) = by_name(model, &topic.topic) else {
            return true;
        };
        let good = topic.partition_result.iter().filter(|p| p.error_code == 0);
        good.into_iter().all(|result| {
            let history = model.history.get(&place(id, result.partition_id));
            history.is_some_and(|history| history.iter().any(|(at, _)| *at >= arrived))
                || arrived_before_topic(model, id, arrived)
        })
    })
}

/// Checks that an accepted reassignment was started or already in place.
fn reassigned(place: Place, asked: &ReassignablePartition, arrived: Offset, model: &Model) -> bool {
    let Some(history) = model.history.get(&place) else {
        return true;
    };
    // The state in which the request found the partition, and all later ones.
    let first = history
        .iter()
        .rposition(|(at, _)| *at < arrived)
        .unwrap_or(0);
    history[first..].iter().any(|(_, state)| {
        let stays: Vec<i32> = state
            .replicas
            .iter()
            .copied()
            .filter(|id| !state.removing.contains(id))
            .collect();
        match &asked.replicas {
            Some(target) => stays == **target,
            None => is_settled(state),
        }
    })
}

/// Checks a ListPartitionReassignments response. Every listed reassignment must have been active at
/// some point during the request. Every reassignment that was active for the whole request must be
/// listed.
fn listed(response: &ListPartitionReassignmentsResponse, arrived: Offset, model: &Model) -> bool {
    let mut reported = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let key = (&*topic.name, partition.partition_index);
            reported.insert(
                key,
                (&*partition.adding_replicas, &*partition.removing_replicas),
            );
        }
    }
    model.partitions.keys().all(|place| {
        let Some((name, history)) = model.topics.get(&place.topic).zip(model.history.get(place))
        else {
            return false;
        };
        // A newer topic may reuse the name of a listed one.
        let Some(first) = history.iter().rposition(|(at, _)| *at < arrived) else {
            return true;
        };
        let mut states = history[first..].iter().map(|(_, state)| state);
        match reported.get(&(name.as_str(), place.index.0)) {
            Some((adding, removing)) => {
                states.any(|state| *state.adding == **adding && *state.removing == **removing)
            }
            None => states.any(is_settled),
        }
    })
}

fn is_settled(state: &State) -> bool {
    state.adding.is_empty() && state.removing.is_empty()
}
