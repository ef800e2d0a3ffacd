//! Broker 2 lacks covered records of `t-0`, and is below the size limit of 4,000 bytes. Each log ends
//! at offset 10, and only `t-0` is to move.

use klamm_client::leadership::plan::{UnjudgedCause, UnjudgedReplica};

use super::*;

type Settings = &'static [(&'static str, &'static str)];

const LIMIT: (&str, &str) = ("retention.bytes", "4000");
const DELETE: (&str, &str) = ("cleanup.policy", "delete");
const REMOTE: (&str, &str) = ("remote.storage.enable", "true");

const COMPACTED: Settings = &[("cleanup.policy", "compact,delete"), LIMIT];
const TIERED: Settings = &[DELETE, REMOTE, LIMIT];
const READ_ONLY: Settings = &[DELETE, REMOTE, LIMIT, ("remote.log.copy.disable", "true")];

#[derive(Clone, Copy, Debug)]
struct Log {
    settings: Settings,
    follower_start: i64,
    leader_local_start: Result<i64, ErrorCode>,
    bytes: i64,
}

impl Log {
    const COMPLETE: Self = Self::new(&[], 0, 1_000);

    const fn new(settings: Settings, follower_start: i64, bytes: i64) -> Self {
        Self {
            settings,
            follower_start,
            leader_local_start: Ok(0),
            bytes,
        }
    }

    fn tiered(leader_local_start: Result<i64, ErrorCode>, follower_start: i64, bytes: i64) -> Self {
        Self {
            leader_local_start,
            ..Self::new(TIERED, follower_start, bytes)
        }
    }
}

fn site(t: Log, u: Log) -> Cluster {
    let log = move |topic: &str| if topic == "t" { t } else { u };
    let cluster = two_topics(move |id, topic, timestamp| match timestamp {
        -1 => Ok(10),
        -4 => log(topic).leader_local_start,
        _ if id == 2 => Ok(log(topic).follower_start),
        _ => Ok(0),
    });

    set_described(&cluster, move |_, resource| {
        let settings = log(&resource.resource_name).settings.iter();
        let settings = settings.filter(|_| resource.resource_type == TOPIC);
        Ok(settings.map(|&(key, value)| (key, value, 1)).collect())
    });

    for id in 1..=3 {
        cluster.broker(id).on(move |_, _: DescribeLogDirsRequest| {
            let topics = ["t", "u"].map(|name| DescribeLogDirsTopic {
                name: name.into(),
                partitions: vec![DescribeLogDirsPartition {
                    partition_size: log(name).bytes,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let dir = DescribeLogDirsResult {
                log_dir: "/data".into(),
                topics: topics.into(),
                ..Default::default()
            };
            Reply::Answer(DescribeLogDirsResponse {
                results: vec![dir],
                ..Default::default()
            })
        });
    }
    cluster
}

/// Asserts that the list and a strict election both find a gap in `t-0`, or both only name it.
async fn require_verdict(t: Log, u: Log, has_gap: bool) {
    let cluster = site(t, u);
    let unjudged = UnjudgedReplica::new(BrokerId(2), ("t".into(), 0), UnjudgedCause::SizeLimit);
    let expected = (
        usize::from(has_gap),
        Vec::from_iter((!has_gap).then_some(unjudged)),
    );

    let admin = cluster.admin().await;
    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |topic| topic == "t").await;
    assert_eq!(list.unverified, []);
    assert_eq!((list.gaps.len(), list.unjudged), expected, "{t:?} {u:?}");

    let admission = preview(&cluster, false).await.remove(0);
    assert_eq!(admission.has_objection(), has_gap, "{admission}");
    assert_eq!(admission.note().is_none(), has_gap);
    assert_eq!(
        (admission.gaps.len(), admission.unjudged),
        expected,
        "{t:?} {u:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn later_start_that_a_size_limit_may_explain_is_named_and_fails_no_strict_stop() {
    for log in [Log::new(COMPACTED, 5, 1_000), Log::tiered(Ok(8), 5, 10)] {
        require_verdict(log, Log::COMPLETE, false).await;

        let outcome = check(&site(log, Log::COMPLETE).admin().await, strict_stop).await;
        assert!(outcome.passed, "{:?}", outcome.assessment);
        let notes: Vec<_> = outcome.notes.iter().map(ToString::to_string).collect();
        let is_named = |note: &String| note.contains("t-0") && note.contains("retention.bytes");
        assert!(notes.iter().any(is_named), "{notes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn size_limit_does_not_explain_an_empty_log() {
    for log in [
        Log::new(COMPACTED, 10, 1_000),
        Log::tiered(Ok(8), 10, 1_000),
    ] {
        require_verdict(log, Log::COMPLETE, true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn tiered_log_is_judged_by_its_size_if_the_leader_has_the_records_locally() {
    for (log, has_gap) in [
        (Log::tiered(Ok(0), 5, 999), true),
        (Log::tiered(Ok(5), 5, 999), true),
        (Log::tiered(Ok(6), 5, 999), false),
        (Log::tiered(Ok(0), 5, 1_000), false),
        (Log::new(READ_ONLY, 5, 1_000), true),
    ] {
        require_verdict(log, Log::COMPLETE, has_gap).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_local_log_start_excuses_nothing() {
    let log = Log::tiered(Err(ErrorCode::KAFKA_STORAGE_ERROR), 5, 10);
    let admission = preview(&site(log, Log::COMPLETE), false).await.remove(0);
    assert_eq!(admission.deferral, Some(Deferral::FailedRead));
}

#[tokio::test(start_paused = true)]
async fn gap_confirms_a_doubtful_one_unless_its_own_log_can_shrink() {
    for (other, confirms) in [
        (Log::new(&[], 5, 10), true),
        (Log::new(COMPACTED, 5, 10), false),
    ] {
        let doubtful = Log::new(COMPACTED, 5, 1_000);
        require_verdict(doubtful, other, confirms).await;

        // The result is the same if both partitions are compared at once.
        let outcome = check(&site(doubtful, other).admin().await, strict_stop).await;
        let expected = if confirms {
            &["t-0", "u-0"][..]
        } else {
            &["u-0"]
        };
        assert_eq!(names(&outcome.successors[0].gaps), expected);
    }
}
