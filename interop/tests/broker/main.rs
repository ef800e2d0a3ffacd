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
        Test("clients::each", each::client as fn(&mut Context)),
        Test("clients::page", page::lists_the_tested_clients),
        Test("groups::quickstart", groups::quickstart),
        Test("groups::tool", groups::consumer_groups_tool),
        Test("groups::failover", failover::every_client_survives),
        Test("tools::topics", tools::topics),
        Test("tools::configs", tools::configs),
        Test("tools::clients", tools::clients),
        Test("tools::moves", tools::moves),
        Test("tools::records", tools::records),
        Test("tools::performance", tools::performance),
        Test("tools::the_cluster", tools::cluster),
        Test("tools::files", tools::files),
        Test("streams::word_count", streams::word_count),
        Test(
            "streams::killed_broker",
            streams::word_count_with_killed_broker,
        ),
    ];
    if is_full() {
        tests.push(Test("timing::default_producers", timing::default_producers));
    }
    klamm_harness::run("broker", &tests, Context::start)
}
