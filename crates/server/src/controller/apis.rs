//! The APIs of the controller's listener: one file an API, and one table of all. Brokers' APIs are in
//! [`crate::broker`], and share what an exchange is made of.

mod add_raft_voter;
mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_user_scram_credentials;
mod api_versions;
mod assign_replicas_to_dirs;
mod begin_quorum_epoch;
mod broker_heartbeat;
mod broker_registration;
mod controller_registration;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_topics;
mod describe_acls;
mod describe_cluster;
mod describe_configs;
mod describe_quorum;
mod elect_leaders;
mod end_quorum_epoch;
mod envelope;
mod expire_delegation_token;
mod fetch;
mod fetch_snapshot;
mod incremental_alter_configs;
mod list_partition_reassignments;
mod remove_raft_voter;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod serve;
mod table;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod update_raft_voter;
mod vote;

pub(crate) use api_versions::{Told, unsupported};
pub(crate) use describe_cluster::cluster_operations;
pub(crate) use serve::ControllerService;
