//! The logic of a Kafka controller: leader election, ISR changes, replica placement and the admin
//! APIs.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! This crate is pure: no clock, socket, file or randomness. Handlers read the cluster's
//! [`Image`](klamm_metadata::Image) and return records; they never modify it.
//!
//! - [`Candidates::elect`] applies Kafka's rules for choosing a leader.
//! - [`WantedChange`] turns a partition change into a record, including the resulting election,
//!   ELR, epoch bumps, directories and reassignment completion.
//! - A handler reads a [`View`] and returns a [`Decision`]: records, a response, and the reason for
//!   each leader change. The caller appends the records, applies them immediately so that the next
//!   decision sees them, and responds once they are committed.
//! - [`Sessions`] tracks heartbeats, which are not in the log. [`Lost`] tracks brokers fenced
//!   before their session expired. Until such a broker's session expires, its partitions get only
//!   clean elections, unless a client requests an unclean one.
//!
//! Elections and partition changes are tested exhaustively against a reference model.
//! `interop/tests/controller` compares them, and the config, feature, ACL, quota and credential
//! handlers, with Apache Kafka's classes. `docs/nodes/differences.md` lists the intentional
//! differences.

mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_user_scram_credentials;
mod assign_dirs;
mod assignment;
mod change;
mod config_source;
mod configs;
mod controller_registration;
mod create_acls;
mod create_partitions;
mod create_topics;
mod decision;
mod delegation_tokens;
mod delete_acls;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_configs;
mod describe_user_scram_credentials;
mod elect_leaders;
mod elections;
mod failover;
mod heartbeat;
mod incremental_alter_configs;
mod lost;
mod mutation_quota;
mod reassignments;
mod refusal;
mod registration;
mod rounds;
pub mod runtime;
mod sessions;
#[cfg(test)]
mod testing;
mod time;
mod unregister_controller;
mod update_features;
mod view;

pub use allocate_producer_ids::allocate_producer_ids;
pub use alter_client_quotas::alter_client_quotas;
pub use alter_configs::AlterConfigs;
pub use alter_partition::AlterPartition;
pub use alter_user_scram_credentials::alter_user_scram_credentials;
pub use assign_dirs::assign_replicas_to_dirs;
pub use change::{Change, ChangeRules, WantedChange};
pub use configs::{validate_alter_configs, validate_incremental_alter_configs};
pub use controller_registration::register_controller;
pub use create_acls::CreateAcls;
pub use create_partitions::CreatePartitions;
pub use create_topics::{CreateTopics, is_topic_name};
pub use decision::{Decision, LeaderChange, Reason};
pub use delegation_tokens::{
    CreateDelegationToken, DelegationTokenConfig, DescribeDelegationToken, TokenRequester,
    expire_delegation_token, renew_delegation_token,
};
pub use delete_acls::DeleteAcls;
pub use delete_topics::DeleteTopics;
pub use describe_acls::DescribeAcls;
pub use describe_client_quotas::describe_client_quotas;
pub use describe_configs::DescribeConfigs;
pub use describe_user_scram_credentials::describe_user_scram_credentials;
pub use elect_leaders::ElectLeaders;
pub use elections::{Candidates, Election, ElectionKind, How};
pub use failover::{fence, unregister};
pub use heartbeat::{HeartbeatReply, heartbeat};
pub use incremental_alter_configs::IncrementalAlterConfigs;
pub use lost::Lost;
pub use mutation_quota::{MutationQuota, MutationQuotas};
pub use reassignments::{alter_partition_reassignments, list_partition_reassignments};
pub use registration::{EarlierRun, Registered, Registration, RegistrationError};
pub use rounds::{MAX_ELECTIONS_PER_ROUND, elect_uncleanly, rebalance};
pub use sessions::Sessions;
pub use time::Now;
pub use unregister_controller::unregister_controller;
pub use update_features::UpdateFeatures;
pub use view::{ControllerConfig, ElectionConfig, View};
