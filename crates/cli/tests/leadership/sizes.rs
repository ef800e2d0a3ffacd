//! `klamm leaders --size`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn leaders_size_shows_the_stored_bytes_and_no_size_for_a_stopped_broker() {
    let mut f = Fixture::new(&[&[1, 3], &[1, 2]]).await;
    let producer = Producer::connect(f.config.clone(), Default::default())
        .await
        .unwrap();
    let record = ProducerRecord::new("t").partition(1);
    let delivery = producer.send(record.value("x".repeat(5_000))).await;
    delivery.unwrap().await.unwrap();

    let command = "leaders --size --partitions --topic t --json";
    let report: Value = serde_json::from_str(&f.run(command).await).unwrap();
    let stored = |report: &Value| {
        let brokers = report["brokers"].as_array().unwrap();
        Vec::from_iter(brokers.iter().map(|row| row["stored_bytes"].as_u64()))
    };
    let largest = &report["partitions"][0];
    let bytes = largest["stored_bytes"].as_u64();
    assert!(largest["partition"] == 1 && bytes > Some(5_000), "{report}");
    assert_eq!(stored(&report), [bytes, bytes, Some(0)]);
    assert!(report["brokers"][0]["disk_used"].is_f64(), "{report}");

    f.kill(3).await;
    let report: Value = serde_json::from_str(&f.run(command).await).unwrap();
    assert_eq!(stored(&report), [bytes, bytes, None]);
}
