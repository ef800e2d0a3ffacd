//! When klamm fences earlier than Apache Kafka's controller, and when it must not.
//!
//! Sessions are so long here that session expiry cannot explain an earlier event, so no test
//! depends on the machine's speed.

use klamm_harness::java::json;
use klamm_harness::{Cluster, MetadataRecord};

use crate::tools::tool;
use crate::{CONTROLLER, Context, SESSION_MS};

/// Longer than the suite.
const ENDLESS_MS: &str = "3600000";
/// Longer than a broker needs to reconnect on any test machine.
const PATIENT_MS: &str = "60000";
/// Ten times as long as a broker needs to reconnect while twenty processes compete for the CPU.
const SHORT_MS: &str = "3000";
/// The number of times that connections are dropped. The brokers reconnect in between.
const CUTS: usize = 5;

/// Repeatedly drops all connections of live brokers. None is fenced, either immediately or after
/// the grace period.
pub(crate) fn dropped_connections(context: &mut Context) {
    context.restart_controller_with(ENDLESS_MS, SHORT_MS);
    let cluster = context.healthy_cluster();
    let from = cluster.metadata_end();
    for _ in 0..CUTS {
        let (_, before) = cluster.proxy().connections();
        cluster.proxy().cut();
        // Each of the three brokers has one connection for fetches and one for heartbeats.
        cluster.wait("the brokers to reconnect", || {
            cluster.proxy().connections().1 >= before + 6
        });
    }
    outlast_grace_period(cluster, SHORT_MS);
    assert_eq!(fenced(cluster, from), [0; 0]);
    assert_usable(context);
}

/// A newly started controller has seen no connections yet, so it does not fence brokers that cannot
/// reach it for longer than the grace period.
pub(crate) fn controller_restart(context: &mut Context) {
    let cluster = context.healthy_cluster();
    cluster.kill(CONTROLLER);
    cluster.proxy().close();
    let from = cluster.metadata_end();
    context.start_controller_with(ENDLESS_MS, "1");
    outlast_grace_period(cluster, "1");
    assert_eq!(fenced(cluster, from), [0; 0]);
    cluster.proxy().open();
    // With such a short grace period, a broker that opens its two connections in sequence may
    // briefly have neither. Restore the long grace period before the brokers connect.
    context.restart_controller_with(ENDLESS_MS, PATIENT_MS);
    assert_eq!(cluster.active_controller(), CONTROLLER);
    assert_usable(context);
    assert_eq!(fenced(&context.cluster, from), [0; 0]);
}

/// Waits until the timestamps in the metadata log show that the controller has run for longer than
/// the grace period and the reconnect backoff.
fn outlast_grace_period(cluster: &Cluster, grace_ms: &str) {
    let from = cluster.metadata_end();
    cluster.wait("the grace period to pass", || {
        let records = cluster.metadata_since(from);
        let ends = records.first().zip(records.last());
        ends.is_some_and(|(first, last)| {
            last.time_ms - first.time_ms > grace_ms.parse::<i64>().unwrap() + 1_000
        })
    });
}

/// A killed broker loses leadership long before its session expires. Its next incarnation registers
/// immediately, and again leads the partitions that no other replica could lead without data loss.
pub(crate) fn killed_and_back(context: &mut Context) {
    let names = [0; 2].map(|_| context.topic("failover"));
    let [clean, unclean] = &names;
    context.restart_controller_with(ENDLESS_MS, "300");
    let behind = OutOfSync::create(context, unclean);
    let cluster = context.healthy_cluster();
    cluster.create_topic(clean, &[&[1, 2, 3]], &[]);
    cluster.admin("produce_start", json!({ "topic": clean }));
    cluster.kill(1);
    cluster.wait_for_topic(clean, "a new leader", |p| [2, 3].contains(&p[0].leader));
    cluster.wait_for_topic(unclean, "no leader", |p| p[0].leader == -1);
    // Periodic unclean elections run every second here, and must elect no leader. The test does not
    // request one with Apache Kafka's tool, because an explicit unclean election always proceeds.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(cluster.partitions(unclean)[0].leader, -1);
    cluster.restart(1);
    cluster.wait_for_topic(unclean, "its old leader", |p| p[0].leader == 1);
    behind.catch_up(context);
    // No acknowledged record was lost, so no offset decreased.
    context.assert_nothing_lost(unclean);
    context.in_sync(&[clean]);
    context.assert_nothing_lost(clean);
}

