use expect_test::expect;
use klamm_net::ServerAddress;
use klamm_net::testing::{FakeServer, Reply};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponseTopic,
};
use klamm_protocol::{ApiKey, ErrorCode};

use crate::support::{
    FakeCluster, Part, file, finish, klamm, klamm_with_input, part, start_with_env,
};

/// Brokers 1 and 2 are live and broker 3 is down. Two partitions can move to their preferred
/// leader, one cannot, and one already has it.
fn topics() -> Vec<(&'static str, Vec<Part>)> {
    vec![
        (
            "orders.eu",
            vec![part(2, &[1, 2], &[2, 1]), part(2, &[2, 1], &[2, 1])],
        ),
        ("orders.us", vec![part(2, &[3, 2], &[2])]),
        ("payments", vec![part(2, &[1, 2], &[1, 2])]),
    ]
}

async fn cluster() -> FakeCluster {
    FakeCluster::start(&[1, 2], &topics()).await
}

#[tokio::test]
async fn preferred_election_of_all_partitions_reports_elected_and_failed_partitions() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --all-topic-partitions",
        cluster.flag()
    );
    expect![[r#"
        PARTITION    RESULT   LEADER BEFORE  LEADER AFTER  ERROR
        orders.eu-0  elected              2             1
        orders.us-0  failed               2             2  PREFERRED_LEADER_NOT_AVAILABLE (80)
        payments-0   elected              2             1

        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             0            2      +2  ++
             2             4            2      -2  ██--
             3             0            0       0

        PREFERRED_LEADER_NOT_AVAILABLE (80): 1 partition
          orders.us-0: preferred broker 3 is down
          What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
          broker if it is down, wait until the replica is in the ISR
          ('klamm leaders --partitions --under-replicated --bootstrap-server 127.0.0.1:PORT'), then run the
          election again.

        preferred election: 2 elected, 0 not needed, 1 failed
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 3
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        This covers only the topics that this user may describe.
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert_eq!(cluster.elections(), [Some(2)]);
    let again = klamm(&line).await;
    assert_eq!(
        again.code,
        Some(1),
        "the election for orders.us-0 should fail again: {again}"
    );
}

/// A scheduled election usually has nothing to do, and must then cost the cluster little.
#[tokio::test]
async fn election_without_a_candidate_compares_no_broker() {
    let led = vec![part(1, &[1, 2], &[1, 2])];
    let cluster = FakeCluster::start(&[1, 2], &[("a", led)]).await;

    // A refusal in the shared home directory, of any cluster, would cost a further request.
    let home = tempfile::tempdir().unwrap();
    let variables = [format!("HOME={}", home.path().display())];
    let line = format!("elect {} --all", cluster.flag());
    let run = finish(start_with_env(&line, home.path(), &variables)).await;
    assert_eq!(run.code, Some(0), "{run}");

    let cheap = [
        ApiKey::API_VERSIONS,
        ApiKey::METADATA,
        ApiKey::ELECT_LEADERS,
    ];
    let requests = cluster.server.requests();
    assert!(requests.len() <= 10, "{} requests", requests.len());
    assert!(requests.iter().all(|request| cheap.contains(&request.key)));
}

#[tokio::test]
async fn elect_exits_with_code_0_on_success_and_on_election_not_needed() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type PREFERRED --topic payments --partition 0",
        cluster.flag()
    );
    expect![[r#"
        PARTITION   RESULT   LEADER BEFORE  LEADER AFTER
        payments-0  elected              2             1

        Partitions of the selected topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             0            1      +1  +
             2             1            0      -1  -

        preferred election: 1 elected, 0 not needed, 0 failed
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 1
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        --- exit 0
    "#]]
    .assert_eq(&klamm(&line).await.shown(cluster.port()));
    expect![[r#"
        PARTITION   RESULT      LEADER BEFORE  LEADER AFTER
        payments-0  not needed              1             1

        Partitions of the selected topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             1            1       0  █
             2             0            0       0

        preferred election: 0 elected, 1 not needed, 0 failed
        --- stderr
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        --- exit 0
    "#]]
    .assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert_eq!(cluster.elections(), [Some(1), Some(1)]);
}

#[tokio::test]
async fn connection_settings_are_read_from_a_properties_file() {
    let cluster = cluster().await;
    let text = format!(
        "# ops\nbootstrap.servers = {}\nretires=3\nretires=4\nsasl.jaas.config=hunter2\n",
        cluster.address
    );
    let config = file("elect.properties", &text);
    let line = format!(
        "elect --admin.config {} --election-type preferred --topic payments --partition 0 --output plain",
        config.display()
    );
    let shown = klamm(&line).await.shown(cluster.port());
    let shown = config.hide_dir(&shown);
    expect![[r#"
        topic=payments partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        --- stderr
        warning: --admin.config is deprecated: use --command-config
        warning: DIR/elect.properties:4: retires is not a known key: ignored (did you mean retries?)
        warning: DIR/elect.properties:5: sasl.jaas.config is ignored: connections are PLAINTEXT
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 1
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        preferred election: 1 elected, 0 not needed, 0 failed
        --- exit 0
    "#]].assert_eq(&shown);
}

#[tokio::test]
async fn elect_reads_the_json_partition_list_from_stdin() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --path-to-json-file - --output plain",
        cluster.flag()
    );
    let list = r#"{"partitions": [{"topic": "payments", "partition": 0},
        {"topic": "orders.eu", "partition": 1}, {"topic": "nosuch", "partition": 7}]}"#;
    expect![[r#"
        topic=nosuch partition=7 result=failed error_code=3 error_name=UNKNOWN_TOPIC_OR_PARTITION leader_before=- leader_after=-
        topic=orders.eu partition=1 result=not_needed error_code=84 error_name=ELECTION_NOT_NEEDED leader_before=2 leader_after=2
        topic=payments partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 2
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        UNKNOWN_TOPIC_OR_PARTITION (3): 1 partition
          nosuch-7
          What to do: The topic or partition does not exist. Check the name and number with
          'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT', and omit deleted topics.
        preferred election: 1 elected, 1 not needed, 1 failed
        --- exit 1
    "#]].assert_eq(&klamm_with_input(&line, list).await.shown(cluster.port()));
    let empty = klamm_with_input(&line, r#"{"partitions": []}"#).await;
    expect![[r#"
        --- stderr
        preferred election: no partition was listed
        --- exit 0
    "#]]
    .assert_eq(&empty.shown(cluster.port()));
}

#[tokio::test]
async fn elect_with_a_topic_glob_reports_the_matching_partitions_as_json() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --topic orders.e* --output json",
        cluster.flag()
    );
    expect![[r#"
        {"ok":true,"election_type":"preferred","dry_run":false,"interrupted":false,"counts":{"elected":1,"not_needed":1,"failed":0},"partitions":[{"topic":"orders.eu","partition":0,"result":"elected","error_code":0,"error_name":"NONE","error_message":null,"detail":null,"advice":null,"leader_before":2,"leader_after":1},{"topic":"orders.eu","partition":1,"result":"not_needed","error_code":84,"error_name":"ELECTION_NOT_NEEDED","error_message":null,"detail":null,"advice":null,"leader_before":2,"leader_after":2}],"brokers":[{"broker":1,"leaders_before":0,"leaders_after":1},{"broker":2,"leaders_before":2,"leaders_after":1}],"admissions":[{"broker":1,"result":"untested","detail":"klamm cannot connect to it","stranded":null,"warnings":["not verified: the retention and the record limits of broker 1: klamm cannot connect to it"]}]}
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 1
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        preferred election: 1 elected, 1 not needed, 0 failed
        --- exit 0
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
}

#[tokio::test]
async fn unmatched_topic_pattern_fails_before_any_election() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --topic orders.* --topic no* --topic none",
        cluster.flag()
    );
    expect![[r#"
        --- stderr
        error: no topic matches no*, none
          cause: no such topic exists, or this user lacks DESCRIBE on it; nothing was elected
          next step: list topics with 'klamm leaders --partitions --bootstrap-server 127.0.0.1:PORT'
        --- exit 1
    "#]]
    .assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert!(cluster.elections().is_empty());
}

#[tokio::test]
async fn election_dry_run_changes_nothing() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --all-topic-partitions --dry-run --batch-size 2",
        cluster.flag()
    );
    expect![[r#"
        PARTITION    RESULT       LEADER BEFORE  WOULD LEAD  ERROR
        orders.eu-0  would elect              2           1
        orders.us-0  would fail               2           2  PREFERRED_LEADER_NOT_AVAILABLE (80)
        payments-0   would elect              2           1

        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             0            2      +2  ++
             2             4            2      -2  ██--
             3             0            0       0

        PREFERRED_LEADER_NOT_AVAILABLE (80): 1 partition
          orders.us-0: preferred broker 3 is down
          What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
          broker if it is down, wait until the replica is in the ISR
          ('klamm leaders --partitions --under-replicated --bootstrap-server 127.0.0.1:PORT'), then run the
          election again.

        dry run of the preferred election, nothing was changed: 2 would be elected, 0 not needed, 1 would fail
        --- stderr
        This covers only the topics that this user may describe.
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        It would take 2 waves.
        --- exit 0
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert!(cluster.elections().is_empty());
}

#[tokio::test]
async fn batched_election_prints_a_progress_line_per_batch_if_stderr_is_not_a_terminal() {
    let cluster = cluster().await;
    let line = format!(
        "elect {} --election-type preferred --all-topic-partitions --batch-size 2 --pause 1ms --output plain",
        cluster.flag()
    );
    expect![[r#"
        topic=orders.eu partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        topic=orders.us partition=0 result=failed error_code=80 error_name=PREFERRED_LEADER_NOT_AVAILABLE leader_before=2 leader_after=2
        topic=payments partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=1
        --- stderr
        checking broker 1 before it receives leadership
        wave 1 of 2: 2 partitions, 1 failed
        wave 2 of 2: 1 partition, 0 failed
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 1 serves its new partitions: this client cannot reach the broker, so a fixed pause followed each election
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        This covers only the topics that this user may describe.
        PREFERRED_LEADER_NOT_AVAILABLE (80): 1 partition
          orders.us-0: preferred broker 3 is down
          What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
          broker if it is down, wait until the replica is in the ISR
          ('klamm leaders --partitions --under-replicated --bootstrap-server 127.0.0.1:PORT'), then run the
          election again.
        preferred election: 2 elected, 0 not needed, 1 failed
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert_eq!(cluster.elections(), [Some(1), Some(1)]);
}

#[tokio::test]
async fn unclean_election_warns_but_does_not_prompt_without_a_terminal() {
    let cluster = FakeCluster::start(
        &[1, 2],
        &[("a", vec![part(-1, &[3, 2], &[3]), part(-1, &[3], &[3])])],
    )
    .await;
    cluster.register_stopped(3);
    let line = format!(
        "elect {} --election-type unclean --all-topic-partitions",
        cluster.flag()
    );
    expect![[r#"
        PARTITION  RESULT   LEADER BEFORE  LEADER AFTER  ERROR
        a-0        elected           none             2
        a-1        failed            none          none  ELIGIBLE_LEADERS_NOT_AVAILABLE (83)

        Partitions of all topics that each broker leads:
        BROKER  LEADS BEFORE  LEADS AFTER  CHANGE
             1             0            0       0
             2             0            1      +1  +
             3             0            0       0

        ELIGIBLE_LEADERS_NOT_AVAILABLE (83): 1 partition
          a-1: not running: 3
          What to do: All replicas are offline. Start a broker that hosts the partition, preferably the last
          leader, which has all the records.

        unclean election: 1 elected, 0 not needed, 1 failed
        --- stderr
        warning: an unclean election may lose records permanently: the new leader may lack acknowledged records, and the other replicas truncate their logs to match it. Only leaderless partitions are affected.
        warning: not verified: that no fenced broker is starting: this needs KRaft mode, and Kafka 3.3 or later
        warning: not verified: that the elected partitions reach their min ISR: 127.0.0.1:PORT: this server does not support DescribeConfigs (32): it is too old, or not a Kafka broker or controller
        This covers only the topics that this user may describe.
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
}

/// The fake serves no offsets, so the log of broker 2 is unknown.
#[tokio::test]
async fn unclean_election_needs_the_old_leaders_stop_even_without_a_comparison() {
    let cluster = FakeCluster::start(&[1, 2], &[("a", vec![part(-1, &[3, 2], &[3])])]).await;
    let line = format!(
        "elect {} --election-type unclean --topic a --partition 0",
        cluster.flag()
    );

    for overrides in ["", "--force-broker 2"] {
        let run = klamm(&format!("{line} {overrides}")).await;
        assert_eq!(run.code, Some(1), "{run}");
        assert!(run.stdout.contains("UNVERIFIED_STOP"), "{run}");
        assert!(run.stdout.contains("--force-broker 3"), "{run}");
    }
    assert!(cluster.elections().iter().all(|&count| count == Some(0)));

    let run = klamm(&format!("{line} --force-broker 3")).await;
    assert_eq!(run.code, Some(0), "{run}");
    assert!(run.stdout.contains("1 elected"), "{run}");
}

#[tokio::test]
async fn elect_waits_for_new_leaders_to_appear_in_metadata_before_reporting() {
    let cluster = cluster().await;
    cluster.lag(3);
    let line = format!(
        "elect {} --election-type preferred --topic payments --partition 0 --output plain",
        cluster.flag()
    );
    let finished = klamm(&line).await;
    assert!(
        finished
            .stdout
            .ends_with("leader_before=2 leader_after=1\n"),
        "{finished}"
    );
}

#[tokio::test]
async fn election_through_bootstrap_controller_works_without_the_metadata_api() {
    let cluster = cluster().await;
    let line = format!(
        "elect --bootstrap-controller {} --election-type preferred --all-topic-partitions",
        cluster.address
    );
    expect![[r#"
        PARTITION    RESULT   LEADER BEFORE  LEADER AFTER  ERROR
        orders.eu-0  elected              -             -
        orders.us-0  failed               -             -  PREFERRED_LEADER_NOT_AVAILABLE (80)
        payments-0   elected              -             -

        PREFERRED_LEADER_NOT_AVAILABLE (80): 1 partition
          orders.us-0
          What to do: The preferred replica cannot lead: its broker is down, or it is not in sync. Start the
          broker if it is down, wait until the replica is in the ISR
          ('klamm leaders --partitions --under-replicated --bootstrap-server HOST:PORT'), then run the
          election again.

        preferred election: 2 elected, 0 not needed, 1 failed
        --- stderr
        warning: not verified: the new leaders: nothing is compared, because controllers serve no topic metadata; use --bootstrap-server with a broker
        Controllers serve no metadata: leaders before and after are not known.
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
    let refused = klamm(&format!("{line} --dry-run")).await;
    expect![[r#"
        --- stderr
        error: --dry-run does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker
        --- exit 2
    "#]]
    .assert_eq(&refused.shown(cluster.port()));
}

/// Denies DESCRIBE on every topic, and advertises these brokers with ids from 1.
fn hide_topics(cluster: &FakeCluster, addresses: Vec<ServerAddress>) {
    cluster.server.on(move |_, request: MetadataRequest| {
        let brokers = (1..)
            .zip(&addresses)
            .map(|(node_id, address)| MetadataResponseBroker {
                node_id,
                host: address.host().to_owned().into(),
                port: address.port().into(),
                ..Default::default()
            });
        let denied = request
            .topics
            .iter()
            .flatten()
            .map(|topic| MetadataResponseTopic {
                error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                name: topic.name.clone(),
                ..Default::default()
            });
        Reply::Answer(MetadataResponse {
            brokers: brokers.collect(),
            topics: denied.collect(),
            ..Default::default()
        })
    });
}

/// Apache Kafka's tool needs ALTER on the cluster and one reachable broker.
#[tokio::test]
async fn user_who_may_describe_no_topic_elects_with_a_warning() {
    for (scope, elections) in [
        ("--all-topic-partitions", vec![Some(0), None]),
        ("--topic a --partition 0,1", vec![Some(2)]),
        ("--topic a --partition 0,1 --batch-size 1", vec![Some(1); 2]),
    ] {
        let moved = vec![part(2, &[1, 2], &[1, 2]); 2];
        let cluster = FakeCluster::start(&[1, 2], &[("a", moved)]).await;
        let other = FakeServer::new();
        hide_topics(
            &cluster,
            vec![cluster.address.clone(), other.listen().await],
        );
        let line = format!("elect {} --election-type preferred {scope}", cluster.flag());
        let run = klamm(&line).await;
        assert!(
            run.code == Some(0) && run.stdout.contains("2 elected"),
            "{run}"
        );
        assert!(run.stderr.contains("nothing was compared"), "{run}");
        assert_eq!(cluster.elections(), elections, "{scope}");
    }
}

#[tokio::test]
async fn election_dry_run_predicts_unknown_topic_or_partition_errors() {
    let cluster = cluster().await;
    let flags = "--election-type preferred --topic payments --topic none --partition 1 --dry-run";
    let run = klamm(&format!("elect {} {flags}", cluster.flag())).await;
    assert!(
        run.stdout
            .contains("UNKNOWN_TOPIC_OR_PARTITION (3): 2 partitions"),
        "{run}"
    );
}

#[tokio::test]
async fn elect_dry_run_or_batch_mode_warns_that_it_skips_topics_the_user_cannot_describe() {
    let cluster = cluster().await;
    hide_topics(&cluster, vec![cluster.address.clone()]);
    let elect = format!("elect {} --election-type preferred", cluster.flag());
    for mode in ["--dry-run", "--batch-size 1"] {
        let run = klamm(&format!("{elect} --all-topic-partitions {mode}")).await;
        assert!(run.stdout.contains("no visible partition"), "{run}");
        assert!(run.stderr.contains("this user may describe"), "{run}");
    }
    assert_eq!(
        cluster.elections(),
        [Some(0)],
        "ElectLeaders must have an empty topic list, because null selects all partitions"
    );

    let run = klamm(&format!("{elect} --topic payments --partition 0 --dry-run")).await;
    assert!(run.stdout.contains("0 would fail, 1 unknown"), "{run}");
}

#[tokio::test]
async fn election_dry_run_predicts_the_new_leader_from_the_elr() {
    let leaderless = Part {
        elr: vec![2],
        ..part(-1, &[1, 2], &[])
    };
    let cluster = FakeCluster::start(&[1, 2], &[("a", vec![leaderless])]).await;
    let flags = "--election-type unclean --all-topic-partitions --dry-run --output plain";
    let run = klamm(&format!("elect {} {flags}", cluster.flag())).await;
    assert!(run.stdout.ends_with("leader_after=2\n"), "{run}");
}
