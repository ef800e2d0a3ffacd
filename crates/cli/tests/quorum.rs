//! `klamm quorum` against a scripted quorum leader.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use expect_test::expect;
use klamm_net::ServerAddress;
use klamm_net::testing::{FakeServer, Reply};
use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, ReplicaState,
    ResponsePartitionData, ResponseTopicData,
};
use klamm_protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use klamm_protocol::{ApiKey, ErrorCode, Request, Uuid, VersionRange};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::support::{FakeCluster, OFFERS, klamm};

/// A quorum led by node 1, whose clock advances by a second with every DescribeQuorum request.
struct Fixture {
    cluster: FakeCluster,
    log: Arc<Mutex<ResponsePartitionData>>,
    /// The voters' addresses. There are none at first, as before Kafka 3.9.
    endpoints: Arc<Mutex<BTreeMap<i32, ServerAddress>>>,
    /// The address that a new controller advertises.
    advertised: ServerAddress,
    dir: TempDir,
}

/// Starts a controller that serves only ApiVersions.
async fn controller() -> ServerAddress {
    let server = FakeServer::offering(&[(ApiKey::VOTE, VersionRange::new(0, 0))]);
    server.listen().await
}

async fn silent_controller() -> ServerAddress {
    let server = FakeServer::new();
    server.on(|_, _: ApiVersionsRequest| Reply::Silence);
    server.listen().await
}

/// Returns an address that refuses connections for as long as the socket exists.
fn closed_port() -> (TcpSocket, ServerAddress) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, ServerAddress::new("127.0.0.1", port))
}

