//! The choice of a trial's partition.

use klamm_protocol::records::{BatchBuilder, BatchOptions};
use klamm_testkit::Client;

use super::*;
use crate::leadership::recover::produce_request;

#[tokio::test(flavor = "multi_thread")]
async fn transactions_prove_no_producer() {
    let properties = [
        ("transaction.partition.verification.enable", "false"),
        ("replica.fetch.backoff.ms", "50"),
    ];
    let f = Fixture::with(&[&[1, 2, 3]], &properties).await;
    f.create("plain", &[&[1, 2, 3]]).await;
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id: 1 << 40,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..Default::default()
    });
    batch.append(&Default::default()).unwrap();
    let mut request = produce_request(batch);
    request.transactional_id = Some("open".into());
    let address = &usable_cluster(&f.admin).await.addresses[&BrokerId(1)];
    let leader = Client::connect(&address.parse().unwrap()).await;
    let response = leader.call_version(9, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);

    let producer = Producer::connect(f.config.clone(), Default::default())
        .await
        .unwrap();
    let load = async {
        loop {
            for topic in ["t", "t", "t", "plain"] {
                drop(
                    producer
                        .send(ProducerRecord::new(topic).value("x"))
                        .await
                        .unwrap(),
                );
            }
            sleep(TICK).await;
        }
    };
    let commands = async {
        let drain = "drain 1 --exclude-broker 3 --plan @p --output json";
        f.expect(drain, 0, "its followers replicate plain-0").await;
        let transfer = "transfer --topic t --partition 0 --to 3";
        f.expect(transfer, 0, "no producer trial on broker 3").await;
    };
    tokio::select! {
        () = commands => {}
        never = load => never,
    }
}
