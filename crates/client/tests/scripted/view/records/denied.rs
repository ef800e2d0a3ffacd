//! The comparison for a user without DESCRIBE_CONFIGS on the cluster.

use super::*;

const DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

/// The sources of a config.
const OWN: i8 = 1;
const FILE: i8 = 4;

/// `topic` returns the retention settings that a broker reports for `t`. Brokers 2 and 3 lead
/// nothing, so the requests for single keys that identify them must succeed.
fn deny_settings(cluster: &Cluster, topic: impl Fn(usize) -> Configs + Clone + Send + 'static) {
    set_described(cluster, move |id, resource| {
        if requests_retention(resource) {
            topic(id)
        } else if resource.configuration_keys.is_some() {
            Ok(Vec::new())
        } else {
            Err(DENIED)
        }
    });
}

#[tokio::test(start_paused = true)]
async fn retention_is_compared_through_the_topic() {
    for (key, leader, follower, source, is_harmful) in [
        ("retention.ms", "2000", "1000", FILE, true),
        ("retention.bytes", "-1", "1000", FILE, true),
        ("cleanup.policy", "delete", "compact", FILE, true),
        // An empty policy keeps records forever.
        ("cleanup.policy", "", "delete", FILE, true),
        ("cleanup.policy", "delete", "", FILE, false),
        ("retention.ms", "2000", "2000", FILE, false),
        ("retention.ms", "1000", "2000", FILE, false),
        // The topic's new value has not reached its leader yet.
        ("retention.ms", "2000", "1000", OWN, false),
    ] {
        let cluster = healthy(&modern(), 1);
        deny_settings(&cluster, move |id| match id {
            2 => Ok(vec![(key, follower, source)]),
            _ => Ok(vec![(key, leader, FILE)]),
        });

        let outcome = check(&cluster.admin().await, stop).await;
        assert_eq!(outcome.passed, !is_harmful, "{key} {follower}");
        let mut successors = outcome.successors.iter();
        assert_eq!(successors.any(Admission::deletes_as_follower), is_harmful);
        let unverified = &outcome.assessment.unverified;
        assert!(
            unverified[0]
                .subject
                .to_string()
                .starts_with("the record limits of"),
            "{unverified:?}"
        );
        assert_eq!(is_admitted(&cluster).await, !is_harmful);
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_name_the_missing_permission() {
    let cluster = healthy(&modern(), 1);
    deny_settings(&cluster, |id| {
        let millis = if id == 2 { "1000" } else { "2000" };
        Ok(vec![("retention.ms", millis, FILE)])
    });

    let outcome = check(&cluster.admin().await, strict_stop).await;
    let missing = Some(Deferral::MissingPermission);
    assert_eq!(outcome.successors[0].deferral, missing);

    let refusal = &preview(&cluster, false).await[0];
    assert_eq!(refusal.deferral, missing);
    let permission = "this user lacks DESCRIBE_CONFIGS on the cluster";
    assert!(refusal.detail.contains(permission), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn only_a_failed_read_of_the_topic_refuses() {
    for (code, passes) in [
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, true),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, true),
        (ErrorCode::UNKNOWN_SERVER_ERROR, false),
    ] {
        let cluster = healthy(&modern(), 1);
        deny_settings(&cluster, move |_| Err(code));

        let outcome = check(&cluster.admin().await, stop).await;
        assert_eq!(outcome.passed, passes, "{code}");
        assert_eq!(is_admitted(&cluster).await, passes, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn zookeeper_mode_reads_no_further_topic_configs() {
    let cluster = healthy(&zookeeper_mode(), 1);
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    deny_settings(&cluster, move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(Vec::new())
    });

    let outcome = check(&cluster.admin().await, strict_stop).await;
    assert!(
        outcome.assessment.unverified[0]
            .subject
            .to_string()
            .contains("the retention")
    );
    preview(&cluster, false).await;
    assert!(is_admitted(&cluster).await);
    assert_eq!(reads.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn gap_needs_only_the_topic_configs() {
    let cluster = healthy(&modern(), 1);
    set_offsets(&cluster, |id, _, timestamp| offset(id == 2, timestamp));
    deny_settings(&cluster, |_| Ok(Vec::new()));
    assert!(!is_admitted(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn health_check_notes_the_missing_permission() {
    let cluster = healthy(&modern(), 1);
    let has_note = async || {
        let outcome = check(&cluster.admin().await, |options| options.strict = true).await;
        assert!(outcome.passed, "{:?}", outcome.assessment);
        let mut notes = outcome.notes.iter();
        notes.any(|note| note.reason.contains("DESCRIBE_CONFIGS on the cluster"))
    };

    assert!(!has_note().await);
    deny_settings(&cluster, |_| Ok(Vec::new()));
    assert!(has_note().await);
}
