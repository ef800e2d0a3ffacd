//! Hosting a coordinator on a replica's log.

use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Context, Coordinator, Outbox, Record, ReplayError, RequestId};
use klamm_protocol::data::metadata::PartitionChangeRecord;
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex};
use klamm_testkit::eventually;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{pause, sleep, timeout};

use super::cluster::{Cluster, TIMEOUT, TOPIC, TOPIC_ID};
use crate::broker::coordinator::{Driver, Host, Shard};
use crate::settings::HostConfig;

/// Requests one side effect when it is activated, and writes each request as a record's key.
struct KeyWriter;

impl Coordinator for KeyWriter {
    type Request = Vec<u8>;
    type Response = ();
    type Effect = ();

    fn replay(&mut self, _: Offset, _: &Record, _: Option<i64>) -> Result<(), ReplayError> {
        Ok(())
    }

    fn activate(&mut self, _: &Context<'_>, out: &mut Outbox<Self>) {
        out.effects.push(());
    }

    fn handle(&mut self, id: RequestId, key: Vec<u8>, _: &Context<'_>, out: &mut Outbox<Self>) {
        let key = key.into();
        out.write(vec![Record { key, value: None }]);
        out.respond(id, ());
    }

    fn deadline(&self) -> Option<Duration> {
        None
    }

    fn tick(&mut self, _: &Context<'_>, _: &mut Outbox<Self>) {}
}

/// Holds each side effect until it is notified, and then reports it to the coordinator.
struct GatedDriver(Arc<Notify>);

impl Driver<KeyWriter> for GatedDriver {
    fn create(&self, _: PartitionIndex, _: LeaderEpoch) -> KeyWriter {
        KeyWriter
    }

    fn needs_commit(&self, key: &Vec<u8>) -> bool {
        !key.is_empty()
    }

    fn perform(&self, (): (), shard: &Shard<KeyWriter>, tasks: &mut JoinSet<()>) {
        let (gate, shard) = (Arc::clone(&self.0), shard.clone());
        tasks.spawn(async move {
            gate.notified().await;
            let _ = shard.call(Vec::new()).await;
        });
    }
}

#[tokio::test]
async fn coordinator_reload_after_a_failed_write_waits_for_its_background_tasks() {
    let cluster = Cluster::start(1, "message.max.bytes=100").await;
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
    let config = HostConfig {
        broker: BrokerId(1),
        topic: TOPIC,
        commit_timeout: Duration::from_secs(60),
        load_buffer_size: 1,
    };
    let (_publisher, published) = watch::channel(cluster.controller.inner().published());
    let gate = Arc::new(Notify::new());
    let driver = GatedDriver(Arc::clone(&gate));
    let host = Host::start(config, cluster.replicas(1).clone(), published, driver);
    let write = |len| host.call("id", vec![0; len]);

    pause();
    assert_eq!(write(100).await, Err(ErrorCode::MESSAGE_TOO_LARGE));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(write(1).await, Err(ErrorCode::NOT_COORDINATOR));
    gate.notify_one();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(write(1).await, Ok(()));
}

#[tokio::test]
async fn coordinator_writes_fail_immediately_below_min_isr() {
    let cluster = Cluster::start(1, "min.insync.replicas=2").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    let config = HostConfig {
        broker: BrokerId(1),
        topic: TOPIC,
        commit_timeout: 10 * TIMEOUT,
        load_buffer_size: 1,
    };
    let (publisher, published) = watch::channel(cluster.controller.inner().published());
    let driver = GatedDriver(Arc::default());
    let host = Host::start(config, cluster.replicas(1).clone(), published, driver);
    let log = cluster.replicas(1).partition(TOPIC, 0, None).unwrap();
    let end = || log.offsets().unwrap().end.0;
    let write = async |len| loop {
        match timeout(TIMEOUT, host.call("id", vec![0; len]))
            .await
            .unwrap()
        {
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => sleep(Duration::from_millis(5)).await,
            result => return result,
        }
    };
    let unavailable = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);

    let shrink = async {
        eventually("the append", async || (end() == 1).then_some(())).await;
        cluster.controller.write(&[PartitionChangeRecord {
            topic_id: TOPIC_ID,
            partition_id: 0,
            isr: Some([1][..].into()),
            ..Default::default()
        }
        .into()]);
        cluster.hosts(1, 0).await;
        publisher.send_replace(cluster.controller.inner().published());
    };
    assert_eq!(tokio::join!(write(1), shrink).0, unavailable);
    assert_eq!((write(1).await, end()), (unavailable, 1));
    // An exempt request reaches the coordinator.
    assert_eq!((write(0).await, end()), (unavailable, 2));
}
