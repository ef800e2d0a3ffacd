//! A controller and three Apache Kafka brokers. The controller is klamm's, or Apache Kafka's with
//! `KLAMM_CONTROLLER=apache`. The latter validates the suite itself: klamm's controller must pass
//! the tests that Apache's passes.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod acls;
mod brokers;
mod changes;
mod clients;
mod directly;
mod directories;
mod durability;
mod elections;
mod failover;
mod files;
mod format;
mod gauges;
mod klamm;
mod moves;
mod oldest;
mod reassignments;
mod takeover;
mod tokens;
mod tools;
mod transactions;
mod voters;

use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Program, Role, Spec, Test};

/// The only controller; brokers are 1, 2 and 3.
const CONTROLLER: u32 = 101;

/// The broker with two log directories.
const JBOD: u32 = 3;

/// The default broker session timeout: longer than any heartbeat gap of a live broker on a busy
/// machine. Apache Kafka's controller waits this long to fence a killed broker.
const SESSION_MS: &str = "12000";

/// The topic that a client produces to while the other tests run.
const BACKGROUND_TOPIC: &str = "all-along";

struct Context {
    cluster: Cluster,
    /// The controller implementation.
    program: Program,
    /// The number of topics created so far, used for unique names.
    topics: u32,
}

impl Context {
    fn start() -> Self {
        let program = program();
        let cluster = Spec::separate(1, 3)
            .spare_broker()
            .second_dir(JBOD)
            .dynamic_quorum()
            .controllers(program.clone())
            .proxied_controller()
            .sasl_listener()
            .metrics()
            .property("authorizer.class.name", AUTHORIZER)
            .property("super.users", "User:ANONYMOUS")
            .property("broker.session.timeout.ms", SESSION_MS)
            .property("broker.heartbeat.interval.ms", "2000")
            .property("default.replication.factor", "3")
            .property("min.insync.replicas", "2")
            .property("offsets.topic.replication.factor", "3")
            .property("transaction.state.log.replication.factor", "3")
            .property("transaction.state.log.min.isr", "2")
            .property("unclean.leader.election.interval.ms", "1000")
            .property("log.segment.delete.delay.ms", "1000")
            .property("log.initial.task.delay.ms", "1000")
            // A broker detects a failed directory when it writes this checkpoint.
            .property("replica.high.watermark.checkpoint.interval.ms", "1000")
            // A throttled replica stays throttled, however long a test takes on a slow machine.
            .property("replication.quota.window.size.seconds", "3600")
            .role_property(
                Role::Controller,
                "metadata.log.max.record.bytes.between.snapshots",
                "20000",
            )
            .start();
        let context = Self {
            cluster,
            program,
            topics: 0,
        };
        let replicas: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
        context
            .cluster
            .create_topic(BACKGROUND_TOPIC, &replicas, &[]);
        let run = json!({ "topic": BACKGROUND_TOPIC, "pause_ms": 10 });
        context.cluster.admin("produce_start", run);
        context
    }

    /// Stops the cluster, and starts a new one in its place.
    fn replace(&mut self, spec: Spec) {
        self.cluster.kill_all();
        self.cluster = spec.controllers(self.program.clone()).start();
    }

    /// The cluster with all nodes running, and unfenced according to the controller.
    fn healthy_cluster(&self) -> &Cluster {
        self.cluster.wait_for_brokers(&[1, 2, 3]);
        self.cluster.wait_for_observers(&[1, 2, 3]);
        &self.cluster
    }

    /// Waits until all replicas of topics are in sync.
    fn in_sync(&self, topics: &[&str]) {
        self.healthy_cluster();
        for topic in topics {
            self.cluster
                .wait_for_topic(topic, "full ISRs", |partitions| {
                    partitions.iter().all(|p| p.isr.len() == p.replicas.len())
                });
        }
    }

    /// Stops a topic's producer, and checks that every acknowledged record is present exactly once
    /// and in order.
    fn assert_nothing_lost(&self, topic: &str) {
        let outcome = self
            .cluster
            .admin("produce_stop", json!({ "topic": topic }));
        for what in ["missing", "twice", "out_of_order"] {
            assert_eq!(outcome[what], 0, "{topic}: {outcome}");
        }
        assert!(
            outcome["acknowledged"].as_u64() > Some(0),
            "{topic}: {outcome}"
        );
        assert_eq!(
            outcome["read"], outcome["acknowledged"],
            "{topic}: {outcome}"
        );
    }

    /// An unused topic name.
    fn topic(&mut self, name: &str) -> String {
        self.topics += 1;
        format!("{name}-{}", self.topics)
    }

    /// Restarts the controller with this run's implementation and the suite's settings.
    fn restart_controller(&self) {
        self.cluster.kill(CONTROLLER);
        self.start_controller_with(SESSION_MS, GRACE_MS);
    }

