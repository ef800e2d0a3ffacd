//! Leadership changes when metadata is misleading: dead, hung or stale brokers, and unauthorized
//! topics.

use std::time::Instant;

use klamm_client::leadership::{Outcome, observe};
use klamm_client::{ConfigResource, TopicSelection};
use klamm_metadata::{Operation, PatternType, Permission, ResourceType};
use klamm_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use klamm_protocol::messages::unregister_broker::UnregisterBrokerRequest;

use super::*;

/// The controller does not fence a failed broker during the test.
pub(super) const NO_FENCING: &[(&str, &str)] = &[
    ("klamm.broker.connection.loss.grace.ms", "0"),
    ("broker.session.timeout.ms", "600000"),
];

impl Fixture {
    /// Returns the leaders of `t` in one broker's own metadata.
    pub(super) async fn leaders_at(&self, broker: i32) -> Vec<i32> {
        let admin = Admin::connect(config(&self.address(broker))).await.unwrap();
        let cluster = observe(&admin, &TopicSelection::All).await.unwrap();
        let partitions = cluster.topics["t"].partitions.iter();
        partitions.map(|p| p.leader.unwrap().0).collect()
    }

    pub(super) fn address(&self, broker: i32) -> String {
        let mut brokers = self.cluster.brokers();
        let (_, address) = brokers.find(|(id, _)| id.0 == broker).unwrap();
        address.unwrap().to_string()
    }

