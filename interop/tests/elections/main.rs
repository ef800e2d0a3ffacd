//! Elections on real Apache Kafka clusters: the ElectLeaders responses on the wire, and how `klamm
//! elect` handles them.
//!
//! With `KLAMM_CONTROLLER=klamm` the cluster uses klamm's controller, and the tests of its
//! responses run: the same cases, which state where klamm differs on purpose.

#![allow(clippy::print_stdout, clippy::unwrap_used, reason = "it is a test")]

mod authorization;
mod connections;
mod controllers;
mod eligible;
mod failover;
mod history;
mod klamm;
mod leaderless;
mod limit;
mod phantoms;
mod reassigning;
mod refusals;
mod responses;
mod rolling;
mod seen;
mod wire;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::process::ExitCode;

use expect_test::Expect;
use klamm_harness::{Cluster, Program, Spec, Test};

/// The shared cluster: three brokers and one controller, which is never stopped.
struct Context {
    /// The controller implementation.
    program: Program,
    cluster: OnceCell<Cluster>,
    down: RefCell<BTreeSet<u32>>,
}

impl Context {
    fn new(program: Program) -> Self {
        Self {
            program,
            cluster: OnceCell::new(),
            down: RefCell::default(),
        }
    }

    fn has_klamm_controller(&self) -> bool {
        self.program != Program::Apache
    }

    /// The request targets: a broker, which forwards the request, and the controller.
    fn nodes(&self) -> [String; 2] {
        let cluster = self.cluster();
        [cluster.broker(1), cluster.controller(101)]
    }

    /// Compares responses with those of Apache Kafka's controller. klamm's differ only in their
    /// error messages.
    fn agree(&self, expected: &Expect, responses: &str) {
        if !self.has_klamm_controller() {
            return expected.assert_eq(responses);
        }
        let without_texts = |text: &str| -> Vec<String> {
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let response = |line: &str| line.split_once(" \"").map_or(line, |(a, _)| a).to_owned();
            lines.map(response).collect()
        };
        assert_eq!(without_texts(responses), without_texts(expected.data()));
    }

    /// The cluster, started on first use.
    fn cluster(&self) -> &Cluster {
        self.cluster.get_or_init(|| {
            Spec::separate(1, 3)
                .controllers(self.program.clone())
                .property("broker.session.timeout.ms", "6000")
                .property("broker.heartbeat.interval.ms", "500")
                .start()
        })
    }

    /// The cluster with exactly these brokers down. The others are unfenced and, if none is down,
    /// in sync.
    fn with_down(&self, down: &[u32]) -> &Cluster {
        let cluster = self.cluster();
        let wanted: BTreeSet<u32> = down.iter().copied().collect();
        let mut now = self.down.borrow_mut();
        wanted.difference(&now).for_each(|&id| cluster.kill(id));
        now.difference(&wanted).for_each(|&id| cluster.restart(id));
        let up: Vec<u32> = cluster
            .broker_ids()
            .into_iter()
            .filter(|id| !wanted.contains(id))
            .collect();
        cluster.wait_for_brokers(&up);
        if wanted.is_empty() && !now.is_empty() {
            cluster.wait("every replica to be in sync", || {
                cluster
                    .all_partitions()
                    .iter()
                    .all(|p| p.isr.len() == p.replicas.len())
            });
        }
        *now = wanted;
        cluster
    }

    /// Creates a topic, unless an earlier test did.
    fn topic(&self, topic: &str, replicas: &[&[i32]]) {
        let cluster = self.cluster();
        if cluster
            .all_partitions()
            .iter()
            .all(|partition| partition.topic != topic)
        {
            cluster.create_topic(topic, replicas, &[]);
        }
    }
}

/// The controller implementations that a test applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AppliesTo {
    /// Both: the test checks an ElectLeaders response.
    All,
    /// Only Apache Kafka's controller.
    Apache,
    /// Only klamm's controller, which behaves differently.
    Klamm,
}

use AppliesTo::{All, Apache, Klamm};

