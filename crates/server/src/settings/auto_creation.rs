//! Settings for the topics that a broker creates on demand.

use klamm_config::Values;
use klamm_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, flag, int};

/// The CreateTopics value that asks the controller to use its default partition count or
/// replication factor.
const CONTROLLER_DEFAULT: i32 = -1;

/// The definitions of automatically created topics.
#[derive(Clone, Debug)]
pub(crate) struct AutoCreationSettings {
    /// `auto.create.topics.enable`: whether Metadata requests create topics.
    pub(crate) is_enabled: bool,
    /// The CreateTopics template for non-internal topics. The name is filled in for each topic.
    ordinary: CreatableTopic,
    internal: [CreatableTopic; 2],
}

impl AutoCreationSettings {
    pub(super) fn new(values: &Values) -> Self {
        let text = |key| int(values, key).to_string();
        let if_given = |key| match values.is_given(key) {
            true => int(values, key),
            false => CONTROLLER_DEFAULT,
        };
        let offsets = topic(
            OFFSETS_TOPIC,
            int(values, "offsets.topic.num.partitions"),
            int(values, "offsets.topic.replication.factor"),
            &[
                ("cleanup.policy", "compact"),
                ("compression.type", "producer"),
                ("segment.bytes", &text("offsets.topic.segment.bytes")),
            ],
        );
        let transactions = topic(
            TRANSACTIONS_TOPIC,
            int(values, "transaction.state.log.num.partitions"),
            int(values, "transaction.state.log.replication.factor"),
            &[
                ("cleanup.policy", "compact"),
                ("compression.type", "uncompressed"),
                (
                    "min.insync.replicas",
                    &text("transaction.state.log.min.isr"),
                ),
                (
                    "segment.bytes",
                    &text("transaction.state.log.segment.bytes"),
                ),
                ("unclean.leader.election.enable", "false"),
            ],
        );
        let partitions = if_given("num.partitions");
        Self {
            is_enabled: flag(values, "auto.create.topics.enable"),
            ordinary: topic("", partitions, if_given("default.replication.factor"), &[]),
            internal: [offsets, transactions],
        }
    }

    /// Returns the CreateTopics entry that auto-creates topic `name`. Returns `None` for an
    /// internal topic whose coordinator klamm does not implement.
    pub(crate) fn definition(&self, name: &str) -> Option<CreatableTopic> {
        if klamm_metadata::is_internal_topic(name) {
            return self.internal.iter().find(|it| *it.name == *name).cloned();
        }
        Some(CreatableTopic {
            name: name.into(),
            ..self.ordinary.clone()
        })
    }
}

fn topic(name: &str, partitions: i32, replicas: i32, configs: &[(&str, &str)]) -> CreatableTopic {
    let configs = configs.iter().map(|&(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: i16::try_from(replicas)
            .expect("the replication factor was validated to fit an i16"),
        configs: configs.collect(),
        ..Default::default()
    }
}
