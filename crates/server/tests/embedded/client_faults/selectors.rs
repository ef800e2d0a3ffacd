//! Faults that select a topic, a partition or a group.

use std::time::Duration;

use klamm_protocol::PartitionIndex;
use klamm_protocol::messages::{
    find_coordinator, heartbeat, init_producer_id, join_group, list_offsets, offset_fetch,
    sync_group, txn_offset_commit,
};
use klamm_server::FaultSelector;

use super::*;

const OTHER: &str = "audit";
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

impl Fixture {
    async fn with_two_topics() -> (Self, Client) {
        let fixture = Self::start().await;
        fixture.cluster.create_topic(OTHER, 2, None).await.unwrap();
        let client = Client::connect(&fixture.address).await;
        (fixture, client)
    }

    fn inject_for(&mut self, fault: ClientFault, selector: FaultSelector) -> InjectedFault {
        let injected = self
            .cluster
            .inject_client_fault_for(BROKER, fault, selector);
        injected.unwrap()
    }

    /// Checks in every version that only the fault with the matching selector fails a request.
    async fn assert_fails<R: Request>(
        &mut self,
        error: ErrorCode,
        selector: FaultSelector,
        request: impl Fn(i16) -> R,
        error_of: impl Fn(R::Response) -> i16,
    ) {
        let mut other = selector.clone();
        match other.group.as_mut().or(other.topic.as_mut()) {
            Some(name) => name.push('2'),
            None => other.client_id = Some("other".to_owned()),
        }
        let missed = self.inject_for(fail(R::KEY, error), other);
        let client = Client::connect(&self.address).await;
        for version in R::STABLE.iter() {
            let fault = self.inject_for(fail(R::KEY, error), selector.clone());
            let response = client.call_version(version, &request(version)).await;
            let result = (ErrorCode(error_of(response)), fault.hits(), missed.hits());
            assert_eq!(result, (error, 1, 0), "{} v{version}", R::KEY);
        }
    }
}

fn topic(name: &str, partition: Option<i32>) -> FaultSelector {
    let mut selector = FaultSelector::default();
    selector.topic = Some(name.to_owned());
    selector.partition = partition.map(PartitionIndex);
    selector
}

fn group() -> FaultSelector {
    let mut selector = FaultSelector::default();
    selector.group = Some("g".to_owned());
    selector
}

fn targets(fault: &InjectedFault) -> Vec<String> {
    let targets = fault.requests().into_iter().flat_map(|it| it.targets);
    targets.map(|it| it.to_string()).collect()
}

