//! Continuous `acks=all` writes and metadata changes, and the checks that none was lost.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, ClientConfig, ConfigChange, ConfigOperation, ConfigResource, ServerAddress,
};
use klamm_harness::java::json;
use klamm_harness::{Cluster, Wire, full_metadata_request};
use tokio::runtime::Runtime;
use tokio::sync::watch;

const TOPIC: &str = "orders";
const REPLICAS: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
/// A list of `number:number` entries that has no effect without a throttle rate. Each metadata
/// change appends a new entry, so a lost change leaves a gap.
const KEY: &str = "leader.replication.throttled.replicas";
const PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct Workload<'a> {
    cluster: &'a Cluster,
    admin: Admin,
    /// The acknowledged entries of `KEY`.
    acked: watch::Receiver<BTreeSet<String>>,
    runtime: Runtime,
}

impl<'a> Workload<'a> {
    pub(crate) fn start(cluster: &'a Cluster) -> Self {
        cluster.create_topic(TOPIC, &REPLICAS, &[]);
        cluster.admin("produce_start", json!({ "topic": TOPIC, "pause_ms": 20 }));
        let runtime = Runtime::new().unwrap();
        let brokers = ServerAddress::parse_list(&cluster.bootstrap()).unwrap();
        let admin = runtime
            .block_on(Admin::connect(ClientConfig::new(Bootstrap::Brokers(
                brokers,
            ))))
            .unwrap();
        let (sender, acked) = watch::channel(BTreeSet::new());
        runtime.spawn(append_entries(admin.clone(), sender));
        Self {
            cluster,
            admin,
            acked,
            runtime,
        }
    }

    /// Waits until a record and a metadata change that start after this call are acknowledged.
    pub(crate) fn wait_for_progress(&self) {
        let records = || {
            self.cluster
                .admin("produce_count", json!({ "topic": TOPIC }))
                .as_u64()
                .unwrap()
        };
        let changes = || self.acked.borrow().len();
        let before = (records(), changes());
        self.cluster
            .wait("records and metadata changes to be acknowledged", || {
                changes() > before.1 + 1 && records() > before.0 + 1
            });
    }

    /// Checks that nothing acknowledged was lost, and that no partition ever changed its leader.
    pub(crate) fn verify(self) {
        let acked = self.acked.borrow().clone();
        self.cluster
            .wait("every acknowledged metadata change to be visible", || {
                acked.is_subset(&self.entries())
            });

        let records = self
            .cluster
            .admin("produce_stop", json!({ "topic": TOPIC }));
        for violation in ["missing", "twice", "out_of_order"] {
            assert_eq!(records[violation], 0, "{records}");
        }

        for broker in self.cluster.broker_ids() {
            let request = full_metadata_request();
            let metadata = Wire::connect(&self.cluster.broker(broker)).call(12, &request);
            let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let epochs: Vec<_> = partitions.map(|partition| partition.leader_epoch).collect();
            assert_eq!(
                epochs,
                [0; REPLICAS.len()],
                "broker {broker} should report leader epoch 0 for every partition"
            );
        }
        println!(
            "  verified {} records and {} metadata changes",
            records["acknowledged"],
            acked.len()
        );
    }

    fn entries(&self) -> BTreeSet<String> {
        let topic = [ConfigResource::topic(TOPIC)];
        let configs = self
            .runtime
            .block_on(self.admin.describe_configs(&topic, &Default::default()))
            .unwrap();
        let list = configs[&topic[0]].as_ref().unwrap()[KEY]
            .value
            .as_deref()
            .unwrap();
        list.split(',').map(str::to_owned).collect()
    }
}

async fn append_entries(admin: Admin, acked: watch::Sender<BTreeSet<String>>) {
    for number in 0..u32::MAX {
        let entry = format!("{number}:0");
        let change = ConfigChange {
            name: KEY.into(),
            operation: ConfigOperation::Append(entry.as_str().into()),
        };
        let changes = [(ConfigResource::topic(TOPIC), vec![change])].into();
        let results = admin
            .incremental_alter_configs(&changes, Default::default())
            .await;
        if results.is_ok_and(|results| results.values().all(Result::is_ok)) {
            acked.send_if_modified(|acked| acked.insert(entry));
        }
        tokio::time::sleep(PAUSE).await;
    }
}
