//! A roll that continues after the restart of its first node.

use klamm_client::leadership::plan::{self, PlanError, RollNode, RollPhase, RollPlan};
use klamm_client::leadership::{
    LeadershipError, Roll, RollChoice, RollFile, RollOptions, RollPart, StopCause, WaitReason,
    Waiver,
};
use klamm_protocol::SmallString;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use klamm_protocol::messages::describe_quorum::Listener;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use tokio::time::sleep;

use super::*;

const WAIT: Duration = Duration::from_secs(100);

struct Fixture {
    admin: Admin,
    options: RollOptions,
    plan: RollPlan,
    /// The advice of the last run.
    choices: Vec<RollChoice>,
    waiver: Option<Waiver>,
}

impl Fixture {
    /// A roll that has stopped after the old process of `node` ended.
    async fn new(cluster: &Cluster, node: i32) -> Self {
        for server in &cluster.brokers {
            server.on(|_, _: ElectLeadersRequest| Reply::Answer(Default::default()));
            server.on(|_, _: AlterPartitionReassignmentsRequest| Reply::Answer(Default::default()));
        }
        let mut options = RollOptions::default();
        options.nodes.insert(BrokerId(node));
        options.settle = Duration::ZERO;
        options.wait = WAIT;
        let mut plan = RollPlan::new(&view(cluster).await, &options.nodes, false, None).unwrap();
        plan.nodes[0].enter(RollPhase::Starting);
        let admin = cluster.admin().await;
        Self {
            admin,
            options,
            plan,
            choices: Vec::new(),
            waiver: None,
        }
    }

    fn node(&mut self) -> &mut RollNode {
        &mut self.plan.nodes[0]
    }

    /// Continues the roll, and returns why it has stopped.
    async fn run(&mut self) -> Option<StopCause> {
        self.run_verified(|| async { Ok(()) }).await
    }

    async fn run_verified<V>(&mut self, verify: impl Fn() -> V) -> Option<StopCause>
    where
        V: Future<Output = Result<(), String>>,
    {
        let dir = tempfile::tempdir().unwrap();
        let mut file = RollFile::open(dir.path().join("roll.json")).unwrap();
        let roll = Roll::plan(
            &self.admin,
            self.options.clone(),
            |_| true,
            Some(&self.plan),
        );
        let mut roll = roll.await.unwrap();
        let restart = |_: &_| async { panic!("no node may restart") };
        let result = roll
            .run_verified(&mut file, restart, |_| verify(), |_| {})
            .await;
        assert_eq!(result.is_err(), roll.stop_cause().is_some(), "{result:?}");
        self.plan = roll.current_plan().clone();
        self.choices = roll.advice().choices;
        self.waiver = roll.advice().waiver;
        roll.stop_cause().cloned()
    }
}