fn node((&node_id, address): (&i32, &ServerAddress)) -> Node {
    let listener = Listener {
        name: "CONTROLLER".into(),
        host: address.host().into(),
        port: address.port(),
        ..Default::default()
    };
    Node {
        node_id,
        listeners: vec![listener],
        ..Default::default()
    }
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
            last_fetch_timestamp: 10_000,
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

        let endpoints = Arc::new(Mutex::new(BTreeMap::new()));

        let (shared, addresses) = (log.clone(), endpoints.clone());
        server.on(move |_, _: DescribeQuorumRequest| {
            let log = &mut *shared
                .lock()
                .expect("quorum state mutex should not be poisoned");
            for replica in log.current_voters.iter_mut().chain(&mut log.observers) {
                if !stopped.contains(&replica.replica_id) {
                    replica.last_caught_up_timestamp += 1_000;
                    replica.last_fetch_timestamp += 1_000;
                }
            }
            Reply::Answer(DescribeQuorumResponse {
                topics: vec![ResponseTopicData {
                    partitions: vec![log.clone()],
                    ..Default::default()
                }],
                nodes: addresses.lock().unwrap().iter().map(node).collect(),
                ..Default::default()
            })
        });
        let (shared, addresses) = (log.clone(), endpoints.clone());
        server.on(move |_, request: AddRaftVoterRequest| {
            let listener = &request.listeners[0];
            assert_eq!(&*listener.name, "CONTROLLER");
            let address = ServerAddress::new(&*listener.host, listener.port);
            addresses.lock().unwrap().insert(request.voter_id, address);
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
        Self {
            cluster,
            log,
            endpoints,
            advertised: controller().await,
            dir,
        }
    }

    /// Voters 1, 2 and so on have these addresses, and the next node is an observer.
    async fn with_addresses(addresses: &[ServerAddress]) -> Self {
        let voters: Vec<_> = (1..=addresses.len() as i32).collect();
        let f = Self::new(&voters, &[voters.len() as i32 + 1], &[]).await;
        *f.endpoints.lock().unwrap() = (1..).zip(addresses.to_vec()).collect();
        f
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
        let address = &self.advertised;
        let config = format!(
            "node.id={id}\nprocess.roles=controller\nlog.dirs={dir}\n\
             listeners=CONTROLLER://{address}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers={address}\n"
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
        NODE  ROLE      STATE      LAG  LAST FETCH  DIRECTORY               ENDPOINTS
           1  leader    caught up    0    0 ms ago  AQEBAQEBAQEBAQEBAQEBAQ  -
           2  follower  caught up    0    0 ms ago  AgICAgICAgICAgICAgICAg  -
           3  follower  lagging      2     4 s ago  AwMDAwMDAwMDAwMDAwMDAw  -
           9  observer  caught up    0    0 ms ago  CQkJCQkJCQkJCQkJCQkJCQ  -

        next steps
          If a lagging controller is also a broker, follow the steps of klamm check instead: only that shows
          whether its start can lose records.
          1. If controller 3 is not running, start it on its own directory.
             If a start fails, read the log, and check free disk space and memory.
             If controller 3 was already running, check its disk and network.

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
        {"ok":true,"cluster_id":null,"leader":1,"leader_epoch":7,"high_watermark":42,"dynamic":true,"tolerated_failures":0,"replicas":[{"id":1,"role":"leader","caught_up":true,"log_end_offset":42,"lag":0,"last_fetch_age_ms":0,"directory_id":"AQEBAQEBAQEBAQEBAQEBAQ","endpoints":[]},{"id":9,"role":"observer","caught_up":false,"log_end_offset":40,"lag":2,"last_fetch_age_ms":4000,"directory_id":"CQkJCQkJCQkJCQkJCQkJCQ","endpoints":[]}]}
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
    for text in [
        "a different directory id",
        "klamm quorum remove 2 --bootstrap-server",
    ] {
        f.expect(&f.add(2, directory(5)), 1, text).await;
    }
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
    assert_eq!(f.endpoints.lock().unwrap()[&3], f.advertised);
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

#[tokio::test]
async fn voter_that_cannot_vote_does_not_count() {
    let (_socket, closed) = closed_port();
    let (leader, follower) = (controller().await, controller().await);

    for (third, reason) in [
        (closed, "connection refused"),
        (leader.clone(), "has the same address as controller 1"),
    ] {
        let f = Fixture::with_addresses(&[leader.clone(), follower.clone(), third]).await;
        let table = f.expect("status", 1, reason).await;
        for text in ["3  follower  cannot vote", "degraded", "tolerates 0"] {
            assert!(table.contains(text), "{table}");
        }

        f.expect("remove 1", 1, reason).await;
        f.expect("remove 2", 1, "could not elect a leader").await;
        assert_eq!(f.voters(), [1, 2, 3]);

        let add = f.add(4, directory(4)) + " --dry-run";
        f.expect(&add, 0, "warning: controller 3 cannot vote").await;
        f.expect("remove 3", 0, "3 was removed").await;
        f.expect("status", 0, "healthy").await;
    }
}

#[tokio::test]
async fn controller_that_cannot_vote_is_not_added() {
    let (_socket, closed) = closed_port();
    let voters = [controller().await, controller().await];
    let mut f = Fixture::with_addresses(&voters).await;

    f.advertised = closed;
    let text = format!("at {} does not respond: connection refused", f.advertised);
    f.expect(&f.add(3, directory(3)), 1, &text).await;

    // No wait can correct the file.
    f.advertised = voters[0].clone();
    let add = f.add(3, directory(3)) + " --wait 1h";
    f.expect(&add, 1, "has the same address as controller 1")
        .await;
    assert_eq!(f.voters(), [1, 2]);
}

#[tokio::test]
async fn replacement_at_the_address_of_a_dead_voter_is_added_after_its_removal() {
    let f = Fixture::new(&[1, 2, 3], &[4], &[3]).await;
    let addresses = [controller().await, controller().await, f.advertised.clone()];
    *f.endpoints.lock().unwrap() = (1..).zip(addresses).collect();

    let add = f.add(4, directory(4));
    f.expect(&add, 1, "klamm quorum remove 3 --bootstrap-server")
        .await;
    f.expect("remove 3", 0, "3 was removed").await;
    f.expect(&add, 0, "4 was added").await;
    assert_eq!(f.voters(), [1, 2, 4]);
}

#[tokio::test]
async fn voters_change_in_a_quorum_on_a_single_host() {
    let f = Fixture::with_addresses(&[controller().await, controller().await]).await;

    f.expect(&f.add(3, directory(3)), 0, "tolerates 1 failure")
        .await;
    f.expect("status", 0, "healthy").await;
    f.expect("remove 1", 0, "1 was removed").await;
    assert_eq!(f.voters(), [2, 3]);
}

#[tokio::test]
async fn voters_change_with_a_warning_if_klamm_cannot_reach_them() {
    let change = async |voters: [ServerAddress; 2], warning| {
        let f = Fixture::with_addresses(&voters).await;
        f.expect("status --timeout 4s", 0, warning).await;

        let add = f.add(3, directory(3)) + " --timeout 4s";
        let added = f.expect(&add, 0, warning).await;
        assert!(added.contains("tolerates 1 failure"), "{added}");

        f.expect("remove 1 --timeout 4s", 0, "not verified").await;
        assert_eq!(f.voters(), [2, 3]);
    };

    let all = "warning: not verified that controllers 1 and 2 can vote";
    let one = "warning: not verified that controller 2 can vote";
    tokio::join!(
        change([silent_controller().await, silent_controller().await], all),
        change([controller().await, silent_controller().await], one),
    );
}

#[tokio::test]
async fn firewall_that_rejects_connections_does_not_prevent_a_change() {
    let closed = [(); 3].map(|()| closed_port());
    let f = Fixture::with_addresses(&closed.each_ref().map(|(_, address)| address.clone())).await;

    f.expect("status", 0, "probably because of a firewall")
        .await;
    f.expect("remove 3", 0, "3 was removed").await;
    f.expect(&f.add(4, directory(4)), 0, "tolerates 1 failure")
        .await;
    assert_eq!(f.voters(), [1, 2, 4]);
}

#[tokio::test]
async fn timed_out_addition_names_the_address() {
    let f = Fixture::new(&[1, 2], &[3], &[]).await;
    f.cluster.server.on(|_, _: AddRaftVoterRequest| {
        Reply::Answer(AddRaftVoterResponse {
            error_code: ErrorCode::REQUEST_TIMED_OUT.0,
            ..Default::default()
        })
    });
    let config = f.dir.path().join("client");
    std::fs::write(&config, "retries=0").unwrap();

    let add = f.add(3, directory(3));
    let add = format!("{add} --command-config {}", config.display());
    let text = format!("can connect to controller 3 at {}", f.advertised);
    f.expect(&add, 1, &text).await;
}

#[tokio::test]
async fn controllers_of_separate_quorums_are_an_error() {
    let quorums = [
        Fixture::new(&[1], &[], &[]).await,
        Fixture::new(&[1], &[], &[]).await,
    ];
    quorums[1].log.lock().unwrap().current_voters[0].replica_directory_id = directory(2);
    let [first, second] = quorums.each_ref().map(|f| &f.cluster.address);

    for command in ["status".to_owned(), quorums[0].add(1, directory(1))] {
        let run = klamm(&format!(
            "quorum {command} --bootstrap-controller {first},{second}"
        ))
        .await;
        assert_eq!(run.code, Some(1), "{run}");
        assert!(run.stderr.contains("lead separate quorums"), "{run}");
    }
}

#[tokio::test]
async fn quorum_status_has_the_cluster_id_and_the_commands_for_a_new_disk() {
    let f = Fixture::new(&[1, 2, 3], &[3], &[3]).await;
    f.cluster.server.on(|_, _: DescribeClusterRequest| {
        Reply::Answer(DescribeClusterResponse {
            cluster_id: "abc".into(),
            ..Default::default()
        })
    });

    let table = f.expect("status", 1, "klamm quorum remove 3").await;
    assert!(table.contains("\ncluster abc\n"), "{table}");
}