/// A broker's new incarnation does not wait for the previous session to expire. That session ends
/// with its connections, whether the controller saw them close or has not seen them since it
/// started.
pub(crate) fn new_incarnation(context: &mut Context) {
    const ID: i32 = 1;
    context.restart_controller_with(ENDLESS_MS, ENDLESS_MS);
    for controller_too in [false, true] {
        let cluster = context.healthy_cluster();
        let from = cluster.metadata_end();
        cluster.kill(ID as u32);
        if controller_too {
            context.restart_controller_with(ENDLESS_MS, ENDLESS_MS);
        }
        cluster.restart(ID as u32);
        cluster.wait("the new incarnation to be unfenced", || {
            let records = cluster.metadata_since(from);
            let registered = records.iter().position(|record| record.registers(ID));
            registered.is_some_and(|at| records[at..].iter().any(|record| record.unfences(ID)))
        });
    }
    context.restart_controller();
    assert_usable(context);
}

/// If the broker does not return, an unclean election takes place where it is enabled, but not
/// before the session would have expired.
pub(crate) fn unclean_election_waits_for_session_expiry(context: &mut Context) {
    let name = context.topic("failover");
    context.restart_controller_with(SESSION_MS, "300");
    let behind = OutOfSync::create(context, &name);
    let cluster = context.healthy_cluster();
    let from = cluster.metadata_end();
    cluster.kill(1);
    cluster.wait_for_topic(&name, "an unclean leader", |p| p[0].leader == 2);
    let id = cluster.topic_id(&name);
    let records = cluster.metadata_since(from);
    let fenced = records.iter().find(|record| record.fences(1)).unwrap();
    let elected = |record: &&MetadataRecord| record.new_leader(&id) == Some(2);
    let elected = records.iter().find(elected).unwrap();
    let waited = elected.time_ms - fenced.time_ms;
    // Record timestamps and timers use different clocks, which may differ by a millisecond.
    assert!(
        waited + 1 >= SESSION_MS.parse().unwrap(),
        "the unclean election came {waited} ms after fencing, within the session timeout"
    );
    cluster.restart(1);
    // The unclean election discarded the records that only broker 1 had, so acknowledged records
    // are not checked.
    behind.catch_up(context);
    cluster.admin("produce_stop", json!({ "topic": name }));
    context.restart_controller();
}

/// Creates a partition with replicas 2 and 1, led by 1, while 2 is unfenced but lagging and a
/// client produces.
///
/// The leader throttle holds 2 back. It is in effect before the topic is created, whereas a
/// follower throttle takes effect some time after startup.
struct OutOfSync<'a>(&'a str);

impl<'a> OutOfSync<'a> {
    const LEADER: [&'static str; 4] = ["--entity-type", "brokers", "--entity-name", "1"];
    const RATE: &'static str = "leader.replication.throttled.rate";

    fn create(context: &Context, name: &'a str) -> Self {
        let cluster = context.healthy_cluster();
        let rate = format!("{}=1", Self::RATE);
        let throttle = ["--alter", "--add-config", &rate];
        let of_leader = [&throttle[..], &Self::LEADER].concat();
        tool(cluster, "ConfigCommand", &of_leader);
        let configs = [
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "1"),
            ("leader.replication.throttled.replicas", "*"),
        ];
        cluster.create_topic(name, &[&[2, 1]], &configs);
        cluster.kill(2);
        cluster.wait_for_topic(name, "1 alone", |p| p[0].leader == 1 && p[0].isr == [1]);
        let topic = json!({ "topic": name });
        let run = json!({ "topic": name, "bytes": 2_000 });
        cluster.admin("produce_start", run);
        let count = || {
            cluster
                .admin("produce_count", topic.clone())
                .as_u64()
                .unwrap()
        };
        // More than the one response that a follower gets before it is throttled.
        cluster.wait("records", || count() > 1_500);
        cluster.restart(2);
        context.healthy_cluster();
        let before = count();
        cluster.wait("records", || count() > before + 500);
        let partitions = cluster.partitions(name);
        assert_eq!(partitions[0].isr, [1], "broker 2 must be out of sync");
        Self(name)
    }

    /// Removes the throttle, and waits until both replicas are in sync.
    fn catch_up(self, context: &Context) {
        let cluster = context.healthy_cluster();
        let free = ["--alter", "--delete-config", Self::RATE];
        let of_leader = [&free[..], &Self::LEADER].concat();
        tool(cluster, "ConfigCommand", &of_leader);
        context.in_sync(&[self.0]);
    }
}

/// The brokers that were fenced since an offset.
fn fenced(cluster: &Cluster, from: i64) -> Vec<i64> {
    let records = cluster.metadata_since(from);
    let fenced = |record: &MetadataRecord| (1..=3).find(|id| record.fences(*id));
    records.iter().filter_map(fenced).map(i64::from).collect()
}

/// Checks that the controller accepts changes, and that the brokers apply them.
fn assert_usable(context: &mut Context) {
    let name = context.topic("failover");
    context
        .healthy_cluster()
        .create_topic(&name, &[&[1, 2, 3]], &[]);
}
