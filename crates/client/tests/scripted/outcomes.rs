//! Tests of the outcomes that a producer reports for failed records.

use klamm_client::{ErrorCode, ProduceError, ProducerOptions, ProducerRecord};
use klamm_net::testing::Reply;
use klamm_protocol::messages::produce::{ProduceRequest, ProduceResponse};

use crate::log::{Logs, refusal};
use crate::producing::producer;
use crate::support::*;

/// Produces a record to a broker that responds with `answers`, which receives the request number.
/// Returns the delivery error, and whether the record is in the log.
async fn sent(
    mut answers: impl FnMut(usize, &Logs, &ProduceRequest) -> Reply<ProduceResponse> + Send + 'static,
) -> (ProduceError, bool) {
    let cluster = Cluster::new(1);
    cluster.add_topic("a", [1]);
    let logs = Logs::default();
    logs.serve(&cluster);
    let (log, mut count) = (logs.clone(), 0);
    cluster.broker(1).on(move |_, request: ProduceRequest| {
        count += 1;
        answers(count, &log, &request)
    });
    let options = ProducerOptions {
        delivery_timeout: 10 * SECOND,
        ..Default::default()
    };
    let producer = producer(&cluster, options).await;
    let record = ProducerRecord::new("a").partition(0).value("1");
    let delivery = producer.send(record).await.unwrap();
    let error = delivery.await.unwrap_err();
    (error, !logs.values(0).is_empty())
}

/// A leader can return these errors after appending a batch, if replication fails or it loses
/// leadership.
#[tokio::test(start_paused = true)]
async fn producer_reports_an_unknown_outcome_if_the_leader_may_have_appended_the_batch() {
    for code in [
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::LEADER_NOT_AVAILABLE,
    ] {
        // A later definite error must not clear the unknown outcome.
        for later in [code, ErrorCode::NOT_ENOUGH_REPLICAS] {
            let (error, is_there) = sent(move |count, logs, request| {
                if count > 1 {
                    return Reply::Answer(refusal(request, later));
                }
                logs.answer(request);
                Reply::Answer(refusal(request, code))
            })
            .await;
            assert!(is_there, "{code}: the record must be in the log");
            assert!(
                error.is_outcome_unknown(),
                "{code}, then {later}: outcome must be unknown: {error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn produce_outcome_stays_unknown_if_the_retry_after_a_lost_response_is_rejected() {
    let (error, is_there) = sent(|count, logs, request| {
        if count > 1 {
            return Reply::Answer(refusal(request, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        }
        logs.answer(request);
        Reply::Close
    })
    .await;
    assert!(is_there);
    assert!(
        error.is_outcome_unknown(),
        "produce outcome must be unknown: {error}"
    );
    assert_eq!(error.code(), Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
}

#[tokio::test(start_paused = true)]
async fn producer_reports_a_record_as_not_written_if_it_was_rejected_before_the_append() {
    for code in [
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::CORRUPT_MESSAGE,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ] {
        let (error, is_there) =
            sent(move |_, _, request| Reply::Answer(refusal(request, code))).await;
        assert!(
            !is_there && !error.is_outcome_unknown(),
            "{code}: the record must be reported as not written, and not be in the log: {error}"
        );
    }
}

/// A leader accepts any sequence number from an unknown producer. If the first batch were lost
/// while the second was in flight, the two would be reordered.
#[tokio::test(start_paused = true)]
async fn producer_keeps_one_batch_in_flight_until_a_partitions_first_batch_is_acknowledged() {
    for (answered, sent) in [(0, 1), (1, 6)] {
        let cluster = Cluster::new(1);
        cluster.add_topic("a", [1, 1]);
        let logs = Logs::default();
        logs.serve(&cluster);
        let log = logs.clone();
        cluster.broker(1).on(move |_, request: ProduceRequest| {
            let answer = log.answer(&request);
            let seen = log.logs().get(&0).map_or(0, |log| log.seen.len());
            match seen <= answered {
                true => Reply::Answer(answer),
                false => Reply::Silence,
            }
        });
        let options = ProducerOptions {
            batch_size: 1,
            linger: std::time::Duration::ZERO,
            ..Default::default()
        };
        let producer = producer(&cluster, options).await;
        // Use the connection for another partition first.
        for n in 0..2 {
            let record = ProducerRecord::new("a").partition(1).value(n.to_string());
            producer.send(record).await.unwrap().await.unwrap();
        }
        let mut deliveries = Vec::new();
        for n in 0..8 {
            let record = ProducerRecord::new("a").partition(0).value(n.to_string());
            deliveries.push(producer.send(record).await.unwrap());
        }
        tokio::time::sleep(SECOND).await;
        let seen = logs.logs()[&0].seen.len();
        assert_eq!(
            seen, sent,
            "wrong number of batches sent after {answered} acknowledgements"
        );
    }
}