    /// Kills the controller, and starts it with a different session timeout and a different grace
    /// period for disconnected brokers.
    fn restart_controller_with(&self, session_ms: &str, grace_ms: &str) {
        self.cluster.kill(CONTROLLER);
        self.start_controller_with(session_ms, grace_ms);
    }

    fn start_controller_with(&self, session_ms: &str, grace_ms: &str) {
        let set = |key, value| self.cluster.set_property(CONTROLLER, key, value);
        set("broker.session.timeout.ms", session_ms);
        set("klamm.broker.connection.loss.grace.ms", grace_ms);
        self.cluster.restart_as(CONTROLLER, self.program.clone());
    }
}

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// A grace period, so that a broker is fenced early even before its listener has been validated.
const GRACE_MS: &str = "300";

/// The controller implementation to test.
fn program() -> Program {
    match std::env::var("KLAMM_CONTROLLER").as_deref() {
        Ok("apache") => Program::Apache,
        _ => Program::Klamm(klamm_harness::binary().to_owned()),
    }
}

fn main() -> ExitCode {
    let mut tests = vec![
        Test("format::records_match_apache_kafka", format::records),
        Test(
            "format::tools_read_what_klamm_writes",
            format::read_by_tools,
        ),
        Test("brokers::are_registered_and_unfenced", brokers::in_service),
        Test("brokers::are_quorum_observers_without_lag", brokers::quorum),
        Test(
            "changes::topic_is_created_expanded_and_deleted",
            changes::topics,
        ),
        Test("changes::configs_are_set_and_deleted", changes::configs),
        Test(
            "changes::feature_is_disabled_and_enabled",
            changes::features,
        ),
        Test(
            "acls::controller_authorizes_forwarded_requests",
            acls::through_brokers,
        ),
        Test(
            "reassignments::generated_plan_completes",
            reassignments::executed,
        ),
        Test(
            "reassignments::cancellation_restores_the_replicas",
            reassignments::cancelled,
        ),
        Test(
            "directly::tools_work_with_bootstrap_controller",
            directly::by_tools,
        ),
        Test(
            "elections::every_tool_elects_the_preferred_leader",
            elections::by_every_tool,
        ),
        Test(
            "elections::lose_no_records_while_a_client_produces",
            elections::producing,
        ),
        Test(
            "clients::transactions_survive_a_killed_broker",
            clients::transactions,
        ),
        Test("files::are_read_by_tools", files::read_by_tools),
        Test("files::snapshots_are_read_by_tools", files::snapshots),
        Test(
            "gauges::match_the_cluster_state",
            gauges::match_the_cluster_state,
        ),
        Test(
            "durability::acknowledged_changes_survive_a_controller_kill",
            durability::killed,
        ),
        Test(
            "durability::topics_survive_a_controller_kill",
            durability::killed_after_topics,
        ),
        Test(
            "moves::controlled_shutdown_moves_leadership_before_fencing",
            moves::controlled_shutdown,
        ),
        Test(
            "directories::failure_moves_only_the_leaders_in_that_directory",
            directories::one_fails,
        ),
    ];
    if program() != Program::Apache {
        // Apache Kafka's controller always waits for session expiry, so these apply only to klamm.
        tests.extend([
            Test(
                "failover::dropped_connections_do_not_fence",
                failover::dropped_connections,
            ),
            Test(
                "failover::controller_restart_fences_no_broker",
                failover::controller_restart,
            ),
            Test(
                "failover::killed_broker_is_fenced_early_and_rejoins",
                failover::killed_and_back,
            ),
            Test(
                "failover::new_incarnation_registers_immediately",
                failover::new_incarnation,
            ),
            Test(
                "failover::unclean_election_waits_for_session_expiry",
                failover::unclean_election_waits_for_session_expiry,
            ),
            // Apache Kafka's controller rejects changes with this many records.
            Test(
                "transactions::large_topic_is_created_atomically",
                transactions::large_topic,
            ),
        ]);
    }
    // The `migration` suite has a takeover in its short form.
    if klamm_harness::is_full() {
        tests.push(Test(
            "takeover::preserves_metadata_in_both_directions",
            takeover::in_both_directions,
        ));
    }
    tests.extend([
        Test(
            "moves::fourth_broker_is_added_drained_and_unregistered",
            moves::fourth_broker,
        ),
        Test(
            "clients::background_producer_loses_no_records",
            clients::background_producer,
        ),
        // These run last, because they replace the cluster.
        Test("voters::dynamic_quorum", voters::dynamic),
        Test("voters::static_quorum", voters::configured),
        Test(
            "tokens::require_an_authenticated_principal",
            tokens::allowed,
        ),
        Test(
            "oldest::failover_works_at_metadata_version_4_0",
            oldest::smoke,
        ),
    ]);
    klamm_harness::run("quorum", &tests, Context::start)
}
