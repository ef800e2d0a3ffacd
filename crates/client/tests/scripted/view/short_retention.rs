//! Broker 2 has a shorter default retention than the others, and follows broker 1 in `t-0`.

use klamm_client::ElectionType;
use klamm_client::leadership::{Election, LeadershipError, WaveOptions, WholeCluster, observe};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::metadata::MetadataResponseTopic;

use super::check::check;
use super::records::{is_admitted, set_described};
use super::*;
use crate::support::asked;

const TOPIC: i8 = 2;
const DYNAMIC_TOPIC: i8 = 1;
const STATIC_BROKER: i8 = 4;

fn site(short: usize, has_own_retention: bool) -> Cluster {
    let cluster = healthy(&modern(), 1);
    set_described(&cluster, move |id, resource| {
        if resource.resource_type == TOPIC {
            let own = has_own_retention.then_some(("retention.ms", "9000", DYNAMIC_TOPIC));
            return Ok(own.into_iter().collect());
        }
        let retention = if id == short { "1000" } else { "9000" };
        Ok(vec![
            ("log.retention.ms", retention, STATIC_BROKER),
            ("authorizer.class.name", "StandardAuthorizer", STATIC_BROKER),
        ])
    });
    cluster
}

#[tokio::test(start_paused = true)]
async fn only_an_inherited_short_retention_fails_a_strict_check() {
    for (short, has_own_retention, counts) in
        [(2, false, true), (2, true, false), (3, false, false)]
    {
        for strict in [true, false] {
            let cluster = site(short, has_own_retention);
            let outcome = check(&cluster.admin().await, |options| options.strict = strict).await;

            let case = format!("broker {short}, {has_own_retention}, strict: {strict}");
            assert_eq!(
                outcome.short_retentions.len(),
                usize::from(counts),
                "{case}"
            );
            assert_eq!(outcome.passed, !(counts && strict), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn election_names_only_a_leader_with_an_inherited_short_retention() {
    for (short, has_own_retention, expected) in
        [(1, false, &[1][..]), (1, true, &[]), (2, false, &[])]
    {
        let admin = site(short, has_own_retention).admin().await;
        let cluster = observe(&admin, &TopicSelection::All).await.unwrap();

        let election = Election::new(&admin, ElectionType::Preferred);
        let found = election.find_short_leaders(&cluster).await;
        let brokers: Vec<_> = found.iter().map(|short| short.broker.0).collect();
        assert_eq!(brokers, expected);
    }
}

/// Elects the whole cluster, in which broker `host` has a hidden topic. Returns the result, and
/// whether a request had no list of partitions.
async fn elect_beside_hidden_topic(
    cluster: Cluster,
    election_type: ElectionType,
    host: Option<usize>,
    options: WaveOptions,
) -> (Result<bool, LeadershipError>, bool) {
    if let Some(host) = host {
        set_logs(&cluster, host, &["t", "hidden"]);
    }

    let has_null_list = Arc::new(Mutex::new(false));
    for server in &cluster.brokers {
        let has_null_list = has_null_list.clone();
        server.on(move |_, request: ElectLeadersRequest| {
            *has_null_list.lock().unwrap() |= asked(&request).is_none();
            Reply::Answer(Default::default())
        });

        let metadata = cluster.metadata().clone();
        server.on(move |_, request: MetadataRequest| {
            let mut response = metadata.clone();
            let mut names = request.topics.iter().flatten();
            if names.any(|topic| topic.name.as_deref() == Some("hidden")) {
                response.topics = vec![MetadataResponseTopic {
                    name: Some("hidden".into()),
                    error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                    ..Default::default()
                }];
            }
            Reply::Answer(response)
        });
    }

    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, election_type);
    let result = election.elect(&WholeCluster, options, drop).await;
    let has_null_list = *has_null_list.lock().unwrap();
    (result, has_null_list)
}

#[tokio::test(start_paused = true)]
async fn hidden_topics_are_not_elected_while_their_broker_has_a_short_retention() {
    for (host, expected, is_sent) in [
        (2, None, false),
        (2, Some("log.retention.ms"), true),
        (3, None, true),
    ] {
        let mut options = WaveOptions::default();
        options.overrides.keys = expected.iter().map(|key| key.parse().unwrap()).collect();
        let (result, has_null_list) =
            elect_beside_hidden_topic(site(2, false), ElectionType::Preferred, Some(host), options)
                .await;

        let is_refused = matches!(result, Err(LeadershipError::HiddenTopicsAtRisk(_)));
        assert_eq!(
            (result.is_ok(), is_refused),
            (is_sent, !is_sent),
            "{result:?}"
        );
        assert_eq!(has_null_list, is_sent);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_of_the_cluster_fails_beside_a_hidden_topic() {
    for host in [Some(3), None] {
        let (result, has_null_list) = elect_beside_hidden_topic(
            site(2, false),
            ElectionType::Unclean,
            host,
            WaveOptions::default(),
        )
        .await;

        let is_refused = matches!(result, Err(LeadershipError::HiddenTopics));
        assert_eq!(
            (result.is_ok(), is_refused),
            (host.is_none(), host.is_some()),
            "{result:?}"
        );
        assert!(!has_null_list);
    }
}

#[tokio::test(start_paused = true)]
async fn hidden_topics_are_not_elected_after_a_failed_read_of_a_retention() {
    for (code, host, is_sent) in [
        (ErrorCode::UNKNOWN_SERVER_ERROR, Some(2), false),
        (ErrorCode::UNKNOWN_SERVER_ERROR, None, true),
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, Some(2), true),
    ] {
        let cluster = site(2, false);
        set_configs(&cluster, 2, Err(code));
        let options = WaveOptions::default();
        let (result, has_null_list) =
            elect_beside_hidden_topic(cluster, ElectionType::Preferred, host, options).await;

        let is_refused = matches!(result, Err(LeadershipError::Unreadable { .. }));
        assert_eq!(
            (result.is_ok(), is_refused),
            (is_sent, !is_sent),
            "{result:?}"
        );
        assert_eq!(has_null_list, is_sent);
    }
}

#[tokio::test(start_paused = true)]
async fn short_retention_counts_only_if_the_effective_cleanup_policy_deletes() {
    for (default_policy, own_policy, counts) in [
        ("compact", None, false),
        ("compact", Some("delete"), true),
        ("compact,delete", None, true),
        ("delete", Some("compact"), false),
    ] {
        let cluster = healthy(&modern(), 1);
        set_described(&cluster, move |id, resource| {
            if resource.resource_type == TOPIC {
                return Ok(vec![match own_policy {
                    Some(policy) => ("cleanup.policy", policy, DYNAMIC_TOPIC),
                    None => ("cleanup.policy", default_policy, STATIC_BROKER),
                }]);
            }
            let retention = if id == 2 { "1000" } else { "9000" };
            Ok(vec![
                ("log.retention.ms", retention, STATIC_BROKER),
                ("log.cleanup.policy", default_policy, STATIC_BROKER),
            ])
        });

        let case = format!("{own_policy:?} beside a default of {default_policy}");
        let outcome = check(&cluster.admin().await, |_| {}).await;
        assert_eq!(!outcome.short_retentions.is_empty(), counts, "{case}");
        assert_eq!(!is_admitted(&cluster).await, counts, "{case}");
    }
}
