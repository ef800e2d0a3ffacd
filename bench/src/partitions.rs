//! Topics on scripted brokers, and the timed operations on them.

use std::time::{Duration, Instant};

use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use klamm_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use klamm_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};

use crate::{Client, Result, check};

/// Partitions of each topic.
pub(crate) const TOPIC_PARTITIONS: usize = 1_000;
/// The request timeout.
const TIMEOUT_MS: i32 = 120_000;
/// Topics per untimed request. Apache Kafka writes at most 10,000 records per request.
const PREPARED_TOPICS: usize = 5;

/// Topics of [`TOPIC_PARTITIONS`] partitions, each with the brokers 1 and 2 as its replicas.
#[derive(Debug)]
pub(crate) struct Topics {
    names: Vec<String>,
    /// Whether broker 2 is both the preferred and the current leader.
    is_swapped: bool,
}

impl Topics {
    /// Creates topics with this many partitions in total, `at_once` topics per request, and returns
    /// the elapsed time.
    pub(crate) async fn create(
        client: &Client,
        prefix: &str,
        partitions: usize,
        at_once: usize,
    ) -> Result<(Self, Duration)> {
        let count = partitions / TOPIC_PARTITIONS;
        let names: Vec<String> = (0..count).map(|n| format!("{prefix}-{n}")).collect();
        let requests: Vec<_> = names.chunks(at_once).map(creation).collect();
        let start = Instant::now();
        for request in &requests {
            for topic in client.try_call(request).await?.topics {
                check(
                    &topic.name,
                    topic.error_code,
                    topic.error_message.as_deref(),
                )?;
            }
        }
        let took = start.elapsed();
        let is_swapped = false;
        Ok((Self { names, is_swapped }, took))
    }

    /// The total number of partitions.
    pub(crate) fn partitions(&self) -> usize {
        self.names.len() * TOPIC_PARTITIONS
    }

    /// Makes every partition's other replica the preferred leader by reordering its replicas. No
    /// data is copied, and every partition then needs an election.
    pub(crate) async fn swap(&mut self, client: &Client) -> Result<()> {
        self.is_swapped = !self.is_swapped;
        let replicas: [i32; 2] = if self.is_swapped { [2, 1] } else { [1, 2] };
        for names in self.names.chunks(PREPARED_TOPICS) {
            let partition = |index| ReassignablePartition {
                partition_index: index,
                replicas: Some(replicas[..].into()),
                ..ReassignablePartition::default()
            };
            let topic = |name: &String| ReassignableTopic {
                name: name.as_str().into(),
                partitions: (0..TOPIC_PARTITIONS as i32).map(partition).collect(),
                ..ReassignableTopic::default()
            };
            let request = AlterPartitionReassignmentsRequest {
                timeout_ms: TIMEOUT_MS,
                topics: names.iter().map(topic).collect(),
                ..AlterPartitionReassignmentsRequest::default()
            };
            let response = client.try_call(&request).await?;
            check("AlterPartitionReassignments", response.error_code, None)?;
            for partition in response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
            {
                let text = partition.error_message.as_deref();
                check("AlterPartitionReassignments", partition.error_code, text)?;
            }
        }
        Ok(())
    }

    /// Elects the preferred leader of every partition, `at_once` topics per request, and returns
    /// the elapsed time.
    pub(crate) async fn elect(&self, client: &Client, at_once: usize) -> Result<Duration> {
        let requests: Vec<_> = self.names.chunks(at_once).map(election).collect();
        let mut elected = 0;
        let start = Instant::now();
        let mut responses = Vec::with_capacity(requests.len());
        for request in &requests {
            responses.push(client.try_call(request).await?);
        }
        let took = start.elapsed();
        for response in responses {
            check("ElectLeaders", response.error_code, None)?;
            let results = response.replica_election_results.iter();
            for result in results.flat_map(|topic| &topic.partition_result) {
                let text = result.error_message.as_deref();
                check("ElectLeaders", result.error_code, text)?;
                elected += 1;
            }
        }
        match elected == self.partitions() {
            true => Ok(took),
            false => Err(format!("{elected} of {} are elected", self.partitions()).into()),
        }
    }

    /// Deletes the topics.
    pub(crate) async fn delete(self, client: &Client) -> Result<()> {
        for names in self.names.chunks(PREPARED_TOPICS) {
            let topic = |name: &String| DeleteTopicState {
                name: Some(name.as_str().into()),
                ..DeleteTopicState::default()
            };
            let request = DeleteTopicsRequest {
                topics: names.iter().map(topic).collect(),
                timeout_ms: TIMEOUT_MS,
                ..DeleteTopicsRequest::default()
            };
            for topic in client.try_call(&request).await?.responses {
                let text = topic.error_message.as_deref();
                check("DeleteTopics", topic.error_code, text)?;
            }
        }
        Ok(())
    }
}

fn creation(names: &[String]) -> CreateTopicsRequest {
    let assignment = |index| CreatableReplicaAssignment {
        partition_index: index,
        broker_ids: [1, 2][..].into(),
        ..CreatableReplicaAssignment::default()
    };
    let topic = |name: &String| CreatableTopic {
        name: name.as_str().into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..TOPIC_PARTITIONS as i32).map(assignment).collect(),
        ..CreatableTopic::default()
    };
    CreateTopicsRequest {
        topics: names.iter().map(topic).collect(),
        timeout_ms: TIMEOUT_MS,
        ..CreateTopicsRequest::default()
    }
}

fn election(names: &[String]) -> ElectLeadersRequest {
    let topic = |name: &String| TopicPartitions {
        topic: name.as_str().into(),
        partitions: (0..TOPIC_PARTITIONS as i32).collect(),
        ..TopicPartitions::default()
    };
    ElectLeadersRequest {
        topic_partitions: Some(names.iter().map(topic).collect()),
        timeout_ms: TIMEOUT_MS,
        ..ElectLeadersRequest::default()
    }
}
