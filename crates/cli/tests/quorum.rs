//! `klamm quorum` against a scripted quorum leader.

use std::sync::{Arc, Mutex};

use expect_test::expect;
use klamm_net::testing::{FakeServer, Reply};
use klamm_protocol::messages::add_raft_voter::AddRaftVoterRequest;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, ReplicaState, ResponsePartitionData,
    ResponseTopicData,
};
use klamm_protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use klamm_protocol::{ErrorCode, Request, Uuid};
use tempfile::TempDir;

use crate::support::{FakeCluster, OFFERS, klamm};

/// A quorum led by node 1, whose clock advances by a second with every DescribeQuorum request.
struct Fixture {
    cluster: FakeCluster,
    log: Arc<Mutex<ResponsePartitionData>>,
    dir: TempDir,
}

fn directory(id: i32) -> Uuid {
    Uuid::from_bytes([id as u8; 16])
}

impl Fixture {
    /// The nodes in `stopped` made their last fetch just before the first request.
    async fn new(voters: &[i32], observers: &[i32], stopped: &'static [i32]) -> Self {
        let cluster = FakeCluster::start(&[9], &[]).await;
        let server = &cluster.server;
        let quorum_apis = [
            (DescribeQuorumRequest::KEY, DescribeQuorumRequest::STABLE),
            (AddRaftVoterRequest::KEY, AddRaftVoterRequest::STABLE),
            (RemoveRaftVoterRequest::KEY, RemoveRaftVoterRequest::STABLE),
        ];
        server.offer(
            &[&OFFERS[..], &quorum_apis].concat(),
            ApiVersionsRequest::STABLE,
        );
        let replica = |&id: &i32| ReplicaState {
            replica_id: id,
            replica_directory_id: directory(id),
            log_end_offset: if stopped.contains(&id) { 40 } else { 42 },
            last_caught_up_timestamp: 10_000,
            ..Default::default()
        };
        let log = Arc::new(Mutex::new(ResponsePartitionData {
            leader_id: 1,
            leader_epoch: 7,
            high_watermark: 42,
            current_voters: voters.iter().map(replica).collect(),
            observers: observers.iter().map(replica).collect(),
            ..Default::default()
        }));

        let shared = log.clone();
        server.on(move |_, _: DescribeQuorumRequest| {
            let log = &mut *shared
                .lock()
                .expect("quorum state mutex should not be poisoned");
            for replica in log.current_voters.iter_mut().chain(&mut log.observers) {
                if !stopped.contains(&replica.replica_id) {
                    replica.last_caught_up_timestamp += 1_000;
                }
            }
            Reply::Answer(DescribeQuorumResponse {
                topics: vec![ResponseTopicData {
                    partitions: vec![log.clone()],
                    ..Default::default()
                }],
                ..Default::default()
            })
        });
        let shared = log.clone();
        server.on(move |_, request: AddRaftVoterRequest| {
            let listener = &request.listeners[0];
            assert_eq!(
                (&*listener.name, &*listener.host, listener.port),
                ("CONTROLLER", "localhost", 9093)
            );
            let log = &mut *shared
                .lock()
                .expect("quorum state mutex should not be poisoned");
            let added = log.observers.extract_if(.., |observer| {
                observer.replica_directory_id == request.voter_directory_id
            });
            log.current_voters.extend(added);
            Reply::Answer(Default::default())
        });
        // The response to a successful removal is always lost.
        let shared = log.clone();
        server.on(move |_, request: RemoveRaftVoterRequest| {
            let voters = &mut shared
                .lock()
                .expect("quorum state mutex should not be poisoned")
                .current_voters;
            let removed = voters.extract_if(.., |voter| {
                voter.replica_directory_id == request.voter_directory_id
            });
            match removed.count() {
                0 => Reply::Answer(RemoveRaftVoterResponse {
                    error_code: ErrorCode::VOTER_NOT_FOUND.0,
                    ..Default::default()
                }),
                _ => Reply::Close,
            }
        });
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        Self { cluster, log, dir }
    }

    fn voters(&self) -> Vec<i32> {
        let log = self
            .log
            .lock()
            .expect("quorum state mutex should not be poisoned");
        log.current_voters
            .iter()
            .map(|voter| voter.replica_id)
            .collect()
    }

