//! The shared cluster, its faults, and its repair between tests.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::FileExt;

use klamm_harness::java::{classpath_3_9, json};
use klamm_harness::{Cluster, KeyStores, Spec};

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

const PLAIN_LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                           username=broker password=test user_broker=test;";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kafka {
    /// A dedicated controller, and a proxy on every link.
    V3_9,
    /// The same on the latest release.
    V4_4,
    /// Three combined nodes of the latest release, with a dynamic quorum, ACLs and a TLS listener.
    Combined,
}

pub(crate) struct Site {
    pub(crate) clients: Clients,
    cluster: Cluster,
    /// The certificate of the TLS listener, if there is one.
    pub(crate) stores: KeyStores,
    kafka: Kafka,
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Site {
    /// Runs `test` on the repaired `shared` site, or on a new one if that is of another kind. A failed
    /// test discards the site, because its fault may remain.
    pub(crate) fn run(shared: &mut Option<Self>, kafka: Kafka, test: fn(&Self)) {
        let reusable = shared.take().filter(|site| site.kafka == kafka);
        let site = reusable.unwrap_or_else(|| Self::start(kafka));

        site.repair();
        test(&site);
        *shared = Some(site);
    }

    fn start(kafka: Kafka) -> Self {
        let stores = KeyStores::create(&[]);
        let spec = match kafka {
            Kafka::V3_9 => linked_spec().classpath(&classpath_3_9()),
            Kafka::V4_4 => linked_spec(),
            Kafka::Combined => combined_spec(&stores),
        };
        let cluster = spec
            .property("min.insync.replicas", "2")
            .property("replica.lag.time.max.ms", "10000")
            .property("initial.broker.registration.timeout.ms", "240000")
            .property("transaction.partition.verification.enable", "false")
            .start();
        cluster.create_topic(ORDERS, &LISTS, &[]);
        cluster.create_topic(OFFSETS, &LISTS[..3], &[("cleanup.policy", "compact")]);
        let address = |id| match kafka {
            Kafka::Combined => cluster.broker(id),
            _ => format!("127.0.0.1:{}", cluster.link(CLIENTS, id).port()),
        };
        let clients = Clients::new(BROKERS.map(address));
        Self {
            clients,
            cluster,
            stores,
            kafka,
        }
    }

    fn repair(&self) {
        for id in BROKERS {
            if self.kafka != Kafka::Combined {
                self.link(id, CONTROLLER).open();
                (1..=CLIENTS).for_each(|from| self.link(from, id).open());
            }
            if self.process_id(id).is_none() {
                self.restart(id);
            }
        }

        // The elections below end every drain, so the next incident must not continue its plan.
        let saved = fs::read_dir(self.dir().join("klamm")).into_iter().flatten();
        for file in saved.map(Result::unwrap) {
            if file.file_name().to_string_lossy().starts_with("drain-") {
                fs::remove_file(file.path()).unwrap();
            }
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

    pub(crate) fn delete_topic(&self, topic: &str) {
        self.admin("delete_topics", json!({ "topics": [topic] }));
    }

    /// Throttles every replica of `topic` to `rate` bytes per second.
    pub(crate) fn throttle(&self, topic: &str, rate: u64) {
        self.list_throttled(topic, "*");
        self.set_throttle_rates(Some(rate));
    }

    /// Sets the throttle rates of all brokers, or removes them.
    pub(crate) fn set_throttle_rates(&self, rate: Option<u64>) {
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

fn linked_spec() -> Spec {
    Spec::separate(1, 3)
        .spare_broker()
        .linked()
        .second_dir(3)
        .stallable_reads_of(OFFSETS)
}

/// The brokers replicate over the SASL listener, as the only user to whom ACLs apply.
fn combined_spec(stores: &KeyStores) -> Spec {
    Spec::combined(3)
        .dynamic_quorum()
        .small_volume(3)
        .tls_listener(stores)
        .authorizer()
        .property("super.users", "User:ANONYMOUS")
        .sasl_listener()
        .property("inter.broker.listener.name", "CLIENTS")
        .property("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .property("listener.name.clients.sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.clients.plain.sasl.jaas.config", PLAIN_LOGIN)
}
