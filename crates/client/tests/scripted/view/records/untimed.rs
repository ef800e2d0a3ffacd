//! Broker 2 starts later in `t-0`, whose records have a time limit, but no timestamps.

use klamm_client::leadership::plan::UnjudgedReplica;

use super::*;

/// `newest` and `other` are the results of the lookups of the newest record, and of a timestamp.
fn site(newest: Result<i64, ErrorCode>, other: Result<i64, ErrorCode>) -> Cluster {
    let cluster = healthy(&modern(), 1);
    set_offsets(&cluster, move |id, _, timestamp| match timestamp {
        -3 => newest,
        0.. => other,
        _ => offset(id == 2, timestamp),
    });
    set_size_limit(&cluster, "-1");
    cluster
}

fn set_size_limit(cluster: &Cluster, bytes: &'static str) {
    set_described(cluster, move |_, _| {
        Ok(vec![
            ("cleanup.policy", "delete", 1),
            ("retention.bytes", bytes, 1),
            ("retention.ms", "604800000", 1),
        ])
    });
}

async fn list_untimed(cluster: &Cluster) -> Vec<String> {
    let admin = cluster.admin().await;
    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;
    assert_eq!((list.gaps, list.unverified), (vec![], vec![]));
    list.unjudged.iter().map(UnjudgedReplica::name).collect()
}

#[tokio::test(start_paused = true)]
async fn later_start_is_named_and_fails_no_strict_stop() {
    // The newest record depends on the message format: its offset, no result, or an error.
    let too_old = Err(ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT);
    for (newest, other) in [(Ok(0), Ok(-1)), (Ok(-1), Ok(-1)), (too_old, too_old)] {
        let cluster = site(newest, other);
        assert_eq!(list_untimed(&cluster).await, ["t-0"], "{newest:?}");

        let outcome = check(&cluster.admin().await, strict_stop).await;
        assert!(outcome.passed, "{:?}", outcome.assessment);
        let notes: Vec<_> = outcome.notes.iter().map(ToString::to_string).collect();
        let is_named = |note: &String| note.contains("retained records of t-0");
        assert!(notes.iter().any(is_named), "{notes:?}");

        let admission = preview(&cluster, false).await.remove(0);
        assert!(!admission.has_objection() && admission.warnings.is_empty());
        assert!(admission.note().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn full_log_is_not_named() {
    let cluster = site(Ok(0), Ok(-1));
    set_size_limit(&cluster, "0");
    assert_eq!(list_untimed(&cluster).await, [""; 0]);

    set_size_limit(&cluster, "1000000000");
    assert_eq!(list_untimed(&cluster).await, ["t-0"]);
}