    /// Writes a controller's files, and returns the command that adds it.
    fn add(&self, id: i32, directory_id: Uuid) -> String {
        let dir = self.dir.path().display();
        let config = format!(
            "node.id={id}\nprocess.roles=controller\nlog.dirs={dir}\n\
             listeners=CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=localhost:9093\n"
        );
        let meta = format!("version=1\ncluster.id=c\nnode.id={id}\ndirectory.id={directory_id}\n");
        for (name, text) in [("config", config), ("meta.properties", meta)] {
            std::fs::write(self.dir.path().join(name), text)
                .expect("failed to write the controller's files");
        }
        format!("add --config {dir}/config")
    }

    async fn expect(&self, command: &str, code: i32, text: &str) -> String {
        let run = klamm(&format!(
            "quorum {command} --bootstrap-server {}",
            self.cluster.address
        ))
        .await;
        assert!(
            run.code == Some(code) && run.to_string().contains(text),
            "{command}: {run}"
        );
        run.stdout
    }
}

#[tokio::test]
async fn quorum_status_reports_a_degraded_quorum_if_a_voter_is_lagging() {
    let f = Fixture::new(&[1, 2, 3], &[9], &[3]).await;
    expect![[r#"
        NODE  ROLE      STATE      LAG  DIRECTORY               ENDPOINTS
           1  leader    caught up    0  AQEBAQEBAQEBAQEBAQEBAQ  -
           2  follower  caught up    0  AgICAgICAgICAgICAgICAg  -
           3  follower  lagging      2  AwMDAwMDAwMDAwMDAwMDAw  -
           9  observer  caught up    0  CQkJCQkJCQkJCQkJCQkJCQ  -

        degraded: dynamic quorum, epoch 7, high watermark 42, tolerates 0 failures
    "#]]
    .assert_eq(&f.expect("status", 1, "degraded").await);
    f.expect(
        "status -output plain -wait 10ms",
        1,
        "id=3 role=follower caught_up=false log_end_offset=40 lag=2",
    )
    .await;
}

#[tokio::test]
async fn quorum_status_fails_for_a_voter_with_diverged_metadata() {
    // The scripted voters have applied no record, so a high watermark makes a voter merely late.
    for (known_to_follower, high_watermark, has_diverged) in
        [(2, 0, false), (1, 42, false), (1, 0, true)]
    {
        let apis = [
            (DescribeClusterRequest::KEY, DescribeClusterRequest::STABLE),
            (DescribeQuorumRequest::KEY, DescribeQuorumRequest::STABLE),
        ];
        let servers = [(); 2].map(|()| FakeServer::offering(&apis));
        let addresses = [servers[0].listen().await, servers[1].listen().await];
        for (server, known) in servers.iter().zip([2, known_to_follower]) {
            let nodes = (1..=known)
                .zip(&addresses)
                .map(|(id, address)| DescribeClusterBroker {
                    broker_id: id,
                    host: address.host().into(),
                    port: address.port().into(),
                    ..Default::default()
                });
            let response = DescribeClusterResponse {
                endpoint_type: 2,
                controller_id: 1,
                brokers: nodes.collect(),
                ..Default::default()
            };
            server.on(move |_, _: DescribeClusterRequest| Reply::Answer(response.clone()));
        }
        servers[0].on(move |_, _: DescribeQuorumRequest| {
            let voter = |replica_id| ReplicaState {
                replica_id,
                log_end_offset: 42,
                ..Default::default()
            };
            let log = ResponsePartitionData {
                leader_id: 1,
                high_watermark,
                current_voters: [1, 2].into_iter().map(voter).collect(),
                ..Default::default()
            };
            Reply::Answer(DescribeQuorumResponse {
                topics: vec![ResponseTopicData {
                    partitions: vec![log],
                    ..Default::default()
                }],
                ..Default::default()
            })
        });
        let run = klamm(&format!(
            "quorum status --bootstrap-controller {}",
            addresses[0]
        ))
        .await;
        assert_eq!(run.code, Some(has_diverged.into()), "{run}");
        assert_eq!(
            run.stdout.contains("2  follower  diverged"),
            has_diverged,
            "{run}"
        );
        assert_eq!(run.stdout.contains("healthy"), !has_diverged, "{run}");
    }
}

#[tokio::test]
async fn quorum_status_is_healthy_despite_a_lagging_observer() {
    let f = Fixture::new(&[1], &[9], &[9]).await;
    expect![[r#"
        {"ok":true,"leader":1,"leader_epoch":7,"high_watermark":42,"dynamic":true,"tolerated_failures":0,"replicas":[{"id":1,"role":"leader","caught_up":true,"log_end_offset":42,"lag":0,"directory_id":"AQEBAQEBAQEBAQEBAQEBAQ","endpoints":[]},{"id":9,"role":"observer","caught_up":false,"log_end_offset":40,"lag":2,"directory_id":"CQkJCQkJCQkJCQkJCQkJCQ","endpoints":[]}]}
    "#]].assert_eq(&f.expect("status --output json", 0, "").await);
}

#[tokio::test]
async fn voter_removal_is_rejected_unless_a_majority_of_the_remaining_voters_is_caught_up() {
    let f = Fixture::new(&[1, 2, 3], &[], &[3]).await;
    f.expect(
        "remove 2 --yes",
        1,
        "no controller majority: voters [1,3], caught up [1]",
    )
    .await;
    f.expect("remove 4 --wait 1h", 1, "node 4 is not a voter")
        .await;
    f.expect("remove 3 --dry-run", 0, "3 would be removed")
        .await;
    assert_eq!(f.voters(), [1, 2, 3]);
    expect![[r#"
        {"ok":true,"operation":"remove","id":3,"dry_run":false,"changed":true,"unregister":false,"voters":[1,2],"tolerated_failures":0}
    "#]].assert_eq(&f.expect("remove 3 --output json", 0, "").await);
    expect![[r#"
        operation=remove id=2 dry_run=false changed=true unregister=false voters=1 tolerated_failures=0
    "#]].assert_eq(&f.expect("remove 2 --output plain", 0, "").await);
    f.expect("remove 1", 1, "the only voter").await;
    assert_eq!(f.voters(), [1]);
}

#[tokio::test]
async fn only_a_caught_up_observer_is_added_as_a_voter() {
    let f = Fixture::new(&[1, 2], &[3, 4], &[4]).await;
    f.expect(&f.add(4, directory(4)), 1, "not a caught-up observer")
        .await;
    f.expect(&f.add(3, directory(5)), 1, "not a caught-up observer")
        .await;
    f.expect(&f.add(2, directory(5)), 1, "a different directory id")
        .await;
    let add = f.add(3, directory(3));
    f.expect(&format!("{add} --dry-run"), 0, "3 would be added")
        .await;
    assert_eq!(f.voters(), [1, 2]);
    f.expect(
        &add,
        0,
        "3 was added: a quorum of [1,2,3] tolerates 1 failure",
    )
    .await;
    f.expect(&add, 0, "3 is already a voter").await;
    assert_eq!(f.voters(), [1, 2, 3]);
    std::fs::remove_file(f.dir.path().join("meta.properties")).unwrap();
    f.expect(&add, 2, "not formatted").await;
}

#[tokio::test]
async fn voter_removal_from_a_static_quorum_is_rejected() {
    let f = Fixture::new(&[1, 2, 3], &[], &[]).await;
    for voter in &mut f.log.lock().unwrap().current_voters {
        voter.replica_directory_id = Uuid::default();
    }
    f.expect("status", 0, "healthy: static quorum").await;
    f.expect("remove 3", 1, "upgrade kraft.version").await;
}

#[tokio::test]
async fn voter_is_not_added_if_another_running_node_has_its_node_id() {
    let f = Fixture::new(&[1, 2], &[3, 3], &[]).await;
    f.log.lock().unwrap().observers[1].replica_directory_id = directory(5);
    let add = f.add(3, directory(3));
    f.expect(&add, 1, "also has node.id 3").await;
    assert_eq!(f.voters(), [1, 2]);

    // A replaced disk stays listed as a lagging observer.
    f.log.lock().unwrap().observers[1].last_caught_up_timestamp = 0;
    f.expect(&add, 0, "3 was added").await;
}

#[tokio::test]
async fn failed_controller_unregistration_reports_whether_the_voter_was_removed() {
    let f = Fixture::new(&[1, 2, 3], &[], &[]).await;
    f.expect("remove 1003 --unregister", 1, "the voters are unchanged")
        .await;
    assert_eq!(f.voters(), [1, 2, 3]);
    f.expect("remove 3 --unregister", 1, "removed voter 3, but")
        .await;
    assert_eq!(f.voters(), [1, 2]);
}

#[tokio::test]
async fn quorum_status_without_a_leader_reports_a_lost_majority() {
    let f = Fixture::new(&[1, 2, 3], &[], &[]).await;
    f.log.lock().unwrap().error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
    let config = f.dir.path().join("client");
    std::fs::write(&config, "retries=1").unwrap();
    let status = format!("status --command-config {}", config.display());
    f.expect(&status, 1, "probably lost its majority").await;
}
