use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::ClientQuotaRecord;
use klamm_protocol::data::metadata::client_quota_record::EntityData;
use klamm_protocol::messages::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;

use super::*;
use crate::testing::Fixture;
use crate::{CreatePartitions, CreateTopics, DeleteTopics};

const EXCEEDED: i16 = ErrorCode::THROTTLING_QUOTA_EXCEEDED.0;

/// A cluster whose buckets hold the tokens for 10 seconds.
struct Cluster {
    fixture: Fixture,
    quotas: MutationQuotas,
    now: Now,
}

impl Cluster {
    fn new(entity: &[(&str, Option<&str>)], rate: f64) -> Self {
        let mut cluster = Self {
            fixture: Fixture::new(1),
            quotas: MutationQuotas::new(Duration::from_secs(10)),
            now: Now::default(),
        };
        cluster.set(entity, rate);
        cluster
    }

    fn set(&mut self, entity: &[(&str, Option<&str>)], rate: f64) {
        let parts = entity.iter().map(|(kind, name)| EntityData {
            entity_type: (*kind).into(),
            entity_name: name.map(Into::into),
            ..Default::default()
        });
        self.fixture.apply(ClientQuotaRecord {
            entity: parts.collect(),
            key: MUTATION_RATE.into(),
            value: rate,
            ..Default::default()
        });
    }

    fn quota(&self, user: &str, client_id: &str, api: ApiKey, version: i16) -> MutationQuota {
        let header = RequestHeader {
            request_api_key: api.0,
            request_api_version: version,
            client_id: Some(client_id.into()),
            ..Default::default()
        };
        let (view, principal) = (self.fixture.view(), format!("User:{user}"));
        self.quotas.quota(&view, &principal, &header, self.now)
    }

    /// Charges a strict quota. Fails with the throttle time.
    fn charge(&mut self, user: &str, client_id: &str, partitions: usize) -> Result<(), i32> {
        let mut quota = self.quota(user, client_id, ApiKey::CREATE_TOPICS, 6);
        let result = quota.charge(partitions);
        self.quotas.record(&quota);
        result.map_err(|_| quota.throttle_time_ms())
    }
}

#[test]
fn mutation_quota_token_bucket_admits_a_burst_and_refills_up_to_its_capacity() {
    let mut cluster = Cluster::new(&[(USER, None)], 2.0);
    assert_eq!(cluster.charge("alice", "", 20), Ok(()));
    assert_eq!(cluster.charge("alice", "", 30), Ok(()));
    assert_eq!(cluster.charge("alice", "", 1), Err(15_000));
    cluster.now = Now(Duration::from_secs(14));
    assert_eq!(cluster.charge("alice", "", 1), Err(1_000));
    cluster.now = Now(Duration::from_secs(1_000));
    assert_eq!(cluster.charge("alice", "", 21), Ok(()));
    assert_eq!(cluster.charge("alice", "", 1), Err(500));
    cluster.set(&[(USER, None)], f64::INFINITY);
    assert_eq!(cluster.charge("alice", "", 1), Ok(()));
}

#[test]
fn mutation_quota_of_the_most_specific_entity_applies() {
    let (user, any_user) = ((USER, Some("alice")), (USER, None));
    let (client, any_client) = ((CLIENT_ID, Some("app")), (CLIENT_ID, None));
    let mut cluster = Cluster::new(&[(USER, Some("bob"))], 100.0);
    let rate = |cluster: &Cluster| {
        let quota = cluster.quota("alice", "app", ApiKey::CREATE_TOPICS, 6);
        quota.bucket.map(|(_, bucket)| bucket.rate)
    };
    assert_eq!(rate(&cluster), None);
    let ascending: [&[_]; 8] = [
        &[any_client],
        &[client],
        &[any_user],
        &[any_user, any_client],
        &[any_user, client],
        &[user],
        &[user, any_client],
        &[user, client],
    ];
    for (value, entity) in (1..).map(f64::from).zip(ascending) {
        cluster.set(entity, value);
        assert_eq!(
            rate(&cluster),
            Some(value),
            "the quota of {entity:?} must override less specific quotas"
        );
    }
}

