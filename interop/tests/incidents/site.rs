//! The shared cluster, its faults, and its repair between tests.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::FileExt;

use klamm_harness::java::{classpath_3_9, json};
use klamm_harness::{Cluster, Spec};

use crate::clients::Clients;

pub(crate) const ORDERS: &str = "orders";
pub(crate) const OFFSETS: &str = "__consumer_offsets";
pub(crate) const BROKERS: [u32; 3] = [1, 2, 3];
pub(crate) const CONTROLLER: u32 = 101;
/// A spare broker that never starts. Its links give klamm and the applications their own listener.
pub(crate) const CLIENTS: u32 = 4;
/// The replicas of [`ORDERS`]. [`OFFSETS`] has the first three lists.
pub(crate) const LISTS: [&[i32]; 6] = [
    &[1, 2, 3],
    &[2, 3, 1],
    &[3, 1, 2],
    &[1, 3, 2],
    &[2, 1, 3],
    &[3, 2, 1],
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kafka {
    V3_9,
    V4_4,
}

pub(crate) struct Site {
    pub(crate) clients: Clients,
    cluster: Cluster,
    kafka: Kafka,
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Site {
    /// Repairs the `shared` site, or replaces it if it runs another release.
    pub(crate) fn healthy(shared: &mut Option<Self>, kafka: Kafka) -> &Self {
        shared.take_if(|it| it.kafka != kafka);
        let site = shared.get_or_insert_with(|| Self::start(kafka));
        site.repair();
        site
    }

    fn start(kafka: Kafka) -> Self {
        let mut spec = Spec::separate(1, 3)
            .spare_broker()
            .linked()
            .second_dir(3)
            .stallable_reads_of(OFFSETS)
            .property("min.insync.replicas", "2")
            .property("replica.lag.time.max.ms", "10000")
            .property("initial.broker.registration.timeout.ms", "240000")
            .property("transaction.partition.verification.enable", "false");
        if kafka == Kafka::V3_9 {
            spec = spec.classpath(&classpath_3_9());
        }
        let cluster = spec.start();
        cluster.create_topic(ORDERS, &LISTS, &[]);
        cluster.create_topic(OFFSETS, &LISTS[..3], &[("cleanup.policy", "compact")]);
        let address = |id| format!("127.0.0.1:{}", cluster.link(CLIENTS, id).port());
        let clients = Clients::new(BROKERS.map(address));
        Self {
            clients,
            cluster,
            kafka,
        }
    }

    fn repair(&self) {
        for id in BROKERS {
            self.link(id, CONTROLLER).open();
            (1..=CLIENTS).for_each(|from| self.link(from, id).open());
            if self.process_id(id).is_none() {
                self.restart(id);
            }
            let _ = fs::remove_file(self.dir().join(format!("drain-{id}.json")));
        }
        self.wait_for_brokers(&BROKERS);
        self.elect(ORDERS, &LISTS);
        self.elect(OFFSETS, &LISTS[..3]);
        self.assert_healthy();
    }

    /// Waits until applications work, and the check agrees.
    pub(crate) fn assert_healthy(&self) {
        self.assert_serving();
        let report = self.check("--strict --wait 3m --settle 0s");
        assert_eq!(report["ok"], true, "{report:#}");
    }

    /// Waits until every partition commits a record, and every coordinator an offset.
    pub(crate) fn assert_serving(&self) {
        self.wait("writes and offset commits", || {
            self.clients.unwritable().is_empty() && self.clients.stopped_groups().is_empty()
        });
    }

    /// Reorders the first partitions of `topic`.
    pub(crate) fn reorder(&self, topic: &str, lists: &[&[i32]]) {
        for (index, list) in lists.iter().enumerate() {
            self.admin(
                "reassign",
                json!({ "topic": topic, "partition": index, "replicas": list }),
            );
        }
        self.wait_for_topic(topic, "the new order", |all| {
            all.iter().zip(lists).all(|(it, list)| it.replicas == *list)
        });
    }

    /// Reorders and elects without any check, as Kafka's own rebalancer does.
    pub(crate) fn elect(&self, topic: &str, lists: &[&[i32]]) {
        self.wait_for_topic(topic, "full ISRs", |all| {
            all.iter().all(|it| it.isr.len() == 3)
        });
        self.reorder(topic, lists);
        self.wait("the preferred leaders", || {
            let args = ["--election-type", "preferred", "--all-topic-partitions"];
            self.tool("LeaderElectionCommand", &args);
            self.partitions(topic).iter().all(|it| it.is_preferred())
        });
    }

    /// Cuts `followers` off from broker 1, and waits until they have left its ISRs.
    pub(crate) fn cut_off(&self, followers: &[u32]) {
        followers.iter().for_each(|&id| self.link(id, 1).close());
        self.clients
            .writing(|| self.wait_for_isrs(3 - followers.len()));
    }

    /// Waits until the partitions of [`ORDERS`] that prefer broker 1 have ISRs of this `size`.
    pub(crate) fn wait_for_isrs(&self, size: usize) {
        self.wait_for_topic(ORDERS, &format!("ISRs of {size}"), |all| {
            all[0].isr.len() == size && all[3].isr.len() == size
        });
    }

    /// Throttles every replica of `topic` to `rate` bytes per second.
    pub(crate) fn throttle(&self, topic: &str, rate: u64) {
        self.list_throttled(topic, "*");
        let configs = json!({
            "leader.replication.throttled.rate": rate,
            "follower.replication.throttled.rate": rate,
        });
        for id in BROKERS {
            self.admin("configure", json!({ "broker": id, "configs": configs }));
        }
    }

    pub(crate) fn list_throttled(&self, topic: &str, replicas: &str) {
        let configs = json!({
            "leader.replication.throttled.replicas": replicas,
            "follower.replication.throttled.replicas": replicas,
        });
        self.admin("configure", json!({ "topic": topic, "configs": configs }));
    }

    /// Overwrites the last `old` bytes in a broker's log of partition 0 of `topic`.
    pub(crate) fn overwrite(&self, id: u32, topic: &str, old: &[u8], new: &[u8]) {
        let path = self.data_dir(id).join(format!("{topic}-0/{:020}.log", 0));
        let log = fs::read(&path).unwrap();
        let position = log.windows(old.len()).rposition(|it| it == old).unwrap();
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(new, position as u64).unwrap();
    }
}
