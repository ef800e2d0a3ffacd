//! Sends every version of every API that klamm announces to klamm and to Apache Kafka, as callers
//! with few or no permissions, and requires equal responses.

mod node;
mod sample;

use std::process::ExitCode;

use klamm_harness::{Program, Test};
use klamm_protocol::{ApiKey, ErrorCode, Listener};
use serde_json::Value;

use node::Node;
use sample::Sample;

const LISTENERS: [Listener; 2] = [Listener::Broker, Listener::Controller];

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;

/// User, operation, resource type and resource name. The user `nobody` has no ACL.
const ACLS: &[(&str, i8, i8, &str)] = &[
    ("observer", DESCRIBE, TOPIC, "*"),
    ("observer", DESCRIBE, GROUP, "*"),
    ("observer", DESCRIBE, CLUSTER, "kafka-cluster"),
    ("observer", DESCRIBE, TRANSACTIONAL_ID, "*"),
    ("app", READ, TOPIC, "orders"),
    ("app", WRITE, TOPIC, "orders"),
    ("app", READ, GROUP, "group"),
    ("app", WRITE, TRANSACTIONAL_ID, "transaction"),
];

/// Creates the resources that a caller must not see, each with its request version.
const SETUP: &[(i16, &str)] = &[
    (2, "CreateDelegationToken Renewers=[]"),
    (4, "Metadata topic=orders"),
    (4, "Metadata topic=secret"),
    (4, "Metadata topic=__consumer_offsets"),
    (4, "Metadata topic=__transaction_state"),
    (9, "Produce topic=orders Acks=1"),
    (9, "Produce topic=secret Acks=1"),
    (4, "InitProducerId TransactionalId=null"),
    (8, "OffsetCommit topic=orders"),
    (8, "OffsetCommit topic=secret"),
    (4, "InitProducerId TransactionTimeoutMs=60000"),
    (0, "ListGroups"),
    (0, "ListTransactions StateFilters=[] ProducerIdFilters=[]"),
];

/// Fields whose values differ between any two nodes or implementations.
fn is_ignored(api: ApiKey, field: &str) -> bool {
    let of_api: &[&str] = match api {
        ApiKey::API_VERSIONS => &["apiKeys", "finalizedFeaturesEpoch"],
        ApiKey::DESCRIBE_LOG_DIRS => &["logDir", "totalBytes", "usableBytes"],
        ApiKey::DESCRIBE_QUORUM => &["highWatermark", "currentVoters"],
        _ => &[],
    };
    of_api.contains(&field) || ["errorMessage", "clusterId", "port"].contains(&field)
}

struct Pair {
    apache: Node,
    klamm: Node,
}

fn main() -> ExitCode {
    let tests: &[Test<Pair>] = &[
        Test("unauthenticated_requests_match_apache_kafka", |pair| {
            compare(pair, None)
        }),
        Test("responses_without_acls_match_apache_kafka", |pair| {
            compare(pair, Some("nobody"))
        }),
        Test("describe_only_acl_responses_match_apache_kafka", |pair| {
            compare(pair, Some("observer"))
        }),
        Test("one_topic_acl_responses_match_apache_kafka", |pair| {
            compare(pair, Some("app"))
        }),
        Test(
            "election_is_denied_and_logged",
            election_is_denied_and_logged,
        ),
    ];
    klamm_harness::run("authorization", tests, || Pair {
        klamm: start(Program::Klamm(klamm_harness::binary().into())),
        apache: start(Program::Apache),
    })
}

fn start(program: Program) -> Node {
    let mut node = Node::start(program);
    // Metadata is applied in order, so the ACLs are in force once the topics exist.
    for (user, operation, kind, name) in ACLS {
        let line = format!(
            "CreateAcls Principal=User:{user} Operation={operation} ResourceType={kind} \
             ResourceName={name} ResourcePatternType=3 Host=* PermissionType=3"
        );
        node.prepare(3, &line);
    }
    for (version, line) in SETUP {
        node.prepare(*version, line);
    }
    node.load_topic_ids();
    node
}

fn compare(pair: &Pair, user: Option<&str>) {
    let samples = Sample::all();
    let mut differences = Vec::new();
    for listener in LISTENERS {
        for api in pair.klamm.announced(listener) {
            let samples: Vec<_> = samples.iter().filter(|it| it.api == api.key).collect();
            assert!(!samples.is_empty(), "add {} to samples.txt", api.key);
            for sample in samples.iter().filter(|it| it.since <= api.version) {
                // Apache Kafka's controllers announce these APIs, but only its brokers serve them.
                let reference = match api.key {
                    ApiKey::DESCRIBE_DELEGATION_TOKEN | ApiKey::DESCRIBE_USER_SCRAM_CREDENTIALS => {
                        Listener::Broker
                    }
                    _ => listener,
                };
                let nodes = [(&pair.apache, reference), (&pair.klamm, listener)];
                let [apache, klamm] = nodes.map(|(node, listener)| {
                    let mut response = node.call(listener, user, sample, api.version);
                    normalize(api.key, &mut response);
                    response
                });
                if apache != klamm {
                    differences.push(format!(
                        "{listener:?} v{} {}\n  Apache: {apache}\n  klamm:  {klamm}",
                        api.version, sample.line
                    ));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Removes ignored fields, and sorts lists, which Apache Kafka often returns in hash order.
fn normalize(api: ApiKey, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !is_ignored(api, name));
            fields.values_mut().for_each(|it| normalize(api, it));
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|it| normalize(api, it));
            items.sort_by_cached_key(Value::to_string);
        }
        _ => {}
    }
}

fn election_is_denied_and_logged(pair: &mut Pair) {
    let (klamm, election) = (&pair.klamm, Sample::parse("ElectLeaders"));
    for listener in LISTENERS {
        let code = |user| klamm.call(listener, Some(user), &election, 2)["errorCode"].take();
        assert_eq!(code("observer"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0);
        assert_eq!(code("admin"), ErrorCode::NONE.0);
    }
    let line = "authorization denied principal=\"User:observer\" host=127.0.0.1 operation=Alter \
                resource_type=Cluster";
    klamm
        .nodes
        .wait(line, || klamm.nodes.log_contains(line).is_some());
}
