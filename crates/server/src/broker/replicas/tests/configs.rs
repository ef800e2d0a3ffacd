//! The effect of retention and flush settings on logs.

use klamm_log::Log;
use klamm_protocol::Offset;
use klamm_protocol::data::metadata::ConfigRecord;
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::eventually;

use super::clients::{batch, produce};
use super::cluster::{Cluster, place};
use crate::broker::replicas::periodic::retain;

fn offset(cluster: &Cluster, broker: i32, get: fn(&Log) -> Offset) -> i64 {
    let shared = &cluster.replicas(broker).0;
    let hosted = shared.hosted(place(0)).unwrap();
    let offset = shared.with(&hosted, &shared.context(), |state| Ok(get(&state.log)));
    offset.unwrap().0
}

async fn replicated(properties: &str) -> Cluster {
    let cluster = Cluster::start(2, properties).await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(2, 0).await;
    cluster
}

#[tokio::test]
async fn old_records_are_kept_if_the_retention_config_is_unlimited_or_invalid() {
    for (file, key, value, log_start) in [
        ("", "log.retention.ms", None, 1),
        ("log.retention.hours=-1", "log.retention.ms", None, 0),
        ("log.retention.ms=-1", "log.retention.ms", Some("30d"), 0),
        ("log.retention.hours=1", "log.retention.ms", Some("30d"), 1),
        ("", "log.retention.hours", Some("72h"), 0),
        ("", "log.cleanup.policy", Some("Compact"), 0),
    ] {
        let cluster = Cluster::start(1, file).await;
        let stored = ConfigRecord {
            resource_type: 4,
            name: key.into(),
            value: value.map(Into::into),
            ..ConfigRecord::default()
        };
        cluster.controller.write(&[stored.into()]);
        cluster.create(&[&[1]]);
        cluster.hosts(1, 0).await;
        let mut old = BatchBuilder::new(BatchOptions::default());
        let record = NewRecord {
            timestamp: 1000,
            ..NewRecord::default()
        };
        old.append(&record).unwrap();
        produce(
            cluster.replicas(1),
            0,
            -1,
            old.finish().unwrap().into_bytes(),
        )
        .await;
        retain(&cluster.replicas(1).0);
        let range = offset(&cluster, 1, Log::start)..offset(&cluster, 1, Log::end);
        assert_eq!(
            range,
            log_start..1,
            "wrong offsets after retention with {file}, {key}={value:?}"
        );
    }
}

#[tokio::test]
async fn flush_messages_fsyncs_every_replica_before_the_acknowledgement() {
    let cluster = replicated("log.flush.interval.messages=2").await;
    for flushed in [0, 2, 2, 4] {
        produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
        assert_eq!(
            [1, 2].map(|id| offset(&cluster, id, Log::flushed)),
            [flushed; 2]
        );
    }
}

#[tokio::test]
async fn dynamically_set_flush_ms_fsyncs_idle_logs() {
    let cluster = replicated("log.flush.interval.ms=9223372036854775806").await;
    let flushed_to = |end| {
        [1, 2]
            .iter()
            .all(|id| offset(&cluster, *id, Log::flushed) == end)
            .then_some(())
    };
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    assert!(flushed_to(0).is_some());
    cluster.configure("flush.ms", "5");
    eventually("a flush after the change", async || flushed_to(1)).await;
    produce(cluster.replicas(1), 0, -1, batch(&["b"])).await;
    eventually("a flush after the append", async || flushed_to(2)).await;
}
