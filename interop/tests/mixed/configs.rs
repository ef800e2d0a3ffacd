//! An Apache Kafka broker and a klamm broker accept and refuse the same config changes, and apply
//! the same size limits to batches.

use klamm_harness::{Cluster, Wire};
use klamm_metadata::config_keys::{TOPIC_KEYS, broker_keys};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::messages::{alter_configs as legacy, incremental_alter_configs as incremental};
use klamm_protocol::records::{BatchBuilder, BatchOptions, Codec, Compression, NewRecord};

use crate::responses::{APACHE, call};
use crate::{KLAMM, TOPIC};

/// A key is compared if its name contains one of these.
const SUBJECTS: [&str; 9] = [
    "retention",
    "clean",
    "compaction",
    "flush",
    "insync",
    "isr",
    ".lag.",
    "log.roll",
    "segment",
];

const VALUES: [&str; 25] = [
    "-9223372036854775808",
    "-3",
    "-2",
    "-1",
    "0",
    "1",
    " 2 ",
    "+3",
    "0.5",
    "1048575",
    "1048576",
    "604800001",
    "2147483647",
    "2147483648",
    "9223372036854775807",
    "9223372036854775808",
    "",
    "72h",
    "1e3",
    "1,000",
    "TRUE",
    "compact",
    "Compact",
    "compact, delete",
    "delete,",
];

#[derive(Clone, Copy, Debug)]
enum Target {
    Topic,
    Broker,
    ClusterDefault,
}

/// The method of a change. `Replace` is AlterConfigs; the others are incremental operation codes.
#[derive(Clone, Copy, Debug)]
enum Method {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
    Replace,
}

#[derive(Debug)]
struct Change {
    target: Target,
    method: Method,
    key: &'static str,
    value: Option<&'static str>,
}

impl Change {
    /// Sends the change with `validate_only`; returns the error code and message.
    fn validate(&self, wire: &mut Wire, broker: i32) -> (ErrorCode, String) {
        let (resource_type, name) = match self.target {
            Target::Topic => (2, TOPIC.to_owned()),
            Target::Broker => (4, broker.to_string()),
            Target::ClusterDefault => (4, String::new()),
        };
        macro_rules! call {
            ($api:ident :: $request:ident { $($field:tt)* }) => {{
                let config = $api::AlterableConfig {
                    name: self.key.into(),
                    value: self.value.map(Into::into),
                    $($field)*
                    ..Default::default()
                };
                let resource = $api::AlterConfigsResource {
                    resource_type,
                    resource_name: name.as_str().into(),
                    configs: vec![config],
                    ..Default::default()
                };
                let request = $api::$request {
                    resources: vec![resource],
                    validate_only: true,
                    ..Default::default()
                };
                let result = wire.call(1, &request).responses.remove(0);
                (ErrorCode(result.error_code), format!("{:?}", result.error_message))
            }};
        }
        match self.method {
            Method::Replace => call!(legacy::AlterConfigsRequest {}),
            method => call!(incremental::IncrementalAlterConfigsRequest {
                config_operation: method as i8,
            }),
        }
    }
}

fn changes() -> Vec<Change> {
    let topic = TOPIC_KEYS.iter().map(|key| (Target::Topic, key.name, true));
    let node = |target| broker_keys().map(move |key| (target, key.name, key.dynamic));
    let keys = topic
        .chain(node(Target::Broker))
        .chain(node(Target::ClusterDefault));
    let mut changes = Vec::new();
    for (target, key, is_dynamic) in keys {
        if !SUBJECTS.iter().any(|subject| key.contains(subject)) {
            continue;
        }
        let mut add = |method, value| {
            changes.push(Change {
                target,
                method,
                key,
                value,
            })
        };
        for value in if is_dynamic {
            &VALUES[..]
        } else {
            &["1", "72h"]
        } {
            add(Method::Set, Some(*value));
        }
        for value in [None, Some("2"), Some("72h")] {
            add(Method::Replace, value);
        }
        add(Method::Set, None);
        add(Method::Delete, None);
        add(Method::Append, Some("compact"));
        add(Method::Subtract, Some("delete"));
    }
    changes
}

pub(crate) fn assert_same_validation(cluster: &Cluster) {
    let [mut apache, mut klamm] =
        [APACHE, KLAMM].map(|id| Wire::connect(&cluster.broker(id.unsigned_abs())));
    let changes = changes();
    let (mut accepted, mut differences) = (0, Vec::new());
    for change in &changes {
        let expected = change.validate(&mut apache, APACHE);
        let found = change.validate(&mut klamm, KLAMM);
        accepted += usize::from(expected.0 == ErrorCode::NONE);
        if expected.0 != found.0 {
            differences.push(format!("{change:?}: Apache {expected:?}, klamm {found:?}"));
        }
    }
    println!(
        "{} config changes compared, {accepted} accepted",
        changes.len()
    );
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(accepted > 100 && changes.len() - accepted > 100);
}

pub(crate) fn assert_same_size_limits(cluster: &Cluster) {
    let limits = [
        ("compression.type", "uncompressed"),
        ("max.message.bytes", "10000"),
        ("max.decompressed.message.bytes", "1000"),
        ("min.insync.replicas", "1"),
    ];
    cluster.create_topic("limited", &[&[APACHE], &[KLAMM]], &limits);
    cluster.create_topic("unlimited", &[&[APACHE], &[KLAMM]], &[]);
    // A record with 993 bytes of value has 1,000 bytes.
    for (topic, compression, count, size, expected) in [
        ("limited", Compression::Gzip, 5, 993, ErrorCode::NONE),
        (
            "limited",
            Compression::Gzip,
            1,
            994,
            ErrorCode::INVALID_RECORD,
        ),
        ("limited", Compression::None, 1, 994, ErrorCode::NONE),
        (
            "limited",
            Compression::Gzip,
            11,
            993,
            ErrorCode::MESSAGE_TOO_LARGE,
        ),
        ("unlimited", Compression::Zstd, 70, 1 << 20, ErrorCode::NONE),
    ] {
        let options = BatchOptions {
            codec: Codec::new(compression),
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(options);
        let value = vec![0; size];
        let record = NewRecord {
            value: Some(&value),
            ..Default::default()
        };
        for _ in 0..count {
            batch.append(&record).unwrap();
        }
        let records = batch.finish().unwrap().into_bytes();
        for (index, broker) in [(0, APACHE), (1, KLAMM)] {
            let partition = PartitionProduceData {
                index,
                records: Some(records.clone()),
                ..Default::default()
            };
            let data = TopicProduceData {
                name: topic.into(),
                partition_data: vec![partition],
                ..Default::default()
            };
            let request = ProduceRequest {
                acks: 1,
                timeout_ms: 60_000,
                topic_data: vec![data],
                ..Default::default()
            };
            let mut code = ErrorCode::NONE;
            cluster.wait("the broker to become leader", || {
                let response = call(cluster, broker, 9, &request);
                code = ErrorCode(response.responses[0].partition_responses[0].error_code);
                !matches!(
                    code,
                    ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                )
            });
            assert_eq!(
                code, expected,
                "broker {broker}: wrong error code for {count} x {size} bytes, {compression:?}"
            );
        }
    }
}