const TESTS: &[(AppliesTo, Test<Context>)] = &[
    (
        Apache,
        Test("rolling::documented_restart_script", rolling::restart),
    ),
    (
        All,
        Test(
            "responses::already_preferred_leader_needs_no_election",
            responses::already_preferred,
        ),
    ),
    (
        All,
        Test(
            "responses::preferred_replica_is_elected",
            responses::leader_is_not_preferred,
        ),
    ),
    (
        All,
        Test(
            "responses::a_null_list_is_every_partition",
            responses::null_list,
        ),
    ),
    (
        All,
        Test(
            "responses::an_empty_list_is_no_partition",
            responses::empty_list,
        ),
    ),
    (
        All,
        Test(
            "responses::empty_partition_list_gets_an_empty_result",
            responses::no_partitions,
        ),
    ),
    (
        All,
        Test(
            "responses::unknown_topics_and_partitions_get_errors",
            responses::unknown,
        ),
    ),
    (
        All,
        Test(
            "responses::the_same_topic_or_partition_twice",
            responses::duplicates,
        ),
    ),
    (
        All,
        Test(
            "responses::an_unknown_election_type_is_an_invalid_request",
            responses::unknown_type,
        ),
    ),
    (
        All,
        Test("responses::zero_timeout_times_out", responses::zero_timeout),
    ),
    (
        All,
        Test(
            "responses::unclean_election_is_not_needed_with_a_leader",
            responses::unclean_with_leader,
        ),
    ),
    (
        All,
        Test(
            "responses::every_broker_and_the_controller_respond",
            responses::every_node,
        ),
    ),
    (
        All,
        Test(
            "refusals::invalid_frames_close_the_connection",
            refusals::closed,
        ),
    ),
    (
        All,
        Test(
            "refusals::api_versions_out_of_range_gets_a_response",
            refusals::api_versions,
        ),
    ),
    (
        Apache,
        Test(
            "failover::preferred_leaders_are_elected_after_a_restart",
            failover::preferred_after_a_restart,
        ),
    ),
    (
        Apache,
        Test(
            "failover::unknown_topics_and_partitions_are_reported",
            failover::unknown,
        ),
    ),
    (
        Apache,
        Test(
            "controllers::serve_elections_but_not_metadata",
            controllers::at_the_controller,
        ),
    ),
    (
        All,
        Test(
            "failover::election_fails_if_the_preferred_replica_is_down",
            failover::preferred_replica_down,
        ),
    ),
    (
        Apache,
        Test(
            "failover::klamm_reports_the_offline_replica",
            failover::preferred_replica_down_is_reported,
        ),
    ),
    (
        All,
        Test(
            "leaderless::election_fails_if_no_replica_is_alive",
            leaderless::no_live_replica,
        ),
    ),
    (
        Apache,
        Test(
            "leaderless::klamm_reports_no_live_replica",
            leaderless::no_live_replica_is_reported,
        ),
    ),
    (
        All,
        Test(
            "leaderless::an_unclean_election_elects_an_out_of_sync_replica",
            leaderless::unclean,
        ),
    ),
    (
        Apache,
        Test(
            "leaderless::klamm_elects_uncleanly",
            leaderless::unclean_by_klamm,
        ),
    ),
    (
        Apache,
        Test(
            "connections::refused_connection_is_reported",
            connections::no_listener,
        ),
    ),
    (
        Apache,
        Test("connections::disconnect_is_reported", connections::closes),
    ),
    (
        Apache,
        Test(
            "connections::malformed_response_is_reported",
            connections::garbage,
        ),
    ),
    (
        Apache,
        Test("connections::request_times_out", connections::deadline),
    ),
    (
        Apache,
        Test(
            "limit::ten_thousand_elections_in_a_request",
            limit::ten_thousand,
        ),
    ),
    (
        Klamm,
        Test("limit::klamm_has_no_election_limit", limit::none),
    ),
    (
        All,
        Test(
            "history::lists_every_leader_change_with_its_cause",
            history::matches_the_script,
        ),
    ),
    (
        All,
        Test(
            "reassigning::the_preferred_replica_is_the_first_of_the_target",
            reassigning::preferred_is_the_first_of_the_target,
        ),
    ),
    (
        All,
        Test(
            "reassigning::election_times_out_in_the_queue",
            reassigning::too_late,
        ),
    ),
    (
        All,
        Test(
            "eligible::elections_after_the_isr_is_lost",
            eligible::after_the_isr,
        ),
    ),
    (
        Apache,
        Test(
            "authorization::a_standby_controller_returns_not_controller",
            authorization::standby,
        ),
    ),
    (
        All,
        Test(
            "authorization::election_requires_alter_on_the_cluster",
            authorization::refused,
        ),
    ),
];

fn main() -> ExitCode {
    let (program, other) = match std::env::var("KLAMM_CONTROLLER").as_deref() {
        Ok("klamm") => (Program::Klamm(klamm_harness::binary().to_owned()), Apache),
        _ => (Program::Apache, Klamm),
    };
    let tests = TESTS.iter().filter(|(whose, _)| *whose != other);
    let tests: Vec<Test<Context>> = tests.map(|(_, Test(name, run))| Test(name, *run)).collect();
    klamm_harness::run("elections", &tests, || Context::new(program))
}
