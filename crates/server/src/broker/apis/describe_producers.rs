//! DescribeProducers: the producer state of local replicas.

use std::collections::BTreeSet;

use klamm_controller::is_topic_name;
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, TopicResponse,
};

use super::call::{Call, Handler, Outcome};

impl Handler for DescribeProducersRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (access, replicas) = (call.access(), &call.broker.replicas);
        // Repeating a partition must not multiply the size of the response.
        let mut described = BTreeSet::new();
        let topics = self.topics.iter().map(|topic| {
            let admitted = if !is_topic_name(&topic.name) {
                Err(ErrorCode::INVALID_TOPIC_EXCEPTION)
            } else if !access.allows(Operation::Read, ResourceType::Topic, &topic.name) {
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            } else {
                Ok(())
            };
            let describe = |&partition_index: &i32| {
                let mut response = PartitionResponse {
                    partition_index,
                    ..PartitionResponse::default()
                };
                let producers =
                    admitted.and_then(|()| replicas.active_producers(&topic.name, partition_index));
                match producers {
                    Ok(producers) => response.active_producers = producers,
                    Err(error) => response.error_code = error.0,
                }
                response
            };
            let indexes = topic.partition_indexes.iter();
            TopicResponse {
                name: topic.name.clone(),
                partitions: indexes
                    .filter(|index| described.insert((&*topic.name, **index)))
                    .map(describe)
                    .collect(),
                ..TopicResponse::default()
            }
        });
        Ok(DescribeProducersResponse {
            topics: topics.collect(),
            ..DescribeProducersResponse::default()
        })
    }
}
