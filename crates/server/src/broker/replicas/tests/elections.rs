//! After an election, followers fetch from the new leader at once, even while an earlier Fetch is
//! waiting, and whichever broker learns of the election first.
//!
//! A Fetch waits for ten minutes here, so a test times out if it has to wait for one.

use std::future::Future;
use std::time::Duration;

use klamm_metadata::Record;
use klamm_protocol::ErrorCode;
use klamm_protocol::data::metadata::PartitionChangeRecord;
use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse};
use klamm_testkit::eventually;

use super::clients::{FETCH, batch, fetch_request, produce};
use super::cluster::{Cluster, TIMEOUT, TOPIC_ID, place};

const LONG: &str = "replica.fetch.wait.max.ms=600000\nreplica.lag.time.max.ms=1000000\n";

/// Which broker learns of an election first.
#[derive(Clone, Copy, Debug)]
enum First {
    Leader,
    Follower,
    Any,
}

async fn soon<T>(what: &str, happens: impl Future<Output = T>) -> T {
    let happened = tokio::time::timeout(TIMEOUT, happens).await;
    happened.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Partitions 0 and 1 are led by brokers 1 and 2. Each follows the other, so that fetches wait.
async fn two_brokers(is_apache: bool) -> Cluster {
    let cluster = Cluster::start_with(2, LONG, is_apache).await;
    cluster.create(&[&[1, 2], &[2, 1], &[2, 1]]);
    for (index, leader) in [(0, 1), (1, 2), (2, 2)] {
        cluster.hosts(leader, index).await;
        let written = produce(cluster.replicas(leader), index, -1, batch(&["a"]));
        let written = soon("the first record", written).await;
        assert_eq!(ErrorCode(written.error_code), ErrorCode::NONE);
    }
    cluster
}

async fn await_fetch_in_current_epoch(cluster: &Cluster, index: i32) {
    let image = cluster.controller.image();
    let partition = image.topics().partition(place(index)).unwrap();
    let fetched = async || {
        let epochs = cluster.leaders.fetched_epochs.lock().unwrap();
        epochs.get(&(index, partition.leader_epoch().0)).copied()
    };
    eventually("a fetch in the new leader epoch", fetched).await;
}

async fn await_next_fetch(cluster: &Cluster, leader: i32) {
    let fetches = || cluster.leaders.fetches.lock().unwrap();
    let seen = fetches().len();
    let next = async || fetches()[seen..].iter().position(|(id, _)| *id == leader);
    eventually("another fetch", next).await;
}

/// Elects a leader and commits a record through it.
async fn elect(cluster: &Cluster, index: i32, leader: i32, first: First) {
    let follower = 3 - leader;
    let (first, last) = match first {
        First::Leader => (leader, Some(follower)),
        First::Follower => (follower, Some(leader)),
        First::Any => (leader, None),
    };
    if let Some(last) = last {
        cluster.controller.hold(last);
    }
    cluster.controller.elect(index, leader, &[1, 2]);
    cluster.hosts(first, index).await;
    if let Some(last) = last {
        if last == leader {
            await_fetch_in_current_epoch(cluster, index).await;
        } else if !cluster.leaders.is_apache {
            // The recalled follower fetches again, still without the partition.
            await_next_fetch(cluster, leader).await;
        }
        cluster.controller.release(last);
    }
    cluster.hosts(leader, index).await;
    let written = produce(cluster.replicas(leader), index, -1, batch(&["b"]));
    let written = soon(&format!("a record of {index}, {first:?} first"), written).await;
    assert_eq!(ErrorCode(written.error_code), ErrorCode::NONE);
}

#[tokio::test]
async fn followers_fetch_from_a_new_leader_without_waiting_for_replica_fetch_wait_max_ms() {
    let cluster = two_brokers(false).await;
    for first in [First::Leader, First::Follower, First::Any] {
        elect(&cluster, 1, 1, first).await;
        elect(&cluster, 1, 2, first).await;
    }
}

#[tokio::test(start_paused = true)]
async fn follower_fetch_wait_grows_exponentially_after_an_election() {
    let cluster = Cluster::start(1, LONG).await;
    cluster.create(&[&[1, 2], &[2, 1]]);
    cluster.hosts(1, 0).await;
    let session = session(&cluster).await;
    cluster.controller.elect(1, 1, &[2, 1]);
    cluster.hosts(1, 1).await;
    let elected = tokio::time::Instant::now();
    for epoch in 1..=10 {
        let response = follow(&cluster, within(nothing_new(), &session, epoch)).await;
        assert_eq!((response.error_code, response.responses.len()), (0, 0));
    }
    // The waits start at 5 ms and double.
    assert!(elected.elapsed() >= Duration::from_millis(5 << 9));
}

#[tokio::test]
async fn pending_fetch_to_an_apache_kafka_broker_does_not_delay_replication_after_an_election() {
    let cluster = two_brokers(true).await;
    for first in [First::Leader, First::Follower, First::Any] {
        // The in-flight fetch keeps waiting and would block a second request.
        elect(&cluster, 1, 1, first).await;
        elect(&cluster, 2, 1, first).await;
        elect(&cluster, 1, 2, first).await;
        elect(&cluster, 2, 2, first).await;
    }
}

#[tokio::test]
async fn first_follower_fetch_includes_all_partitions_of_a_new_topic() {
    let cluster = Cluster::start(2, LONG).await;
    cluster.create(&[&[1, 2][..]; 40]);
    let first = async || {
        let fetches = cluster.leaders.fetches.lock().unwrap();
        fetches.first().copied()
    };
    assert_eq!(eventually("a fetch", first).await, (1, 40));
}

/// Fetches on behalf of broker 2, which is not running.
async fn follow(cluster: &Cluster, request: FetchRequest) -> FetchResponse {
    let answer = cluster.replicas(1).fetch(request, FETCH, "PLAINTEXT");
    soon("an answer", answer).await.read()
}

/// Broker 2's request for a partition in a leader epoch.
fn following(index: i32, leader_epoch: i32) -> FetchRequest {
    let mut request = fetch_request(index, 0);
    request.replica_state.replica_id = 2;
    request.topics[0].partitions[0].current_leader_epoch = leader_epoch;
    request
}

/// Makes the request an incremental fetch in `session`.
fn within(mut request: FetchRequest, session: &FetchResponse, epoch: i32) -> FetchRequest {
    request.session_id = session.session_id;
    request.session_epoch = epoch;
    request.max_wait_ms = 600_000;
    request
}

/// Begins a session for partition 0, which broker 1 leads.
async fn session(cluster: &Cluster) -> FetchResponse {
    let mut first = following(0, 0);
    first.session_epoch = 0;
    let session = follow(cluster, first).await;
    assert_ne!(session.session_id, 0);
    session
}

fn nothing_new() -> FetchRequest {
    let mut request = following(0, 0);
    request.topics.clear();
    request
}

#[tokio::test(start_paused = true)]
async fn delayed_follower_fetch_completes_when_the_leader_gains_a_partition_for_that_follower() {
    let cluster = Cluster::start(1, LONG).await;
    cluster.create(&[&[1, 2], &[2, 1], &[1]]);
    for index in [0, 1, 2] {
        cluster.hosts(1, index).await;
    }
    let session = session(&cluster).await;
    let more_replicas = Record::from(PartitionChangeRecord {
        topic_id: TOPIC_ID,
        partition_id: 2,
        replicas: Some([1, 2][..].into()),
        adding_replicas: Some([2][..].into()),
        ..PartitionChangeRecord::default()
    });
    let begins_to_lead = || cluster.controller.elect(1, 1, &[2, 1]);
    let is_followed = || {
        cluster
            .controller
            .write(std::slice::from_ref(&more_replicas))
    };
    let events: [(&dyn Fn(), i32); 2] = [(&begins_to_lead, 1), (&is_followed, 2)];
    let mut epoch = 1;
    for (event, index) in events {
        // The wait cap grows as the last election recedes.
        let answer = loop {
            let waiting = within(nothing_new(), &session, epoch);
            let mut waiting = std::pin::pin!(follow(&cluster, waiting));
            let context = Duration::from_millis(50);
            if tokio::time::timeout(context, &mut waiting).await.is_err() {
                event();
                break waiting.await;
            }
            epoch += 1;
        };
        assert_eq!((answer.error_code, answer.responses.len()), (0, 0));
        cluster.hosts(1, index).await;
        // A follower that has not seen the election gets short waits.
        for _ in 0..3 {
            epoch += 1;
            let answer = follow(&cluster, within(nothing_new(), &session, epoch)).await;
            assert_eq!((answer.error_code, answer.responses.len()), (0, 0));
        }
        epoch += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn fetch_with_a_newer_leader_epoch_is_delayed_until_the_leader_learns_that_epoch() {
    let cluster = Cluster::start(1, LONG).await;
    cluster.create(&[&[1, 2], &[2, 1]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(1, 1).await;
    let session = session(&cluster).await;
    // The error is returned when the wait expires.
    let error = |answer: &FetchResponse| {
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let errors: Vec<_> = partitions
            .map(|it| (it.partition_index, it.error_code))
            .collect();
        errors
    };
    let unknown = ErrorCode::UNKNOWN_LEADER_EPOCH.0;
    let mut epoch = 1;
    let mut asked = following(1, 1);
    let codes = loop {
        let mut early = within(asked, &session, epoch);
        early.max_wait_ms = 20;
        let codes = error(&follow(&cluster, early).await);
        epoch += 1;
        if !codes.is_empty() {
            break codes;
        }
        // The fetch was recalled early, because broker 1 just became leader.
        asked = nothing_new();
    };
    assert_eq!(codes, [(1, unknown)]);
    // Another partition's records are returned immediately, without this partition.
    produce(cluster.replicas(1), 0, 1, batch(&["a"])).await;
    let answer = follow(&cluster, within(nothing_new(), &session, epoch)).await;
    assert_eq!(error(&answer), [(0, 0)]);
    let mut next = following(0, 0);
    next.topics[0].partitions[0].fetch_offset = 1;
    let elects = async { cluster.controller.elect(1, 1, &[2, 1]) };
    epoch += 1;
    let waits = follow(&cluster, within(next, &session, epoch));
    // The fetch is polled first, so it is waiting when the election happens.
    let (answer, ()) = tokio::join!(biased; waits, elects);
    let mut codes = error(&answer);
    while !codes.iter().any(|(index, _)| *index == 1) {
        assert!(
            codes.iter().all(|(_, code)| *code == 0),
            "the follower fetch must return no partition errors: {codes:?}"
        );
        epoch += 1;
        codes = error(&follow(&cluster, within(nothing_new(), &session, epoch)).await);
    }
    assert!(
        codes.contains(&(1, 0)),
        "partition 1 must be returned without an error: {codes:?}"
    );
    // The same outside of a session.
    let mut waiting = following(1, 2);
    waiting.max_wait_ms = 600_000;
    let mut waiting = std::pin::pin!(follow(&cluster, waiting));
    let early = tokio::time::timeout(Duration::from_millis(1), &mut waiting).await;
    assert!(early.is_err() || early.is_ok_and(|answer| error(&answer) == [(1, unknown)]));
}