    /// Allows this client everything on a resource except `operation`.
    pub(super) async fn deny(&self, resource: ResourceType, name: &str, operation: Operation) {
        let acls = [
            (Operation::All, Permission::Allow),
            (operation, Permission::Deny),
        ];
        let creations = acls.map(|(operation, permission)| AclCreation {
            resource_type: resource.to_wire(),
            resource_name: name.to_owned().into(),
            resource_pattern_type: PatternType::Literal.to_wire(),
            principal: "User:ANONYMOUS".into(),
            host: "*".into(),
            operation: operation.to_wire(),
            permission_type: permission.to_wire(),
            ..Default::default()
        });
        let request = CreateAclsRequest {
            creations: creations.into(),
            ..Default::default()
        };
        let response = klamm_testkit::call(&self.address(2).parse().unwrap(), &request).await;
        assert!(response.results.iter().all(|result| result.error_code == 0));
        // Brokers apply metadata in order.
        self.create(&format!("after-{name}"), &[&[2]]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_commands_do_not_elect_a_dead_broker_that_is_not_yet_fenced() {
    let lists = [[1, 2, 3].as_slice(), &[2, 1, 3], &[3, 2, 1]].repeat(2);
    let mut f = Fixture::with(&lists, NO_FENCING).await;
    f.run("drain 1 --plan @p").await;
    f.reassign(2, &[1, 3, 2]).await;
    let snapshot = usable_cluster(&f.admin).await;
    let before = f.leaders_at(3).await;
    f.cluster.kill_broker(BrokerId(1)).await.unwrap();

    for command in [
        "restore @p --wait 0s",
        "transfer --topic t --partition 0 --to 1",
    ] {
        f.expect(command, 1, "skipped: broker 1 is silent").await;
    }
    let elect = "elect --election-type preferred --all-topic-partitions --batch-size 5";
    f.expect(
        &format!("{elect} --stop-if-degraded"),
        1,
        "broker 1 is not fenced",
    )
    .await;

    let mut plan = klamm_plan::transfer_partitions(&snapshot, "t", [0], BrokerId(1)).unwrap();
    plan.begin_apply(&snapshot).unwrap();
    let outdated = klamm_plan::View::new(snapshot);
    let read_at = Instant::now() - std::time::Duration::from_secs(1);
    let mut executor = Executor::with_view(&f.admin, plan, outdated, read_at);
    let error = executor.run(Default::default(), |_| {}).await.unwrap_err();
    assert!(
        error.to_string().contains("broker 1 is not fenced"),
        "{error}"
    );
    assert_eq!(f.leaders_at(3).await, before);

    f.run("drain 2 --plan @q").await;
    assert_eq!(f.leaders_at(3).await, [3; 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_election_reports_a_faulty_preferred_leader() {
    let mut f = Fixture::with(SKEWED, NO_FENCING).await;
    let elect = "elect --election-type preferred --all-topic-partitions --strict";
    f.run(elect).await;
    f.cluster.kill_broker(BrokerId(1)).await.unwrap();
    f.expect(elect, 1, "broker 1 is not fenced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_drain_completes_if_the_drained_broker_hangs_midway() {
    let mut f = Fixture::with(SKEWED, NO_FENCING).await;
    let child = f
        .start_until("drain 1 --plan @p --batch-size 6 --pause 2s", "wave 1 of")
        .await;
    signal(&child, Signal::STOP);
    f.cluster.pause_broker(BrokerId(1)).unwrap();
    signal(&child, Signal::CONT);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(finished.stderr.contains("not verified"), "{finished}");
    assert!(!f.leaders_at(3).await.contains(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_uses_the_current_assignment_if_the_bootstrap_broker_has_stale_metadata() {
    let mut f = Fixture::with(&[&[2, 1, 3], &[1, 3, 2]], NO_FENCING).await;
    f.cluster
        .part(BrokerId(3), EmbeddedCluster::CONTROLLER)
        .unwrap();
    let admin = Admin::connect(config(&f.address(1))).await.unwrap();
    let change = [(TopicPartition::new("t", 0), Some(ids(&[1])))].into();
    let shrunk = admin.alter_partition_reassignments(&change, Default::default());
    assert!(shrunk.await.unwrap().values().all(Result::is_ok));

    let drain = format!("drain 1 --plan @p --bootstrap-server {}", f.address(3));
    let finished = klamm(&f.expand(&drain)).await;
    let is_refused = finished
        .stdout
        .contains("all replicas are on drained brokers");
    assert!(finished.code == Some(1) && is_refused, "{finished}");
    assert_eq!(f.leaders_at(2).await, [1, 2], "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_includes_a_topic_that_is_created_during_the_drain() {
    let f = Fixture::new(SKEWED).await;
    f.create("single", &[&[1]]).await;
    let drain = "drain 1 --plan @p --exclude-topic sing*";
    let line = format!("{drain} --batch-size 4 --pause 3s");
    let child = f.start_until(&line, "wave 1 of").await;
    signal(&child, Signal::STOP);
    f.create("new", &[&[1, 2, 3]]).await;
    signal(&child, Signal::CONT);

    let finished = finish(child).await;
    let is_drained = finished.code == Some(0) && finished.to_string().contains("new-0");
    assert!(is_drained, "{finished}");
    f.run("restore @p").await;

    let view = read_view(&f.admin, Default::default()).await.unwrap();
    let dir = &view.brokers[&BrokerId(1)].log_dirs.as_ref().unwrap()[0].path;
    f.expect(
        &format!("{drain} --log-dir /other"),
        1,
        &format!("use one of {dir}"),
    )
    .await;
    f.expect(
        &format!("{drain} 2 --log-dir {dir}"),
        2,
        "exactly one broker",
    )
    .await;
    f.run(&format!("{drain} --log-dir {dir}/")).await;
    assert_eq!(f.counts().await[0], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_and_restore_report_missing_acl_permissions() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let properties = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let f = Fixture::with(EVEN, &properties).await;
    f.create("secret", &[&[1, 2]]).await;
    f.deny(ResourceType::Topic, "secret", Operation::Describe)
        .await;
    let hidden = r#""still_leading":[{"topic":"secret","partition":0,"broker":1,"hidden":true}]"#;
    f.expect("drain 1 --plan @p --output json", 1, hidden).await;
    assert_eq!(f.counts().await, [0, 3, 3]);
    f.run("drain 1 --plan @p --exclude-topic secret").await;

    f.deny(ResourceType::Cluster, "kafka-cluster", Operation::Alter)
        .await;
    let report = f.expect("restore @p", 1, "with ALTER on the cluster").await;
    assert!(
        report.contains("2 failed, 2 pending") && !report.contains("unknown"),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn throttles_of_a_hidden_topic_are_found() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let properties = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let f = Fixture::with(EVEN, &properties).await;
    f.create("secret", &[&[1, 2]]).await;
    let list = "leader.replication.throttled.replicas";
    f.set_config(ConfigResource::topic("secret"), list, "0:1")
        .await;
    f.deny(ResourceType::Topic, "secret", Operation::Describe)
        .await;

    let dry_run = "reassignments --clear-throttles --dry-run";
    f.expect(dry_run, 0, &format!("{list}=[0:1]")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfer_of_an_offline_partition_suggests_the_recover_command() {
    let mut f = Fixture::new(&[&[1, 2]]).await;
    f.kill(2).await;
    f.kill(1).await;
    f.expect(
        "transfer --topic t --partition 0 --to 2",
        1,
        "klamm recover",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_predicts_reassignments_that_the_controller_will_reject() {
    let mut f = Fixture::new(&[&[1, 2], &[1, 3]]).await;
    let mut view = read_view(&f.admin, Default::default()).await.unwrap();
    let cordoned = view.brokers.get_mut(&BrokerId(3)).unwrap();
    cordoned.log_dirs.as_mut().unwrap()[0].is_cordoned = true;
    let plan = klamm_plan::drain(&view.cluster, &[BrokerId(1)].into(), &[].into(), None).unwrap();
    let outcomes = Executor::with_view(&f.admin, plan, view, Instant::now())
        .forecast(&Default::default())
        .outcomes;
    let [Outcome::Changed, Outcome::Failed(error)] = &outcomes[..] else {
        panic!("{outcomes:?}");
    };
    assert!(
        error.to_string().contains("broker 3 is cordoned"),
        "{error}"
    );

    f.create("wide", &[&[1, 2, 3]]).await;
    f.kill(3).await;
    let drain = "drain 1 --topic wide --plan @p";
    f.expect(&format!("{drain} --dry-run"), 0, "1 partition would change")
        .await;
    let request = UnregisterBrokerRequest {
        broker_id: 3,
        ..Default::default()
    };
    klamm_testkit::call(&f.address(1).parse().unwrap(), &request).await;
    f.create("later", &[&[1]]).await;
    f.expect(
        &format!("{drain} --dry-run"),
        0,
        "broker 3 is not registered",
    )
    .await;
    f.expect(drain, 1, "first reassign its replicas").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_of_a_dead_broker_passes_over_a_successor_that_would_delete_records() {
    let mut f = Fixture::with(&[&[1, 2, 3][..]; 4], NO_FENCING).await;
    let second = klamm_client::ConfigResource::broker(BrokerId(2));
    f.set_config(second, "log.retention.ms", "3600000").await;
    f.cluster.kill_broker(BrokerId(1)).await.unwrap();

    f.expect("drain 1", 0, "broker 2 would delete records")
        .await;
    assert_eq!(f.leaders_at(3).await, [3; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_drain_prints_its_restore() {
    let f = Fixture::with(&[&[1, 2]], &[]).await;
    f.create("solo", &[&[1]]).await;
    f.expect("drain 1", 1, "klamm restore 1 --wait 10m").await;
}
