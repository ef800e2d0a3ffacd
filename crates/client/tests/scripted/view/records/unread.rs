//! A read that fails, or whose response lacks a partition, is no evidence for a broker.

use super::*;

const FAILED: ErrorCode = ErrorCode::UNKNOWN_SERVER_ERROR;

#[tokio::test(start_paused = true)]
async fn strict_alone_refuses_a_failed_comparison() {
    let cluster = healthy(&modern(), 1);
    assert!(is_admitted(&cluster).await);

    set_described(&cluster, |id, resource| match resource.configuration_keys {
        None if id == 2 => Err(FAILED),
        _ => Ok(Vec::new()),
    });
    assert!(!is_admitted(&cluster).await);

    let cluster = two_topics(|id, _, timestamp| match (id, timestamp) {
        (2, -2) => Err(FAILED),
        _ => offset(false, timestamp),
    });
    assert!(!is_admitted(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn missing_log_start_hides_no_gap() {
    let cluster = two_topics(|id, _, timestamp| match (id, timestamp) {
        (2, -2) => Ok(-1),
        _ => offset(id == 2, timestamp),
    });
    assert!(!is_admitted(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn partition_that_a_lookup_omits_fails_a_stop() {
    let (cluster, _) = emptied(ErrorCode::NONE);
    let retention = vec![("cleanup.policy", "delete", 4), ("retention.ms", "1000", 4)];
    set_described(&cluster, move |_, _| Ok(retention.clone()));
    cluster.broker(1).on(|_, request: ListOffsetsRequest| {
        let mut response = ListOffsetsResponse::default();
        if let timestamp @ ..0 = request.topics[0].partitions[0].timestamp {
            let found = ListOffsetsPartitionResponse {
                offset: offset(false, timestamp).unwrap(),
                ..Default::default()
            };
            response.topics.push(ListOffsetsTopicResponse {
                name: "t".into(),
                partitions: vec![found],
                ..Default::default()
            });
        }
        Reply::Answer(response)
    });

    let outcome = check(&cluster.admin().await, stop).await;
    assert_eq!(outcome.assessment.verdict(), Verdict::Unsafe);
    assert!(outcome.successors[0].detail.starts_with("not verified"));
}

#[tokio::test(start_paused = true)]
async fn only_denied_topic_configs_leave_a_later_start_to_a_warning() {
    for (code, passes) in [
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, true),
        (FAILED, false),
    ] {
        let cluster = two_topics(|id, _, timestamp| match (id, timestamp) {
            (_, 1..) => Ok(-1),
            (2, -2) => Ok(5),
            _ => offset(false, timestamp),
        });
        set_described(&cluster, move |_, resource| {
            if requests_retention(resource) {
                return Err(code);
            }
            Ok(Vec::new())
        });

        assert_eq!(is_admitted(&cluster).await, passes, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn list_says_if_it_may_lack_replicas() {
    let cluster = two_topics(|id, topic, timestamp| match (id, topic, timestamp) {
        (2, "u", -2) => Err(FAILED),
        _ => offset(id == 2, timestamp),
    });

    let admin = cluster.admin().await;
    let view = view(&cluster).await;
    let brokers = [BrokerId(2)].into();
    let list = list_gaps(&admin, &view, &brokers, |_| true).await;
    assert_eq!(names(&list.gaps), ["t-0"]);
    assert!(
        list.unverified[0].reason.contains("the log of u-0"),
        "{list:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn offline_replica_is_not_verified_but_refuses_no_other() {
    let cluster = two_topics(|id, topic, timestamp| match (id, topic) {
        (2, "u") => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        _ => offset(false, timestamp),
    });
    set_isr(&cluster, 1, &[1]);

    let admin = cluster.admin().await;
    let view = view(&cluster).await;
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;
    assert_eq!(list.unverified.len(), 1, "{list:?}");
    assert!(list.unverified[0].reason.contains("u-0"), "{list:?}");

    assert_eq!(preview(&cluster, true).await, []);
}

#[tokio::test(start_paused = true)]
async fn logs_of_a_faulty_successor_are_not_verified() {
    let (cluster, lookups) = emptied(ErrorCode::NONE);
    set_replicas(&cluster, 0, &[1, 2, 3]);
    set_quorum(&cluster, &[2]);

    let outcome = check(&cluster.admin().await, strict_stop).await;
    let detail = &outcome.successors[0].detail;
    assert!(detail.contains("that broker 2 has deleted no"), "{detail}");
    assert_eq!(lookups(), 0);
}

#[tokio::test(start_paused = true)]
async fn broker_that_returns_between_two_waves_is_not_elected_unscreened() {
    let cluster = two_topics(|id, topic, timestamp| offset(id == 3 && topic == "u", timestamp));
    set_replicas(&cluster, 0, &[2, 1]);
    set_replicas(&cluster, 1, &[3, 1]);
    set_isr(&cluster, 1, &[1]);
    let returning = cluster.metadata().brokers.pop().unwrap();

    for server in &cluster.brokers {
        let (cluster, mut returning) = (cluster.clone(), Some(returning.clone()));
        server.on(move |_, request: ElectLeadersRequest| {
            let topic = asked(&request).unwrap().remove(0).topic;
            set_isr(&cluster, 1, &[1, 3]);
            let mut metadata = cluster.metadata();
            if metadata.brokers.len() < 3 {
                metadata.brokers.extend(returning.take());
            }

            let partition = &mut metadata.topics[usize::from(topic == "u")].partitions[0];
            partition.leader_id = partition.replica_nodes[0];
            partition.leader_epoch += 1;
            Reply::Answer(elected([(topic.as_str(), 0, ErrorCode::NONE)]))
        });
    }

    let admin = cluster.admin().await;
    let partitions = ["t", "u"].map(|topic| TopicPartition::new(topic, 0));
    let mut options = WaveOptions::default();
    options.strict = true;
    options.batch_size = NonZeroUsize::MIN;
    options.pause = SECOND;
    let mut election = Election::new(&admin, ElectionType::Preferred);
    let result = election.run(&partitions, options, drop).await;

    let leader = |topic: usize| cluster.metadata().topics[topic].partitions[0].leader_id;
    assert_eq!([0, 1].map(leader), [2, 1], "{result:?}");
}