/// Builds a message whose other fields have their defaults.
macro_rules! message {
    ($($name:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {
        $($name)::+ { $($field: $value.into(),)* ..Default::default() }
    };
}

fn produce_to(topics: &[(&str, &[i32])]) -> ProduceRequest {
    let partition = |&index: &i32| PartitionProduceData {
        index,
        records: Some(batch(Producer::Plain)),
        ..Default::default()
    };
    let topic = |&(name, indexes): &(&str, &[i32])| TopicProduceData {
        name: name.into(),
        partition_data: indexes.iter().map(partition).collect(),
        ..Default::default()
    };
    ProduceRequest {
        topic_data: topics.iter().map(topic).collect(),
        ..produce(1, Producer::Plain)
    }
}

fn fetch_from(topics: &[&str]) -> fetch::FetchRequest {
    let partition = message!(fetch::FetchPartition {
        partition_max_bytes: i32::MAX
    });
    let topic = |name: &&str| {
        message!(fetch::FetchTopic {
            topic: *name,
            partitions: [partition.clone()]
        })
    };
    fetch::FetchRequest {
        max_wait_ms: 3_600_000,
        min_bytes: 1,
        session_epoch: 0,
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_fails_only_its_part_of_a_produce_request() {
    let (mut fixture, client) = Fixture::with_two_topics().await;
    let invalid = ErrorCode::INVALID_RECORD;
    let first = fixture.inject_for(fail(ApiKey::PRODUCE, NOT_LEADER), topic(OTHER, Some(1)));
    fixture.inject_for(fail(ApiKey::PRODUCE, invalid), topic(TOPIC, None));
    let request = produce_to(&[(TOPIC, &[0]), (OTHER, &[0, 1])]);
    let response = client.call_version(NAMED, &request).await;
    let errors = response.responses.iter().map(|topic| {
        let partitions = topic.partition_responses.iter();
        (
            &*topic.name,
            Vec::from_iter(partitions.map(|it| (it.index, it.error_code))),
        )
    });
    let expected = [
        (OTHER, vec![(0, 0), (1, NOT_LEADER.0)]),
        (TOPIC, vec![(0, invalid.0)]),
    ];
    assert_eq!(Vec::from_iter(errors), expected);
    assert_eq!(targets(&first), ["audit-1"]);
    let stored = TopicReader::new(OTHER).try_read(&fixture.cluster).unwrap();
    assert_eq!(Vec::from_iter(stored.iter().map(|it| it.partition.0)), [0]);
    assert_eq!(fixture.stored(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_skips_other_topics_and_refused_writes() {
    let (mut fixture, client) = Fixture::with_two_topics().await;
    let fault = fixture.inject_for(DROP, topic(OTHER, None));
    let refused = produce_to(&[(TOPIC, &[0]), (OTHER, &[7])]);
    client.call_version(NAMED, &refused).await;
    assert_eq!((fault.hits(), fixture.stored()), (0, 1));
    let accepted = produce_to(&[(OTHER, &[1, 7])]);
    assert!(client.try_call_version(NAMED, &accepted).await.is_err());
    assert_eq!(targets(&fault), ["audit-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_fetch_still_returns_other_topics() {
    let (mut fixture, client) = Fixture::with_two_topics().await;
    client
        .call_version(NAMED, &produce(1, Producer::Plain))
        .await;
    fixture.inject_for(fail(ApiKey::FETCH, NOT_LEADER), topic(OTHER, None));
    let response = client
        .call_version(NAMED, &fetch_from(&[OTHER, TOPIC]))
        .await;
    let [served, failed] = [0, 1].map(|index| &response.responses[index].partitions[0]);
    assert!(!served.records.as_ref().unwrap().is_empty());
    assert_eq!((failed.error_code, response.session_id), (NOT_LEADER.0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_fetch_fails_too() {
    let (mut fixture, consumer) = Fixture::with_two_topics().await;
    let producer = Client::connect(&fixture.address).await;
    // The cut shows when the Fetch has arrived.
    let cut = fixture.inject(ClientFault::Cut);
    let request = fetch_from(&[TOPIC]);
    let (response, ()) = tokio::join!(consumer.call_version(NAMED, &request), async {
        eventually("the Fetch", async || cut.hits() > 0).await;
        fixture.heal();
        producer
            .call_version(NAMED, &produce_to(&[(OTHER, &[0])]))
            .await;
        fixture.inject(fail(ApiKey::FETCH, NOT_LEADER));
        producer
            .call_version(NAMED, &produce(1, Producer::Plain))
            .await;
    });
    assert_eq!(response.responses[0].partitions[0].error_code, NOT_LEADER.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_errors_reach_every_version() {
    use find_coordinator::FindCoordinatorRequest;
    use list_offsets::{ListOffsetsRequest, ListOffsetsTopic};
    use offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic};
    use txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic};

    let mut it = Fixture::start().await;
    let moved = ErrorCode::NOT_COORDINATOR;
    let join = |_| message!(join_group::JoinGroupRequest { group_id: "g" });
    it.assert_fails(moved, group(), join, |r| r.error_code)
        .await;
    let sync = |_| message!(sync_group::SyncGroupRequest { group_id: "g" });
    it.assert_fails(moved, group(), sync, |r| r.error_code)
        .await;
    let classic = |_| message!(heartbeat::HeartbeatRequest { group_id: "g" });
    it.assert_fails(moved, group(), classic, |r| r.error_code)
        .await;
    let consumer = |_| message!(ConsumerGroupHeartbeatRequest { group_id: "g" });
    it.assert_fails(moved, group(), consumer, |r| r.error_code)
        .await;

    let init = |_| init_producer_id::InitProducerIdRequest {
        transactional_id: Some("t".into()),
        ..Default::default()
    };
    it.assert_fails(moved, FaultSelector::default(), init, |r| r.error_code)
        .await;

    let topics = [message!(TxnOffsetCommitRequestTopic {
        partitions: [Default::default()]
    })];
    let commit = |_| {
        message!(TxnOffsetCommitRequest {
            group_id: "g",
            topics: topics.clone()
        })
    };
    it.assert_fails(moved, group(), commit, |r| {
        r.topics[0].partitions[0].error_code
    })
    .await;

    let topics = [message!(ListOffsetsTopic {
        name: TOPIC,
        partitions: [Default::default()]
    })];
    let list = |_| {
        message!(ListOffsetsRequest {
            topics: topics.clone()
        })
    };
    it.assert_fails(NOT_LEADER, topic(TOPIC, Some(0)), list, |r| {
        r.topics[0].partitions[0].error_code
    })
    .await;

    let find = |version| match version {
        ..4 => message!(FindCoordinatorRequest { key: "g" }),
        _ => message!(FindCoordinatorRequest {
            coordinator_keys: ["h".into(), "g".into()]
        }),
    };
    it.assert_fails(ErrorCode::GROUP_AUTHORIZATION_FAILED, group(), find, |r| {
        r.coordinators
            .get(1)
            .map_or(r.error_code, |it| it.error_code)
    })
    .await;

    let topics = vec![message!(OffsetFetchRequestTopic {
        partition_indexes: vec![0]
    })];
    let groups = ["h", "g"].map(|id| message!(OffsetFetchRequestGroup { group_id: id }));
    let offsets = |version| match version {
        ..8 => message!(OffsetFetchRequest {
            group_id: "g",
            topics: topics.clone()
        }),
        _ => message!(OffsetFetchRequest {
            groups: groups.clone()
        }),
    };
    it.assert_fails(moved, group(), offsets, |r| {
        match (&r.groups[..], &r.topics[..]) {
            ([_, group], _) => group.error_code,
            (_, [topic]) => topic.partitions[0].error_code,
            _ => r.error_code,
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_client_does_not_hit_the_faults_of_a_topic() {
    let (mut fixture, client) = Fixture::with_two_topics().await;
    let (api, count) = (ApiKey::FETCH, 1);
    let delay = ClientFault::DelayResponses(Duration::from_millis(1));
    let faults = [ClientFault::DropResponses { api, count }, delay]
        .map(|fault| fixture.inject_for(fault, topic(TOPIC, None)));
    let poll = fetch::FetchRequest {
        max_wait_ms: 0,
        ..fetch_from(&[TOPIC])
    };
    client.call_version(NAMED, &poll).await;
    client
        .call(&metadata::MetadataRequest {
            topics: None,
            ..Default::default()
        })
        .await;
    assert_eq!(faults.each_ref().map(InjectedFault::hits), [0, 0]);
    client
        .call_version(NAMED, &produce(1, Producer::Plain))
        .await;
    assert!(client.try_call_version(NAMED, &poll).await.is_err());
    assert_eq!(faults.each_ref().map(InjectedFault::hits), [1, 1]);
}