#[test]
fn quota_entity_type_determines_which_clients_share_a_token_bucket() {
    let (user, client) = ((USER, None), (CLIENT_ID, None));
    for (entity, expected) in [
        (&[user][..], [true, false, true]),
        (&[client], [false, true, false]),
        (&[user, client], [false, false, false]),
    ] {
        let mut cluster = Cluster::new(entity, 1.0);
        assert_eq!(cluster.charge("alice", "app", 11), Ok(()));
        let others = [("alice", "other"), ("bob", "app"), ("alice", "")];
        let shares = others.map(|(user, client)| cluster.charge(user, client, 1).is_err());
        assert_eq!(
            shares, expected,
            "wrong set of clients throttled by the quota of {entity:?}"
        );
    }
}

#[test]
fn throttled_client_stays_throttled_when_the_mutation_quota_bucket_cache_is_full() {
    let mut cluster = Cluster::new(&[(CLIENT_ID, None)], 1.0);
    assert_eq!(cluster.charge("alice", "app", 20), Ok(()));
    for client_id in 0..MAX_BUCKETS + 10 {
        assert_eq!(cluster.charge("alice", &client_id.to_string(), 1), Ok(()));
    }
    assert_eq!(cluster.quotas.buckets.len(), MAX_BUCKETS);
    assert_eq!(cluster.charge("alice", "app", 1), Err(10_000));
}

/// Checks an API with a request for two topics, each of which costs 15 of the bucket's 10 tokens.
/// `decide` returns the error codes and the throttle time.
fn assert_strict_since(
    api: ApiKey,
    version: i16,
    decide: impl Fn(&View<'_>, &mut MutationQuota) -> (Vec<i16>, i32),
) {
    let mut cluster = Cluster::new(&[(USER, None)], 1.0);
    for name in ["a", "b"] {
        cluster.fixture.topic(name, &[&[1][..]; 15]);
    }
    let view = cluster.fixture.view();
    let decide = |version| decide(&view, &mut cluster.quota("alice", "", api, version));
    assert_eq!(decide(version), (vec![0, EXCEEDED], 5_000));
    assert_eq!(decide(version - 1), (vec![0, 0], 20_000));
}

#[test]
fn create_topics_consumes_mutation_quota_even_with_validate_only() {
    let topic = |name: &str| CreatableTopic {
        name: name.into(),
        num_partitions: 15,
        replication_factor: 1,
        ..Default::default()
    };
    for validate_only in [false, true] {
        let request = CreateTopicsRequest {
            topics: vec![topic("c"), topic("d")],
            validate_only,
            ..Default::default()
        };
        let create = CreateTopics {
            request: &request,
            may_create: &|_| true,
            may_describe_configs: &|_| true,
        };
        assert_strict_since(ApiKey::CREATE_TOPICS, 6, |view, quota| {
            let decision = create.decide(view, quota, || Uuid::ZERO, |_, _| 0);
            let codes = decision.response.topics.iter().map(|it| it.error_code);
            let created = codes.clone().filter(|code| *code == 0 && !validate_only);
            assert_eq!(decision.records.len(), 16 * created.count());
            (codes.collect(), decision.response.throttle_time_ms)
        });
    }
}

#[test]
fn create_partitions_consumes_mutation_quota_per_new_partition() {
    let topic = |name: &str| CreatePartitionsTopic {
        name: name.into(),
        count: 30,
        assignments: None,
        ..Default::default()
    };
    let request = CreatePartitionsRequest {
        topics: vec![topic("a"), topic("b")],
        ..Default::default()
    };
    let create = CreatePartitions {
        request: &request,
        may_alter: &|_| true,
    };
    assert_strict_since(ApiKey::CREATE_PARTITIONS, 3, |view, quota| {
        let decision = create.decide(view, quota, |_, _| 0);
        let codes = decision.response.results.iter().map(|it| it.error_code);
        let created = codes.clone().filter(|code| *code == 0);
        assert_eq!(decision.records.len(), 15 * created.count());
        (codes.collect(), decision.response.throttle_time_ms)
    });
}

#[test]
fn delete_topics_consumes_mutation_quota_per_deleted_partition() {
    let request = DeleteTopicsRequest {
        topic_names: vec!["a".into(), "b".into()],
        ..Default::default()
    };
    let delete = DeleteTopics {
        request: &request,
        may_describe: &|_| true,
        may_delete: &|_| true,
    };
    assert_strict_since(ApiKey::DELETE_TOPICS, 5, |view, quota| {
        let decision = delete.decide(view, quota);
        let codes = decision.response.responses.iter().map(|it| it.error_code);
        let deleted = codes.clone().filter(|code| *code == 0);
        assert_eq!(decision.records.len(), deleted.count());
        (codes.collect(), decision.response.throttle_time_ms)
    });
}
