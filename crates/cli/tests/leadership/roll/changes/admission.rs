//! Moves after broker 1 has returned, outside a roll, with a closed inter-broker port.

use klamm_client::ReplicaOffsetKind::LogEnd;
use klamm_client::TopicPartition;

use super::*;

const ELECT: &str = "klamm elect --election-type preferred --all-topic-partitions";
const PROPERTIES: &str = "inter.broker.listener.name=APP\nmin.insync.replicas=2";

impl Campaign {
    async fn restart_first(&mut self, admin: &Admin, change: Change) {
        self.stop_node(1, Signal::TERM).await;
        self.nodes.get_mut(&1).unwrap().change = change;
        self.start_node(1);
        eventually("whole ISRs", async || {
            let is_whole = |it: &Partition| it.isr.len() == 3 && it.leader != Some(BrokerId(1));
            partitions(admin).await.iter().all(is_whole).then_some(())
        })
        .await;
    }

    fn spawn(&self, line: &str) -> Child {
        let words = line.trim().strip_prefix("klamm ").unwrap();
        crate::support::start_with_env(words, self.dir.path(), &[])
    }

    /// Runs a command line, and returns its standard error.
    async fn expect(&self, line: &str, status: i32, text: &str) -> String {
        let finished = finish(self.spawn(line)).await;
        assert_eq!(finished.code, Some(status), "{line}\n{finished}");
        assert!(finished.to_string().contains(text), "{line}\n{finished}");
        finished.stderr
    }
}

fn printed_restore(text: &str) -> &str {
    let restore = text
        .lines()
        .find(|line| line.starts_with("    klamm restore"));
    restore.unwrap_or_else(|| panic!("{text}"))
}

