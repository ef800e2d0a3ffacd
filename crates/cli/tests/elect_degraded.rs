//! `elect --stop-if-degraded`, which waits 15 s for the cluster to recover.

use expect_test::expect;

use crate::support::{FakeCluster, klamm, part};

#[tokio::test]
async fn broker_failure_stops_waves_only_on_request() {
    let run = async |flag: &str, failing: Option<i32>| {
        let moved = vec![part(2, &[1, 2], &[1, 2]); 2];
        let cluster = FakeCluster::start(&[1, 2, 3], &[("a", moved)]).await;
        if let Some(broker) = failing {
            cluster.fail_during_election(broker);
        }
        let flags = "--election-type preferred --all-topic-partitions --batch-size 1";
        let mut run = klamm(&format!(
            "elect {} {flags} --output plain {flag}",
            cluster.flag()
        ))
        .await;
        run.stderr = run.stderr.replace(&cluster.flag(), "FLAG");
        (run, cluster.elections().len())
    };
    for (flag, failing) in [("", Some(3)), ("--stop-if-degraded", None)] {
        let (finished, waves) = run(flag, failing).await;
        assert_eq!((finished.code, waves), (Some(0), 2), "{finished}");
    }
    // The fake cluster does not report its replicas' offsets.
    let (strict, waves) = run("--stop-if-degraded --strict", None).await;
    assert_eq!((strict.code, waves), (Some(1), 0), "{strict}");
    let (mut stopped, waves) = run("--stop-if-degraded", Some(3)).await;
    assert_eq!(waves, 1);
    let lines = stopped.stderr.split_inclusive('\n');
    let (warnings, rest): (Vec<_>, _) = lines.partition(|line| line.contains("not verified"));
    assert!(!warnings.is_empty(), "{stopped}");
    stopped.stderr = rest.concat();
    expect![[r#"
        topic=a partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        topic=a partition=1 result=failed error_code=- error_name=NOT_ASKED leader_before=2 leader_after=2
        --- stderr
        checking broker 1 before it receives leadership
        wave 1 of 2: 1 partition, 0 failed
        waiting for the cluster to recover: broker_down
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        This covers only the topics that this user may describe.
        NOT_ASKED: 1 partition
          a-1
          What to do: The command stopped before requesting these elections. Run it again; completed
          elections are not repeated.
        preferred election: 1 elected, 0 not needed, 1 failed (of these 1 not requested)
        error: the election ended early
          cause: the cluster got worse: broker 3 is down
          next step: run 'klamm check FLAG', then repeat this command to finish
        --- exit 1
    "#]].assert_eq(&stopped.to_string());
}

#[tokio::test]
async fn broker_failure_in_the_last_wave_is_reported() {
    let cluster = FakeCluster::start(&[1, 2, 3], &[("a", vec![part(2, &[1, 2], &[1, 2])])]).await;
    cluster.fail_during_election(3);
    let flags = "--election-type preferred --all-topic-partitions --batch-size 1";
    let run = klamm(&format!(
        "elect {} {flags} --stop-if-degraded",
        cluster.flag()
    ))
    .await;
    let is_reported = run.stdout.contains("1 elected") && run.stderr.contains("broker 3 is down");
    assert!(run.code == Some(1) && is_reported, "{run}");
}
