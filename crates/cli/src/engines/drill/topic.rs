//! The topic that a drill creates on an existing cluster.

use std::time::Duration;

use klamm_client::{
    Admin, ClientError, DeleteTopicsOptions, ErrorCode, ItemError, NewTopic, SmallString,
};

use crate::connect::client_problem;
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::table::plural;

/// The replication factor of the drill's topic, unless the cluster has fewer brokers. It matches
/// the default for Kafka's internal topics.
const MAX_REPLICAS: usize = 3;
/// The minimum replication factor: a failover needs a second replica.
const MIN_REPLICAS: usize = 2;
/// Timeout for deleting the topic.
const DELETION: Duration = Duration::from_secs(15);

/// The name, partition count and replication factor of the drill's topic. The topic is configured
/// to stay writable with one replica offline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DrillTopic {
    pub(super) name: SmallString,
    /// Whether the name is random, so that no application can have a topic with it.
    is_name_generated: bool,
    partitions: u16,
    replicas: i16,
}

impl DrillTopic {
    /// Chooses the replication factor, and a unique name if none is given.
    pub(super) fn plan(
        name: Option<&str>,
        partitions: u16,
        brokers: usize,
    ) -> Result<Self, Problem> {
        if brokers < MIN_REPLICAS {
            let consumed = plural(brokers, "broker");
            return Err(Problem::failure("the cluster has too few brokers")
                .because(format!("{consumed} online; a failover needs at least two"))
                .next("start another broker, or use an embedded cluster: klamm drill"));
        }
        let is_name_generated = name.is_none();
        let name = match name {
            Some(name) => name.into(),
            None => {
                let id = klamm_server::random_uuid().map_err(|error| {
                    Problem::failure("failed to generate a random topic name")
                        .because(error.to_string())
                })?;
                format!("klamm-drill-{id}").into()
            }
        };
        Ok(Self {
            name,
            is_name_generated,
            partitions,
            replicas: brokers.min(MAX_REPLICAS) as i16,
        })
    }

    /// The `min.insync.replicas` that tolerates one offline replica.
    fn min_in_sync(&self) -> i16 {
        self.replicas - 1
    }

    /// Describes the topic's layout for the progress output.
    pub(super) fn describe(&self) -> String {
        format!(
            "{}, replication factor {}, min ISR {}",
            plural(self.partitions.into(), "partition"),
            self.replicas,
            self.min_in_sync(),
        )
    }

    pub(super) async fn create(&self, admin: &Admin) -> Result<(), Problem> {
        let mut topic = NewTopic::new(self.name.clone(), self.partitions.into(), self.replicas);
        let in_sync = self.min_in_sync().to_string();
        topic
            .configs
            .extend([("min.insync.replicas".into(), in_sync.into())]);
        let created = admin.create_topics(&[topic], Default::default()).await;
        let created = created.map_err(|error| client_problem(&self.creation_failure(), &error))?;
        for (_, result) in created {
            result.map_err(|error| self.refused(&error))?;
        }
        Ok(())
    }

    fn creation_failure(&self) -> String {
        format!("failed to create topic {}", self.name)
    }

    fn refused(&self, error: &ItemError) -> Problem {
        let problem = Problem::failure(self.creation_failure()).because(error.to_string());
        match error.code {
            ErrorCode::TOPIC_ALREADY_EXISTS => {
                problem.next("give --topic a name that is not in use, or omit it")
            }
            ErrorCode::INVALID_TOPIC_EXCEPTION => {
                problem.next("give --topic a valid name, or omit it")
            }
            ErrorCode::INVALID_REPLICATION_FACTOR => {
                problem.next("run 'klamm leaders' to see which brokers are online")
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                problem.next("grant the client Create, Write, Read and Delete on the topic")
            }
            _ => problem,
        }
    }

    /// Deletes the topic, returning the error message on failure.
    pub(super) async fn delete(&self, admin: &Admin) -> Result<(), String> {
        let options = DeleteTopicsOptions {
            timeout: Some(DELETION),
        };
        let names = [self.name.clone()];
        let deleted = admin.delete_topics(&names, options).await;
        let deleted = deleted.map_err(|error: ClientError| error.to_string())?;
        let results = deleted.into_values();
        let refused = results
            .filter_map(Result::err)
            .map(|error| error.to_string());
        refused.map(Err).next().unwrap_or(Ok(()))
    }

    /// The warning if the result of the creation is unknown.
    pub(super) fn interrupted_creation_warning(&self) -> String {
        if self.is_name_generated {
            return self.leftover_warning("interrupted during its creation");
        }

        format!(
            "interrupted during the creation of topic {}: the drill may have created it, or it may \
             have existed before",
            self.name
        )
    }

    /// The warning for a topic of the drill that was not cleaned up.
    pub(super) fn leftover_warning(&self, why: &str) -> String {
        let name = &self.name;
        let args = format!("--delete --topic {}", quoted(name));
        let delete = command::kafka("kafka-topics.sh", &args);
        format!("topic {name} may still exist: {why}; delete it with {delete}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_drill_topic_has_a_min_isr_that_tolerates_one_offline_replica() {
        let plan = |brokers| DrillTopic::plan(Some("rehearsal"), 12, brokers);
        let describe = |brokers| {
            plan(brokers)
                .expect("drill should accept this number of brokers")
                .describe()
        };
        assert_eq!(
            describe(5),
            "12 partitions, replication factor 3, min ISR 2"
        );
        assert_eq!(
            describe(2),
            "12 partitions, replication factor 2, min ISR 1"
        );
        for brokers in [0, 1] {
            let problem = plan(brokers)
                .expect_err("drill should require at least two brokers")
                .to_string();
            assert!(problem.contains("online"), "{problem}");
        }
    }

    #[test]
    fn deletion_is_not_advised_for_a_topic_that_may_have_existed() {
        for (name, advises_deletion) in [(Some("orders"), false), (None, true)] {
            let topic = DrillTopic::plan(name, 1, 3).expect("drill topic should be valid");
            let warning = topic.interrupted_creation_warning();
            assert_eq!(warning.contains("delete"), advises_deletion, "{warning}");
        }
    }

    #[test]
    fn generated_drill_topic_names_are_unique() {
        let name = || {
            DrillTopic::plan(None, 1, 3)
                .expect("drill topic should be valid")
                .name
        };
        assert!(name().starts_with("klamm-drill-"));
        assert_ne!(name(), name());
    }
}
