//! Compares klamm's decisions with those of Apache Kafka's controller classes. `KLAMM_FULL=1` tries
//! more random cases, `KLAMM_SEED=n` selects different ones.

#![allow(clippy::print_stdout, clippy::unwrap_used, reason = "it is a test")]

mod changes;
mod descriptions;
mod histories;
mod singles;

use std::process::ExitCode;

use klamm_harness::Test;
use klamm_harness::java::Peer;

struct Context {
    java: Peer,
    seed: u64,
}

fn main() -> ExitCode {
    klamm_harness::run(
        "controller",
        &[
            Test(
                "changes::partitions_change_as_in_apache_kafka",
                changes::decisions_match,
            ),
            Test(
                "histories::configs_and_features_change_as_in_apache_kafka",
                histories::decisions_match,
            ),
            Test(
                "singles::acls_quotas_and_credentials_change_as_in_apache_kafka",
                singles::decisions_match,
            ),
            Test(
                "descriptions::configs_are_described_as_in_apache_kafka",
                descriptions::match_apache_kafka,
            ),
        ],
        || {
            let seed = std::env::var("KLAMM_SEED").map_or(1, |seed| seed.parse().unwrap());
            println!("controller: KLAMM_SEED={seed}");
            Context {
                java: Peer::start(),
                seed,
            }
        },
    )
}
