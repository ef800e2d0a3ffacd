//! Tests a cluster of klamm brokers with widely used Kafka clients.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod clients;
mod each;
mod failover;
mod groups;
mod java;
mod page;
mod records;
mod streams;
mod timing;
mod tools;

use std::process::ExitCode;

use klamm_harness::java::Peer;
use klamm_harness::{Test, Up, binary, is_full};
use tokio::runtime::Runtime;

struct Context {
    up: Up,
    peer: Peer,
    runtime: Runtime,
}

impl Context {
    fn start() -> Self {
        Self {
            up: Up::start(binary(), &["--property", "min.insync.replicas=2"]),
            peer: Peer::start(),
            runtime: Runtime::new().unwrap(),
        }
    }
}

fn main() -> ExitCode {
    let mut tests = vec![
        Test(
            "clients::each_client_works_with_klamm",
            each::client as fn(&mut Context),
        ),
        Test(
            "clients::docs_list_the_tested_clients",
            page::lists_the_tested_clients,
        ),
        Test(
            "groups::quickstart_consumer_reads_all_records",
            groups::quickstart,
        ),
        Test(
            "groups::tool_lists_describes_resets_and_deletes_groups",
            groups::consumer_groups_tool,
        ),
        Test(
            "groups::consumers_survive_a_killed_broker",
            failover::every_client_survives,
        ),
        Test("tools::create_expand_and_delete_topics", tools::topics),
        Test("tools::alter_and_describe_configs", tools::configs),
        Test("tools::alter_and_describe_client_settings", tools::clients),
        Test("tools::reassign_a_partition", tools::moves),
        Test(
            "tools::delete_records_and_describe_log_dirs",
            tools::records,
        ),
        Test(
            "tools::performance_tool_works_with_all_acks_settings",
            tools::performance,
        ),
        Test("tools::describe_the_cluster", tools::cluster),
        Test("tools::read_segments_and_verify_replicas", tools::files),
        Test("streams::word_count", streams::word_count),
        Test(
            "streams::word_count_survives_a_killed_broker",
            streams::word_count_with_killed_broker,
        ),
    ];
    if is_full() {
        tests.push(Test(
            "timing::default_producers_handle_faults_as_on_apache_kafka",
            timing::default_producers,
        ));
    }
    klamm_harness::run("broker", &tests, Context::start)
}
