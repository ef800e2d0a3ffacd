use std::process::Stdio;

use expect_test::expect;
use klamm_net::testing::Reply;
use klamm_protocol::Request;
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use klamm_testkit::eventually;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStderr, Command};
use tokio::signal::unix::SignalKind;

use crate::support::{FakeCluster, Signal, finish, interrupt, part, signal, start};

const PREFERRED: &str = "--election-type preferred --all-topic-partitions";

async fn cluster() -> FakeCluster {
    let moved = || part(2, &[1, 2], &[2, 1]);
    FakeCluster::start(&[1, 2], &[("a", vec![moved(), moved(), moved()])]).await
}

async fn await_first_wave(stderr: &mut Lines<BufReader<ChildStderr>>) {
    for expected in [
        "checking broker 1 before it receives leadership",
        "wave 1 of 3: 1 partition, 0 failed",
    ] {
        let line = stderr.next_line().await.expect("stderr is readable");
        assert_eq!(line.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn ctrl_c_between_election_batches_reports_partial_results() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} {PREFERRED} --batch-size 1 --pause 1h --output plain",
        cluster.flag()
    );
    let mut child = start(&line);
    let mut talk = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
    await_first_wave(&mut talk).await;
    interrupt(&child);
    let mut finished = finish(child).await;
    while let Some(line) = talk
        .next_line()
        .await
        .expect("failed to read klamm's stderr")
    {
        finished.stderr.extend([
            line.as_str(),
            "
",
        ]);
    }
    expect![[r#"
        topic=a partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        topic=a partition=1 result=failed error_code=- error_name=NOT_ASKED leader_before=2 leader_after=2
        topic=a partition=2 result=failed error_code=- error_name=NOT_ASKED leader_before=2 leader_after=2
        --- stderr
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        This covers only the topics that this user may describe.
        NOT_ASKED: 2 partitions
          a-1
          a-2
          What to do: The command stopped before requesting these elections. Run it again; completed
          elections are not repeated.
        preferred election: 1 elected, 0 not needed, 2 failed (of these 2 not requested); interrupted before the end
        --- exit 130
    "#]].assert_eq(&finished.shown(cluster.port()));
}

#[tokio::test]
async fn elect_reports_partial_results_on_sigterm_and_sighup() {
    // With a handler here, children do not inherit an ignored SIGHUP from the test runner.
    let _handler = tokio::signal::unix::signal(SignalKind::hangup()).unwrap();
    assert_partial_report(Signal::TERM, 143).await;
    if cfg!(target_os = "linux") {
        assert_partial_report(Signal::HUP, 129).await;
    }
}

#[tokio::test]
async fn elect_ignores_sighup_under_nohup() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} {PREFERRED} --batch-size 1 --pause 300ms",
        cluster.flag()
    );
    let child = Command::new("nohup")
        .arg(env!("CARGO_BIN_EXE_klamm"))
        .args(line.split(' '))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("an election", async || !cluster.elections().is_empty()).await;
    signal(&child, Signal::HUP);
    assert_eq!(finish(child).await.code, Some(0));
    assert_eq!(cluster.elections(), [Some(1); 3]);
}

async fn assert_partial_report(sent: Signal, exit_code: i32) {
    let cluster = cluster().await;
    let pace = "--batch-size 1 --pause 1h --output json";
    let mut child = start(&format!("elect {} {PREFERRED} {pace}", cluster.flag()));
    let mut talk = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
    await_first_wave(&mut talk).await;
    signal(&child, sent);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(exit_code), "{finished}");
    let counts = r#""interrupted":true,"counts":{"elected":1,"not_needed":0,"failed":2}"#;
    assert!(finished.stdout.contains(counts), "{finished}");
}

#[tokio::test]
async fn ctrl_c_before_the_elect_leaders_response_reports_the_results_as_unknown() {
    let cluster = cluster().await;
    cluster
        .server
        .on(|_, _: ElectLeadersRequest| Reply::Silence);
    let child = start(&format!(
        "elect {} {PREFERRED} --output plain",
        cluster.flag()
    ));
    let is_requested = async || {
        !cluster
            .server
            .versions_of(ElectLeadersRequest::KEY)
            .is_empty()
    };
    eventually("an ElectLeaders request", is_requested).await;
    interrupt(&child);
    let finished = finish(child).await;
    expect![[r#"
        topic=a partition=0 result=failed error_code=- error_name=OUTCOME_UNKNOWN leader_before=2 leader_after=2
        topic=a partition=1 result=failed error_code=- error_name=OUTCOME_UNKNOWN leader_before=2 leader_after=2
        topic=a partition=2 result=failed error_code=- error_name=OUTCOME_UNKNOWN leader_before=2 leader_after=2
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 3
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        This covers only the topics that this user may describe.
        OUTCOME_UNKNOWN: 3 partitions
          a-0
          a-1
          a-2
          What to do: The request has no confirmed result, so the leaders may have changed or may still
          change. Check them with 'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT', then
          retry; completed elections are not repeated.
        preferred election: 0 elected, 0 not needed, 3 failed (of these 3 unknown); interrupted before the end
        --- exit 130
    "#]].assert_eq(&finished.shown(cluster.port()));
}

#[tokio::test]
async fn ctrl_c_during_a_multi_request_election_keeps_completed_results() {
    let many = vec![part(2, &[1, 2], &[2, 1]); 10_005];
    let cluster = FakeCluster::start(&[1, 2], &[("a", many)]).await;
    let mut answered = false;
    cluster.server.on(move |_, request: ElectLeadersRequest| {
        if std::mem::replace(&mut answered, true) {
            return Reply::Silence;
        }
        let topics = request.topic_partitions.unwrap_or_default();
        let results = topics.iter().flat_map(|topic| topic.partitions.iter());
        let results = results.map(|&partition_id| PartitionResult {
            partition_id,
            ..Default::default()
        });
        Reply::Answer(ElectLeadersResponse {
            replica_election_results: vec![ReplicaElectionResult {
                topic: "a".into(),
                partition_result: results.collect(),
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    let what = "--election-type preferred --topic a --partition all --no-pace --output json";
    let child = start(&format!("elect {} {what}", cluster.flag()));
    eventually("two ElectLeaders requests", async || {
        cluster.server.versions_of(ElectLeadersRequest::KEY).len() == 2
    })
    .await;
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130), "{}", finished.stderr);
    for line in [
        "OUTCOME_UNKNOWN: 5000 partitions",
        "NOT_ASKED: 5 partitions",
        "5000 elected, 0 not needed, 5005 failed (of these 5 not requested, 5000 unknown)",
    ] {
        assert!(finished.stderr.contains(line), "{}", finished.stderr);
    }
}
