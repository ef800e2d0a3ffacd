//! The guarantees that the idempotent producer depends on.

use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::eventually;

use crate::fixture::{CONTROLLER, Cluster};

const TOPIC: &str = "orders";
const VERSION: i16 = 9;

fn produce(producer_id: i64, base_sequence: i32, acks: i16) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence,
        ..BatchOptions::default()
    });
    batch.append(&NewRecord::default()).unwrap();
    ProduceRequest {
        acks,
        timeout_ms: i32::MAX,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                records: Some(batch.finish().unwrap().into_bytes()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A restarted leader recognizes the retry of a producer's last batch only, so a producer must
/// never have a second unacknowledged batch in the log.
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_idempotent_batch_is_not_appended_until_the_previous_one_is_acknowledged() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.tolerate_slow_brokers();
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, TOPIC, &[1, 2]).await;
    // Without a controller the dead follower stays in the ISR, so nothing is committed.
    cluster.stop(CONTROLLER).await;
    cluster.kill(2).await;

    let connection = cluster.connect(1).await;
    let requests = [0, 1, 2].map(|sequence| produce(7, sequence, -1));
    let send = |index: usize| connection.call_version(VERSION, &requests[index]);
    let segment = cluster.path(1).join("orders-0/00000000000000000000.log");
    let other_producer = async {
        let is_written = async || std::fs::metadata(&segment).unwrap().len() > 0;
        eventually("the first batch", is_written).await;
        cluster
            .connect(1)
            .await
            .call_version(VERSION, &produce(8, 0, 1))
            .await
    };
    let response = tokio::select! {
        responses = async { tokio::join!(send(0), send(1), send(2)) } => {
            panic!("acks=all produce completed without replication: {responses:?}")
        }
        response = other_producer => response,
    };
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
}
