//! Logs that contain transactions written by Apache Kafka.

use klamm_protocol::records::{BatchBuilder, BatchOptions, ControlType};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};

use super::clients::{FETCH, batch, batch_of, fetch, fetch_request, produce, values};
use super::cluster::{Cluster, LISTENER, TOPIC};

/// A plain record, a transactional record and its abort marker, at offsets 0 to 2.
fn segment_with_aborted_transaction() -> Vec<u8> {
    let plain = BatchOptions {
        partition_leader_epoch: LeaderEpoch(0),
        ..BatchOptions::default()
    };
    let transactional = BatchOptions {
        base_offset: Offset(1),
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..plain
    };
    let mut marker = BatchBuilder::new(BatchOptions {
        base_offset: Offset(2),
        base_sequence: -1,
        control: true,
        ..transactional
    });
    marker
        .append_control(ControlType::Abort, 0, &[0; 6])
        .unwrap();
    [
        batch_of(plain, &["before"]),
        batch_of(transactional, &["aborted"]),
        marker.finish().unwrap().into_bytes(),
    ]
    .concat()
}

async fn assert_aborted_record_is_withheld(cluster: &Cluster, id: i32) {
    cluster.hosts(id, 0).await;
    let broker = cluster.replicas(id);
    for (offset, error, expected) in [
        (0, ErrorCode::UNSUPPORTED_VERSION, &[][..]),
        (1, ErrorCode::UNSUPPORTED_VERSION, &[]),
        (3, ErrorCode::NONE, &["after"]),
    ] {
        let mut read_committed = fetch_request(0, offset);
        read_committed.isolation_level = 1;
        let response = broker.fetch(read_committed, FETCH, LISTENER).await.read();
        let partition = &response.responses[0].partitions[0];
        assert_eq!(ErrorCode(partition.error_code), error, "offset {offset}");
        assert_eq!(values(partition), expected, "offset {offset}");
    }
    let read_uncommitted = fetch(broker, 0, 0).await;
    assert_eq!(values(&read_uncommitted)[..2], ["before", "aborted"]);
}

#[tokio::test]
async fn read_committed_fetch_of_transactional_records_is_refused() {
    let mut cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;

    // Broker 1 finds the transaction in its directory.
    cluster.kill(1).await;
    let segment = cluster.dir(1).join(format!("{TOPIC}-0/{:020}.log", 0));
    std::fs::write(segment, segment_with_aborted_transaction()).unwrap();
    cluster.start_broker(1).await;
    cluster.hosts(1, 0).await;
    produce(cluster.replicas(1), 0, -1, batch(&["after"])).await;
    assert_aborted_record_is_withheld(&cluster, 1).await;

    // Broker 2 has replicated it.
    cluster.stop(1).await;
    cluster.controller.elect(0, 2, &[2]);
    assert_aborted_record_is_withheld(&cluster, 2).await;

    // After a clean shutdown, start-up does not scan the log.
    cluster.stop(2).await;
    cluster.start_broker(2).await;
    assert_aborted_record_is_withheld(&cluster, 2).await;
}
