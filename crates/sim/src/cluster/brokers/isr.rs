//! Sends leaders' ISR proposals to the controller.

use std::collections::BTreeMap;

use klamm_metadata::{BrokerEpoch, Place};
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, RequestTopicData, ResponsePartitionData,
};
use klamm_protocol::{BrokerId, ErrorCode};
use klamm_replica::CommittedIsr;

use crate::broker::RequestKind;
use crate::checker;
use crate::cluster::Cluster;

impl Cluster {
    /// Checks the partitions that a broker leads for lagging followers to remove from the ISR.
    pub(super) fn look_after_isrs(&mut self, id: BrokerId) {
        let places: Vec<Place> = self.brokers[&id].replicas.keys().copied().collect();
        for place in places {
            self.with_replica(id, place, |_, replica, now, brokers| {
                replica.tick(now, brokers)
            });
        }
        self.ask_for_isrs(id);
    }

    /// Sends all ISR proposals, unless an AlterPartition request is in flight.
    pub(super) fn ask_for_isrs(&mut self, id: BrokerId) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let Some(broker_epoch) = broker.run.epoch else {
            return;
        };
        if broker.has_in_flight(RequestKind::AlterPartition) {
            return;
        }
        let mut topics = Vec::new();
        for (place, hosted) in &mut broker.replicas {
            let running = hosted.running.as_mut();
            let Some(proposal) = running.and_then(|running| running.proposal.take()) else {
                continue;
            };
            topics.push(RequestTopicData {
                topic_id: place.topic,
                partitions: vec![proposal.to_wire(place.index, id, BrokerEpoch(broker_epoch))],
                ..Default::default()
            });
            let members = proposal.isr.iter().map(|member| member.broker.0);
            let mut members: Vec<i32> = members.collect();
            members.sort_unstable();
            let asked = (*place, proposal.partition_epoch.0, members);
            self.truth.asked.isr.insert(asked);
            broker.run.proposed.insert(*place, proposal);
        }
        if topics.is_empty() {
            return;
        }
        let request = AlterPartitionRequest {
            broker_id: id.0,
            broker_epoch,
            topics,
            ..Default::default()
        };
        self.go_on(id, RequestKind::AlterPartition, request.into());
    }

    /// Handles an AlterPartition response or timeout.
    pub(super) fn isr_answered(
        &mut self,
        id: BrokerId,
        answer: Result<AlterPartitionResponse, ErrorCode>,
    ) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let proposed = std::mem::take(&mut broker.run.proposed);
        let answers = answer.and_then(by_place);
        for (place, proposal) in proposed {
            let answer = match &answers {
                Err(error) => Err(*error),
                Ok(answers) => match answers.get(&place) {
                    Some(answer) => CommittedIsr::from_wire(answer),
                    None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                },
            };
            self.with_replica(id, place, |_, replica, now, brokers| {
                replica.isr_answered(proposal.id, answer, now, brokers);
            });
        }
    }
}

fn by_place(
    response: AlterPartitionResponse,
) -> Result<BTreeMap<Place, ResponsePartitionData>, ErrorCode> {
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => {}
        error => return Err(error),
    }
    let topics = response.topics.into_iter();
    let found = topics.flat_map(|topic| {
        topic.partitions.into_iter().map(move |result| {
            (
                checker::place(topic.topic_id, result.partition_index),
                result,
            )
        })
    });
    Ok(found.collect())
}
