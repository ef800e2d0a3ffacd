use expect_test::expect;
use klamm_protocol::data::metadata::*;

use super::*;

const ORDERS: Uuid = Uuid::from_bytes([1; 16]);

fn set_config(kind: ConfigResourceKind, resource: &str, key: &str, value: Option<&str>) -> Record {
    Record::Config(ConfigRecord {
        resource_type: kind.0,
        resource_name: resource.into(),
        name: key.into(),
        value: value.map(Into::into),
        ..Default::default()
    })
}

fn partition(partition_id: i32) -> Record {
    Record::Partition(PartitionRecord {
        topic_id: ORDERS,
        partition_id,
        ..Default::default()
    })
}

#[test]
fn admin_audit_log_has_one_line_per_metadata_change_and_hides_secrets() {
    let topic = Record::Topic(TopicRecord {
        name: "orders".into(),
        topic_id: ORDERS,
        ..Default::default()
    });
    let acl = Record::AccessControlEntry(AccessControlEntryRecord {
        id: ORDERS,
        resource_type: 2,
        resource_name: "orders".into(),
        pattern_type: 3,
        principal: "User:eve\nINFO forged".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    });
    let mut image = Image::new();
    let creation = [topic, partition(0), partition(1), acl];
    let mut lines = Vec::from_iter(describe(ApiKey::CREATE_TOPICS, &creation, &image));
    for record in [&creation[0], &creation[3]] {
        image.apply(record).unwrap();
    }
    let (broker, secret) = (ConfigResourceKind::BROKER, Some("hunter2"));
    let reassignment = Record::PartitionChange(PartitionChangeRecord {
        topic_id: ORDERS,
        partition_id: 0,
        replicas: Some([1, 2][..].into()),
        adding_replicas: Some([2][..].into()),
        ..Default::default()
    });
    let records = [
        partition(2),
        partition(3),
        reassignment,
        set_config(
            ConfigResourceKind::TOPIC,
            "orders",
            "retention.ms",
            Some("5"),
        ),
        set_config(
            ConfigResourceKind::GROUP,
            "a\"b",
            "consumer.session.timeout.ms",
            None,
        ),
        set_config(broker, "", "log.retention.ms", Some("5")),
        set_config(broker, "1", "listener.name.a.ssl.key.password", secret),
        set_config(
            broker,
            "1",
            "listener.name.a.plain.sasl.jaas.config",
            secret,
        ),
        set_config(broker, "1", "plugin.key", secret),
        Record::ClientQuota(ClientQuotaRecord {
            entity: vec![client_quota_record::EntityData {
                entity_type: "user".into(),
                entity_name: None,
                ..Default::default()
            }],
            key: "producer_byte_rate".into(),
            value: 1024.0,
            ..Default::default()
        }),
        Record::UserScramCredential(UserScramCredentialRecord {
            name: "alice".into(),
            mechanism: 1,
            stored_key: "hunter2".into(),
            ..Default::default()
        }),
        Record::RemoveAccessControlEntry(RemoveAccessControlEntryRecord {
            id: ORDERS,
            ..Default::default()
        }),
        Record::RemoveTopic(RemoveTopicRecord {
            topic_id: ORDERS,
            ..Default::default()
        }),
    ];
    lines.extend(describe(
        ApiKey::ALTER_PARTITION_REASSIGNMENTS,
        &records,
        &image,
    ));
    assert_eq!(
        describe(ApiKey::ALTER_PARTITION, &records[2..3], &image).count(),
        0
    );
    expect![[r#"
        created topic "orders" id=AQEBAQEBAQEBAQEBAQEBAQ partitions=2
        created ACL Allow Read on Literal Topic "orders" for "User:eve\nINFO forged" from "*"
        added partitions to topic "orders" added=2
        reassigned partition 0 of topic "orders" replicas=[1, 2] adding=[2]
        set config "retention.ms" of topic "orders" to "5"
        deleted config "consumer.session.timeout.ms" of group "a\"b"
        set config "log.retention.ms" of all brokers to "5"
        set config "listener.name.a.ssl.key.password" of broker "1" to [hidden]
        set config "listener.name.a.plain.sasl.jaas.config" of broker "1" to [hidden]
        set config "plugin.key" of broker "1" to [hidden]
        set quota "producer_byte_rate" of the default user to 1024
        set SCRAM-SHA-256 credential of user "alice"
        deleted ACL Allow Read on Literal Topic "orders" for "User:eve\nINFO forged" from "*"
        deleted topic "orders" id=AQEBAQEBAQEBAQEBAQEBAQ"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn admin_audit_log_limits_the_number_and_length_of_lines_for_one_request() {
    let long = "é".repeat(10_000);
    let record = set_config(ConfigResourceKind::GROUP, &long, &long, None);
    let (records, image) = (vec![record; MAX_CHANGES + 7], Image::new());
    let client = Client::anonymous([127, 0, 0, 1].into());
    let changes = describe(ApiKey::INCREMENTAL_ALTER_CONFIGS, &records, &image);
    let lines = AdminChanges::new(&client, changes).unwrap().descriptions;
    assert_eq!(lines.len(), MAX_CHANGES + 1);
    assert!(lines[0].chars().count() < 3 * MAX_CHARS && lines[0].ends_with("\"..."));
    assert!(lines[MAX_CHANGES].starts_with("made 7 more changes"));
}