async fn partitions(admin: &Admin) -> Vec<Partition> {
    usable_cluster(admin).await.topics["t"].partitions.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_broker_stays_drained_until_its_repair() {
    let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
    let (admin, servers) = (c.create_topic().await, c.servers());
    let before = partitions(&admin).await;
    c.restart_first(&admin, Change::ClosedPort).await;
    let elect = format!("{ELECT} --plan elect.json --output json --bootstrap-server {servers}");
    let commands = async {
        c.expect(&elect, 1, r#""broker":1,"result":"failed""#).await;
        let drained = partitions(&admin).await;
        assert!(drained.iter().all(|it| it.replicas[2] == BrokerId(1)));
        let text = c.expect(&elect, 1, r#""result":"drained""#).await;
        assert!(!text.contains("testing broker"), "{text}");

        let restore = printed_restore(&text);
        c.expect(restore, 1, "has taken the broker's trial back")
            .await;
        for partition in partitions(&admin).await {
            assert!(partition.is_led_by_preferred() && partition.isr.len() == 3);
            assert_ne!(partition.leader, Some(BrokerId(1)));
        }
        c.expect(&elect, 1, "the broker stays drained").await;

        c.restart_first(&admin, Change::None).await;
        c.expect(restore, 0, "testing broker 1").await;
        c.expect(&elect, 0, "").await;
    };
    let ((), failed_writes) = under_load(config(&servers), 3, commands).await;
    assert!(failed_writes.is_empty(), "{failed_writes:?}");
    assert_eq!(partitions(&admin).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn election_without_a_plan_drains_a_failed_broker() {
    let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
    let (admin, servers) = (c.create_topic().await, c.servers());
    let orders =
        async || Vec::from_iter(partitions(&admin).await.into_iter().map(|it| it.replicas));
    c.restart_first(&admin, Change::ClosedPort).await;
    let commands = async {
        let elect = format!("{ELECT} --bootstrap-server {servers}");
        c.expect(&elect, 1, "klamm restore 1 ").await;
        assert!(orders().await.iter().all(|order| order[2] == BrokerId(1)));
        c.expect(&elect, 1, "an earlier run has drained it").await;
    };
    let ((), failed_writes) = under_load(config(&servers), 3, commands).await;
    assert!(failed_writes.is_empty(), "{failed_writes:?}");
    assert_eq!(
        usable_cluster(&admin).await.leader_counts()[&BrokerId(1)],
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_election_leaves_the_broker_drained() {
    let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
    let (admin, servers) = (c.create_topic().await, c.servers());
    let before = partitions(&admin).await;
    c.restart_first(&admin, Change::ClosedPort).await;
    let elect = format!("{ELECT} --plan elect.json --bootstrap-server {servers}");
    let until = async |what, holds: &dyn Fn(&[Partition]) -> bool| {
        eventually(what, async || {
            holds(&partitions(&admin).await).then_some(())
        })
        .await;
    };
    let leads = |all: &[Partition]| all.iter().any(|it| it.leader == Some(BrokerId(1)));
    let is_last = |all: &[Partition]| all.iter().all(|it| it.replicas[2] == BrokerId(1));
    let commands = async {
        let child = c.spawn(&elect);
        until("the trial", &leads).await;
        crate::support::interrupt(&child);
        assert_eq!(finish(child).await.code, Some(130));
        until("the drain", &|all| is_last(all) && !leads(all)).await;

        // This is the state after a crash between saving the drain and applying it.
        let orders = (before.iter())
            .map(|it| {
                (
                    TopicPartition::new("t", it.index),
                    Some(it.replicas.clone()),
                )
            })
            .collect();
        let reordered = admin.alter_partition_reassignments(&orders, Default::default());
        reordered.await.unwrap();
        until("the original orders", &|all| !is_last(all)).await;
        c.expect(&elect, 1, "the broker stays drained").await;
        until("the drain", &|all| is_last(all) && !leads(all)).await;
    };
    let ((), failed_writes) = under_load(config(&servers), 3, commands).await;
    assert!(failed_writes.is_empty(), "{failed_writes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_partitions_excuse_no_broken_leader() {
    let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
    let (admin, servers) = (c.create_topic().await, c.servers());
    c.restart_first(&admin, Change::ClosedPort).await;
    let topic = [NewTopic::new("new", 3, 3)];
    admin
        .create_topics(&topic, Default::default())
        .await
        .unwrap();
    let elect = format!("{ELECT} --plan elect.json --bootstrap-server {servers}");
    let election = async {
        let names = [0, 1, 2].map(|index| TopicPartition::new("t", index));
        eventually("records on broker 1", async || {
            let timeout = Duration::from_secs(5);
            let ends = admin.replica_offsets(BrokerId(1), &names, LogEnd, timeout);
            let mut ends = ends.await.ok()?.into_values();
            ends.all(|it| it.is_ok_and(|it| it.offset.0 > 0))
                .then_some(())
        })
        .await;
        c.expect(&elect, 1, "the broker stays drained").await
    };
    let (text, failed_writes) = under_load(config(&servers), 3, election).await;
    assert!(failed_writes.is_empty(), "{failed_writes:?}");

    // The broken listener would decide first.
    let restore = format!("{} --exclude-listener APP", printed_restore(&text));
    c.expect(&restore, 1, "it has failed a trial").await;
    let leaders = usable_cluster(&admin).await.leader_counts();
    assert_eq!(leaders[&BrokerId(1)], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_roll_finishes_its_trial() {
    let interrupt_with = async |how, status| {
        let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
        let (admin, servers) = (c.create_topic().await, c.servers());
        let leads =
            async || (partitions(&admin).await.iter()).any(|it| it.leader == Some(BrokerId(1)));
        let commands = async {
            let roll = c.spawn(&format!(
                "klamm roll 1 --plan roll.json --restart ./hook --settle 1s \
                 --exclude-listener APP --bootstrap-server {servers}"
            ));
            let request = eventually("a restart", async || Request::next(c.dir.path())).await;
            c.restart_first(&admin, Change::ClosedPort).await;
            request.exit(0);
            eventually("the trial", &leads).await;
            signal(&roll, how);
            let finished = finish(roll).await;
            assert_eq!(
                (finished.code, leads().await),
                (Some(status), false),
                "{finished}"
            );
            let cause = finished.stderr.lines().find(|it| it.contains("cause:"));
            assert!(
                cause.is_some_and(|it| it.contains("from broker 1")),
                "{finished}"
            );
        };
        let ((), failed_writes) = under_load(config(&servers), 3, commands).await;
        assert!(failed_writes.is_empty(), "{failed_writes:?}");
    };
    tokio::join!(
        Box::pin(interrupt_with(Signal::INT, 130)),
        Box::pin(interrupt_with(Signal::TERM, 143)),
        Box::pin(interrupt_with(Signal::HUP, 129)),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_restore_drains_the_partitions_that_its_plan_lacks() {
    let mut c = Campaign::start(0, Change::ClosedPort, PROPERTIES).await;
    let admin = c.create_topic().await;
    let servers = c.servers();
    let line = |args| format!("klamm {args} --bootstrap-server {servers}");
    c.restart_first(&admin, Change::ClosedPort).await;

    let commands = async {
        c.expect(&line("elect --all --plan elect.json"), 1, "stays drained")
            .await;
        // This partition stands for the trial of a restore that was killed.
        let idle = [NewTopic {
            placement: Placement::Assigned(vec![ids(&[1, 2, 3])]),
            ..NewTopic::new("idle", 1, 1)
        }];
        admin
            .create_topics(&idle, Default::default())
            .await
            .unwrap();

        let restore = line("restore elect.json --exclude-listener APP");
        c.expect(&restore, 1, "the broker stays drained").await;
    };
    under_load(config(&servers), 3, commands).await;
    assert_eq!(
        usable_cluster(&admin).await.leader_counts()[&BrokerId(1)],
        0
    );
}
