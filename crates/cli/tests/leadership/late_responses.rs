//! A command that stops waiting for a reorder says that the order can still change.

use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use klamm_protocol::messages::metadata::{MetadataResponseBroker, MetadataResponsePartition};

use super::*;

const WARNING: &str = "the replica order can still change";

/// Starts a broker that leads `t-0` as its second replica, and never responds to a reorder. Returns
/// it with a command that reorders the partition.
async fn silent_broker() -> (FakeServer, String) {
    let apis = [
        MetadataRequest::KEY,
        ListPartitionReassignmentsRequest::KEY,
        AlterPartitionReassignmentsRequest::KEY,
        ApiKey::ELECT_LEADERS,
    ];
    let server = FakeServer::offering(&apis.map(|api| (api, api.stable_versions())));
    let address = server.listen().await;

    let partition = MetadataResponsePartition {
        leader_id: 1,
        replica_nodes: [2, 1].into_iter().collect(),
        isr_nodes: [1].into_iter().collect(),
        ..Default::default()
    };
    let metadata = MetadataResponse {
        cluster_id: Some("c".into()),
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: address.host().into(),
            port: address.port().into(),
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    server.on(move |_, _: MetadataRequest| Reply::Answer(metadata.clone()));
    server.on(|_, _: ListPartitionReassignmentsRequest| Reply::Answer(Default::default()));
    server.on(|_, _: AlterPartitionReassignmentsRequest| Reply::Silence);

    let command = format!("transfer --topic t --partition 0 --to 1 -b {address}");
    (server, command)
}

fn reorders(server: &FakeServer) -> usize {
    server
        .versions_of(AlterPartitionReassignmentsRequest::KEY)
        .len()
}

#[tokio::test(flavor = "multi_thread")]
async fn explicit_timeout_ends_the_wait_with_a_warning() {
    let (server, command) = silent_broker().await;

    let finished = klamm(&format!("{command} --timeout 2s")).await;

    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.stderr.contains(WARNING), "{finished}");
    assert_eq!(reorders(&server), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn signal_ends_the_wait_with_a_warning() {
    let (server, command) = silent_broker().await;
    let child = start(&command);
    eventually("the reorder", async || reorders(&server) == 1).await;

    signal(&child, Signal::INT);

    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130), "{finished}");
    assert!(finished.stderr.contains(WARNING), "{finished}");
}