/// A cluster whose broker 2 responds to ListGroups with `code` for `duration`.
fn with_coordinator(code: ErrorCode, duration: Duration) -> Cluster {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("__consumer_offsets", [2]);
    let started = Instant::now();
    for id in 1..=3 {
        set_logs(&cluster, id, &["t", "__consumer_offsets"]);
        cluster.broker(id).on(move |_, _: ListGroupsRequest| {
            let fails = id == 2 && started.elapsed() < duration;
            // A busy coordinator may also drop requests.
            if fails && (10..20).contains(&started.elapsed().as_secs()) {
                return Reply::Close;
            }
            Reply::Answer(ListGroupsResponse {
                error_code: if fails { code.0 } else { 0 },
                ..Default::default()
            })
        });
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn step_waits_for_a_loading_coordinator() {
    let expired = StopCause::Expired(WaitReason::Coordinator);
    for (load_time, expected) in [(WAIT / 2, None), (2 * WAIT, Some(expired))] {
        let started = Instant::now();
        let cluster = with_coordinator(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, load_time);
        let mut f = Fixture::new(&cluster, 3).await;
        assert_eq!(f.run().await, expected);
        assert!(started.elapsed() >= load_time.min(WAIT));
        // A failure would drain the broker, and so start the load again.
        assert_eq!(f.node().failure, None);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_coordinator_is_missing_evidence() {
    let cluster = with_coordinator(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, WAIT);
    let mut f = Fixture::new(&cluster, 3).await;
    assert_eq!(f.run().await, None);
    let subject = "that broker 2 has loaded its consumer groups";
    assert!(
        f.plan
            .unverified()
            .any(|item| item.subject.to_string() == subject)
    );
}

#[tokio::test(start_paused = true)]
async fn fault_during_the_last_verification_stops_the_roll() {
    // On a large cluster, only a complete read shows a partition without a replica on broker 3.
    for (scale, duration) in [(1, 2 * SECOND), (100_000, Duration::ZERO)] {
        let (cluster, admin) = large::displaced(scale).await;
        let verify = || async {
            sleep(duration).await;
            large::set_isr(&cluster, 5, &[1]);
            Ok(())
        };
        let mut f = Fixture::new(&cluster, 3).await;
        f.admin = admin;
        let cause = f.run_verified(verify).await;
        assert_eq!(
            cause,
            Some(StopCause::Expired(WaitReason::Degraded)),
            "scale {scale}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn verification_that_outlasts_the_wait_stops_the_roll() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    let started = Instant::now();

    let run = tokio::time::timeout(2 * WAIT, f.run_verified(std::future::pending));
    assert_eq!(run.await, Ok(Some(StopCause::Verification)));
    assert!(started.elapsed() >= WAIT);
}

#[tokio::test(start_paused = true)]
async fn hung_leader_that_is_alone_in_its_isr_fails_before_the_wait_expires() {
    use super::evidence::End::{Level, Stuck};

    let cluster = evidence::replicating(&[(1, &[1], [Level, Stuck, Stuck])]);
    let mut f = Fixture::new(&cluster, 1).await;
    let started = Instant::now();

    assert_eq!(f.run().await, Some(StopCause::NotReplicating));
    assert!(started.elapsed() < WAIT);
}

#[tokio::test(start_paused = true)]
async fn isr_that_flaps_within_one_view_never_settles() {
    // Broker 2 has restarted itself, or is a bystander. A pause within the ISR is harmless.
    for (restarted, leaves_isr) in [(2, true), (3, true), (2, false), (3, false)] {
        let cluster = healthy(&modern(), 1);
        let mut f = Fixture::new(&cluster, restarted).await;
        f.options.settle = 10 * SECOND;

        let (cause, ()) = tokio::join!(f.run(), check::fetch_in_bursts(&cluster, leaves_isr));
        assert_eq!(cause.is_some(), leaves_isr, "node {restarted}: {cause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn voter_with_a_closed_port_has_not_started() {
    let cluster = healthy(&modern(), 1);
    let voter = Node {
        node_id: 8,
        listeners: vec![Listener {
            name: "CONTROLLER".into(),
            host: "closed".into(),
            port: 9093,
            ..Default::default()
        }],
        ..Default::default()
    };
    set_quorum_with_endpoints(&cluster, &[], &[voter]);
    let mut f = Fixture::new(&cluster, 8).await;
    f.node().is_reachable = true;
    assert_eq!(
        f.run().await,
        Some(StopCause::Expired(WaitReason::NotInSync))
    );
}

#[tokio::test(start_paused = true)]
async fn hidden_broker_is_drained_before_the_wait_expires() {
    let unreachable: fn(&Cluster) = |it| it.network.remove(&broker(2));
    let unlisted: fn(&Cluster) = |it| drop(it.metadata().brokers.remove(1));
    for hide in [unreachable, unlisted] {
        let cluster = healthy(&modern(), 1);
        cluster.metadata().topics[0].partitions[0].replica_nodes = [2, 1].into_iter().collect();
        let mut f = Fixture::new(&cluster, 2).await;
        f.node().is_reachable = true;
        hide(&cluster);
        f.admin = cluster.admin().await;
        assert_eq!(f.run().await, Some(StopCause::NodeFailed));
        assert_eq!(f.plan.drained(), [BrokerId(2)].into());
    }
}

#[tokio::test(start_paused = true)]
async fn foreign_drain_of_a_failed_broker_is_missing_evidence() {
    for led_nothing in [false, true] {
        let cluster = healthy(&modern(), 1);
        let mut f = Fixture::new(&cluster, 2).await;
        f.node().fail("its test failed".to_owned());
        f.node().led_nothing = led_nothing;
        assert_eq!(f.run().await, None);
        let is_named = f
            .plan
            .unverified()
            .any(|it| it.reason.contains("drained outside"));
        assert_eq!(is_named, !led_nothing);
    }
}

#[tokio::test(start_paused = true)]
async fn verified_follower_is_not_blamed_for_its_lag() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 2).await;
    f.node().enter(RollPhase::Verified);
    f.options.part = RollPart::Before(BrokerId(3));
    large::set_isr(&cluster, 0, &[1]);
    assert_eq!(
        f.run().await,
        Some(StopCause::Expired(WaitReason::NotInSync))
    );
    assert_eq!(f.node().failure, None);
}

#[tokio::test(start_paused = true)]
async fn advice_continues_after_a_crash_between_halves() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 2).await;
    f.node().enter(RollPhase::Verified);
    f.options.part = RollPart::Before(BrokerId(3));
    let running = cluster.metadata().clone();
    cluster.metadata().brokers.remove(1);
    large::set_isr(&cluster, 0, &[1]);
    assert!(f.run().await.is_some() && f.node().failure.is_some());

    *cluster.metadata() = running;
    let stopped = f.options.clone();
    for choice in &f.choices {
        let options = choice.options(&stopped).unwrap();
        let roll = Roll::plan(&f.admin, options, |_| true, Some(&f.plan)).await;
        assert!(roll.is_ok(), "{choice:?} is refused");
    }
    for options in [f.choices[0].options(&stopped).unwrap(), stopped] {
        f.options = options;
        assert_eq!(f.run().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn isr_may_shrink_under_a_leader_that_awaits_its_revert() {
    let degraded = StopCause::Expired(WaitReason::Degraded);
    for (is_revert, expected) in [(true, None), (false, Some(degraded))] {
        let cluster = healthy(&modern(), 1);
        let mut f = Fixture::new(&cluster, 3).await;
        let (leader, view) = (BrokerId(1), view(&cluster).await);
        f.plan = RollPlan::new(&view, &[leader].into(), false, Some(&f.plan)).unwrap();
        for node in &mut f.plan.nodes {
            node.enter(RollPhase::Starting);
            node.requested_at_ms = Some(1);
        }
        match is_revert {
            true => f.plan.revert(leader).unwrap(),
            false => f.plan.repeat(leader).unwrap(),
        }
        (f.options.part, f.options.settle) = (RollPart::After(BrokerId(3)), 10 * SECOND);
        let shrink = async {
            sleep(5 * SECOND).await;
            large::set_isr(&cluster, 0, &[1]);
        };
        assert_eq!(tokio::join!(f.run(), shrink).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn full_session_cache_proves_no_restart() {
    for is_full in [false, true] {
        let cluster = healthy(&modern(), 1);
        cluster.broker(3).on(move |_, request: FetchRequest| {
            let mut response = FetchResponse::default();
            match request.session_id {
                0 => response.session_id = i32::from(!is_full),
                _ => response.error_code = ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0,
            }
            Reply::Answer(response)
        });
        let mut f = Fixture::new(&cluster, 3).await;
        f.node().is_reachable = true;
        f.node().old_session = Some(7);
        assert_eq!(f.run().await, None);
        let subject = "that node 3 has a new process";
        assert_eq!(
            f.plan
                .unverified()
                .any(|item| item.subject.to_string() == subject),
            is_full
        );
    }
}

#[tokio::test(start_paused = true)]
async fn broker_lost_between_halves_delays_the_next_stop() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    f.node().enter(RollPhase::Verified);
    f.plan.listeners.record(BrokerId(2), Default::default());
    f.options.part = RollPart::Before(BrokerId(1));
    cluster.network.swallow(&broker(2));
    f.admin = cluster.admin().await;
    assert_eq!(
        f.run().await,
        Some(StopCause::Expired(WaitReason::UnsafeStop))
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_transient_error_is_retried() {
    for (code, is_permanent) in [
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, true),
        (ErrorCode::POLICY_VIOLATION, true),
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, true),
        (ErrorCode::UNSUPPORTED_VERSION, true),
        (ErrorCode::NOT_CONTROLLER, false),
        (ErrorCode::UNKNOWN_SERVER_ERROR, false),
    ] {
        let cluster = healthy(&modern(), 1);
        let f = Fixture::new(&cluster, 1).await;
        for server in &cluster.brokers {
            server.on(move |_, _: AlterPartitionReassignmentsRequest| {
                Reply::Answer(AlterPartitionReassignmentsResponse {
                    error_code: code.0,
                    ..Default::default()
                })
            });
        }
        let dir = tempfile::tempdir().unwrap();
        let mut file = RollFile::open(dir.path().join("roll.json")).unwrap();
        let mut roll = Roll::plan(&f.admin, f.options, |_| true, None)
            .await
            .unwrap();
        let started = Instant::now();
        let restart = |_: &_| async { panic!("no node may restart") };
        let error = roll.run(&mut file, restart, |_| {}).await.unwrap_err();
        assert!(error.to_string().contains(&code.to_string()), "{error}");
        assert_eq!(started.elapsed() < WAIT / 10, is_permanent, "{error}");

        // Without the permission, leadership could not return either.
        let is_rejection = is_permanent && code != ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        let expected = is_rejection.then_some(Waiver::NoDrain);
        assert_eq!(roll.advice().waiver, expected, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_probe_keeps_the_doubt_about_a_successor() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    f.node().enter(RollPhase::Verified);
    for id in 1..=3 {
        let mut listener = plan::Listener::default();
        listener.address = format!("external-{id}:9094");
        if id == 2 {
            let fault = plan::ListenerFault::Unreachable;
            listener.faults.insert(fault, "refused".to_owned());
        }
        let listeners = [("EXTERNAL".to_owned(), listener)].into();
        f.plan.listeners.record(BrokerId(id), listeners);
    }

    fail_settings(&cluster, 2, |keys| {
        keys.contains(&"listener.security.protocol.map".into())
    });

    f.options.part = RollPart::Before(BrokerId(1));
    assert_eq!(
        f.run().await,
        Some(StopCause::Expired(WaitReason::Listener))
    );
    assert_eq!(
        f.waiver,
        Some(Waiver::ExcludeListener("EXTERNAL".to_owned()))
    );
}

#[tokio::test(start_paused = true)]
async fn unreadable_node_that_finished_without_expectations_meets_none() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    f.options.nodes.insert(BrokerId(1));
    f.plan = RollPlan::new(&view(&cluster).await, &f.options.nodes, false, None).unwrap();
    let finished = f.node().id;
    f.node().enter(RollPhase::Verified);
    set_configs(
        &cluster,
        finished.0 as usize,
        Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    );

    let expectation = "min.insync.replicas=1".parse::<plan::Expectation>();
    f.options.expect = [expectation.unwrap()].into_iter().collect();
    let roll = Roll::plan(&f.admin, f.options, |_| true, Some(&f.plan)).await;
    let error = roll.map(drop).unwrap_err();
    assert!(
        matches!(error, LeadershipError::Plan(PlanError::Incomparable(id, _)) if id == finished),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn failing_read_refuses_a_restart_unless_the_broker_is_forced() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    f.node().enter(RollPhase::Waiting);
    f.options.part = RollPart::Before(BrokerId(3));
    fail_settings(&cluster, 3, <[_]>::is_empty);

    let expired = StopCause::Expired(WaitReason::Unreadable);
    assert_eq!(f.run().await, Some(expired));
    assert_eq!(f.waiver, Some(Waiver::ForceBroker(BrokerId(3))));

    f.options.forced_brokers.insert(BrokerId(3));
    let started = Instant::now();
    assert_eq!(f.run().await, None);
    assert!(started.elapsed() < WAIT / 10);
}

#[tokio::test(start_paused = true)]
async fn forcing_accepts_no_read_that_fails_since_the_restart() {
    let cluster = healthy(&modern(), 1);
    let mut f = Fixture::new(&cluster, 3).await;
    f.node().enter(RollPhase::Waiting);
    f.options.forced_brokers.insert(BrokerId(3));
    f.options.part = RollPart::Before(BrokerId(3));
    assert_eq!(f.run().await, None);

    fail_settings(&cluster, 3, <[_]>::is_empty);
    f.node().old_session = None;
    f.options.part = RollPart::After(BrokerId(3));
    let expired = StopCause::Expired(WaitReason::Comparison);
    assert_eq!(f.run().await, Some(expired));
    assert_eq!(f.waiver, None);
}

/// Makes broker `id` reject the requests whose keys match `is_failing`. One for all keys has none.
fn fail_settings(cluster: &Cluster, id: usize, is_failing: fn(&[SmallString]) -> bool) {
    cluster
        .broker(id)
        .on(move |_, request: DescribeConfigsRequest| {
            let results = request.resources.into_iter().map(|resource| {
                let fails = is_failing(resource.configuration_keys.as_deref().unwrap_or_default());
                let min_isr = DescribeConfigsResourceResult {
                    name: "min.insync.replicas".into(),
                    value: Some("1".into()),
                    ..Default::default()
                };
                DescribeConfigsResult {
                    error_code: i16::from(fails) * ErrorCode::INVALID_REQUEST.0,
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    configs: vec![min_isr],
                    ..Default::default()
                }
            });
            Reply::Answer(DescribeConfigsResponse {
                results: results.collect(),
                ..Default::default()
            })
        });
}
