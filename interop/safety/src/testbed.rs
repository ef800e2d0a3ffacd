//! The cluster of a run.

use std::error::Error;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::{
    Admin, Bootstrap, ClientConfig, ElectLeadersOptions, ElectionScope, ElectionType, ServerAddress,
};
use klamm_harness::{
    KLAMM_LEVELS, Nodes, Program, Spec, ensure_topics, first_difference, new_topic,
};
use klamm_protocol::messages::metadata::MetadataResponsePartition;
use klamm_protocol::records::Batches;
use tokio::runtime::Runtime;

use crate::check::Fault;
use crate::disk::{forget, has_pending_segment};
use crate::load::TOPIC;
use crate::plan::{Action, BROKERS, CONTROLLERS, LinkState, Plan, link_state};
use crate::poller::metadata;
use crate::timeouts::POLL;
use crate::transactions;

/// The timeout of an election, which may be impossible during a fault.
const ELECTION: Duration = Duration::from_secs(2);

/// The result of an operation that is retried on any error.
pub(crate) type Attempt<T = ()> = Result<T, Box<dyn Error>>;

/// The nodes and their admin client.
pub(crate) struct Testbed {
    pub(crate) nodes: Nodes,
    pub(crate) servers: Vec<ServerAddress>,
    admin: Admin,
    /// The active faults.
    active_faults: Vec<Action>,
    partitions: usize,
    lossy_broker: Option<u32>,
    rng: Rng,
}

impl Testbed {
    /// Starts the nodes and creates the topic. The nodes exit with the calling thread.
    pub(crate) fn start(plan: &Plan, runtime: &Runtime) -> Self {
        let mut spec = klamm_spec(&plan.properties)
            .linked()
            .property("min.insync.replicas", "2");
        if plan.dynamic_quorum {
            spec = spec.dynamic_quorum();
        }
        for (key, value) in transactions::PROPERTIES {
            spec = spec.property(key, value);
        }
        spec = spec.property("log.roll.ms", &plan.load.segment_ms.to_string());
        let nodes =
            spec.start_nodes(|nodes| runtime.block_on(are_ready(nodes, plan.dynamic_quorum)));
        let servers = servers(&nodes);
        let admin = runtime.block_on(POLL.eventually("connecting to the brokers", async || {
            Admin::connect(config(&servers)).await
        }));
        let testbed = Self {
            nodes,
            servers,
            admin,
            active_faults: Vec::new(),
            partitions: plan.load.partitions,
            lossy_broker: plan.lossy_broker,
            rng: Rng::with_seed(plan.seed),
        };
        runtime.block_on(testbed.create_topics(plan));
        testbed
    }

    async fn create_topics(&self, plan: &Plan) {
        let topic = new_topic(TOPIC, &assignment(plan.load.partitions), &[]);
        let topics = Vec::from_iter(transactions::topics().into_iter().chain([topic]));
        POLL.eventually("creating a topic", async || {
            ensure_topics(&self.admin, &topics).await
        })
        .await;
        let in_sync = self.until_in_sync().await;
        in_sync.unwrap_or_else(|fault| panic!("{fault}\n{}", self.nodes.tails()));
    }

    /// Applies an action to the cluster.
    pub(crate) fn act(&mut self, action: Action) {
        action.note(&mut self.active_faults);
        match action {
            Action::Kill(node) => {
                self.nodes.kill(node);
                if self.lossy_broker == Some(node) {
                    forget(&self.nodes, node, self.partitions, &mut self.rng);
                }
            }
            Action::Start(node) => self.nodes.restart(node),
            Action::Pause(node) => self.nodes.pause(node),
            Action::Resume(node) => self.nodes.resume(node),
            Action::Cut(link_set) | Action::Stall(link_set) | Action::Heal(link_set) => {
                for link in link_set.links() {
                    self.set_link(link);
                }
            }
            Action::Elect => self.elect(),
        }
    }

    fn set_link(&self, link: (u32, u32)) {
        let proxy = self.nodes.link(link.0, link.1);
        match link_state(&self.active_faults, link) {
            LinkState::Open => proxy.open(),
            LinkState::Stalled => proxy.stall(),
            LinkState::Cut => proxy.close(),
        }
    }

    /// Starts a preferred leader election in the background, and ignores its result.
    fn elect(&self) {
        let admin = self.admin.clone();
        tokio::spawn(async move {
            let options = ElectLeadersOptions {
                timeout: Some(ELECTION),
            };
            let election =
                admin.elect_leaders(ElectionType::Preferred, ElectionScope::All, options);
            let _ = election.partitions().await;
        });
    }

    /// Waits until every broker reports all brokers as live and all replicas as in sync.
    pub(crate) async fn until_in_sync(&self) -> Result<(), Fault> {
        for server in &self.servers {
            let what = format!("full ISRs on {server}");
            let result = POLL.until(&what, async || self.in_sync(server).await).await;
            result.map_err(|error| Fault::Other(error.to_string()))?;
        }
        Ok(())
    }

    /// Checks that all replicas are in sync in one broker's metadata. The error says what is not.
    async fn in_sync(&self, server: &ServerAddress) -> Result<(), String> {
        let metadata = metadata(server).await.map_err(|error| error.to_string())?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let is_lacking = |partition: &&MetadataResponsePartition| {
            partition.leader_id < 0 || partition.isr_nodes.len() < BROKERS.len()
        };
        if let Some(partition) = partitions.find(is_lacking) {
            return Err(format!("{partition:?}"));
        }
        let partitions = metadata.topics.iter().map(|topic| topic.partitions.len());
        match (metadata.brokers.len(), partitions.sum::<usize>()) {
            (brokers, partitions) if brokers < BROKERS.len() || partitions < self.partitions => {
                Err(format!("{brokers} brokers, {partitions} partitions"))
            }
            _ => Ok(()),
        }
    }

    /// Waits until the replicas of every partition are byte-identical.
    pub(crate) async fn until_replicas_match(&self) -> Vec<Fault> {
        let mut pending: Vec<usize> = (0..self.partitions).collect();
        let mut faults = Vec::new();
        let check = async || {
            let differing = pending
                .iter()
                .filter_map(|&it| Some((it, self.compare_replicas(it)?)));
            (pending, faults) = differing.unzip();
            faults.is_empty()
        };
        // After a timeout, `faults` has the remaining differences.
        let _ = POLL.until("identical replicas", check).await;
        faults
    }

    /// Returns each partition's log end offset, read from a broker's disk.
    pub(crate) fn log_ends(&self) -> Vec<i64> {
        let end = |partition| {
            let bytes = self.nodes.log_bytes(BROKERS[0], TOPIC, partition);
            let batches = Batches::new(bytes.unwrap_or_default().into()).flatten();
            batches.last().map_or(0, |batch| batch.last_offset().0 + 1)
        };
        (0..self.partitions).map(end).collect()
    }

    fn compare_replicas(&self, partition: usize) -> Option<Fault> {
        let mut logs = Vec::new();
        for broker in BROKERS {
            if has_pending_segment(&self.nodes, broker, TOPIC, partition) {
                return Some(Fault::Other(format!(
                    "broker {broker} has an incomplete segment roll"
                )));
            }
            match self.nodes.log_bytes(broker, TOPIC, partition) {
                Ok(bytes) => logs.push(bytes),
                Err(error) => return Some(Fault::Other(format!("broker {broker}: {error}"))),
            }
        }
        let at = first_difference(&logs)?;
        Some(Fault::ReplicasDiffer {
            partition,
            at,
            lens: logs.iter().map(Vec::len).collect(),
        })
    }
}

/// Returns a cluster of three klamm controllers and three klamm brokers.
pub(crate) fn klamm_spec(properties: &[(&str, u64)]) -> Spec {
    let klamm = || Program::Klamm(klamm_harness::binary().to_owned());
    let mut spec = Spec::separate(3, 3)
        .controllers(klamm())
        .format_args(KLAMM_LEVELS);
    for broker in BROKERS {
        spec = spec.broker(broker, klamm());
    }
    for (key, value) in properties {
        spec = spec.property(key, &value.to_string());
    }
    spec
}

/// Returns all brokers, starting with the one at position `first`.
pub(crate) fn rotated_replicas(first: usize) -> Vec<u32> {
    let mut replicas = BROKERS.to_vec();
    replicas.rotate_left(first);
    replicas
}

/// Returns replica lists in which every broker is a preferred leader, and either of the others may
/// succeed it.
pub(crate) fn assignment(partitions: usize) -> Vec<Vec<u32>> {
    let replicas = (0..partitions).map(|partition| {
        let mut replicas = rotated_replicas(partition % BROKERS.len());
        if partition >= BROKERS.len() {
            replicas.swap(1, 2);
        }
        replicas
    });
    replicas.collect()
}

/// Describes a node that has exited unexpectedly or panicked.
pub(crate) fn crash(nodes: &Nodes) -> Option<String> {
    let panicked = || {
        Some(format!(
            "node {} panicked",
            nodes.log_contains("panicked at")?
        ))
    };
    nodes.unexpected_exit().or_else(panicked)
}

pub(crate) fn servers(nodes: &Nodes) -> Vec<ServerAddress> {
    ServerAddress::parse_list(&nodes.bootstrap()).expect("brokers have addresses")
}

pub(crate) fn config(servers: &[ServerAddress]) -> ClientConfig {
    let mut config = ClientConfig::new(Bootstrap::Brokers(servers.to_vec()));
    config.request_timeout = Duration::from_secs(5);
    config
}

pub(crate) async fn are_ready(nodes: &Nodes, dynamic_quorum: bool) -> bool {
    let Ok(admin) = Admin::connect(config(&servers(nodes))).await else {
        return false;
    };
    let cluster = admin.describe_cluster(Default::default()).await;
    cluster.is_ok_and(|cluster| cluster.brokers.len() == BROKERS.len())
        && (!dynamic_quorum || have_all_endpoints(&admin).await)
}

/// Whether every voter has published its listener for each link. The initial voter set has only the
/// listeners that the first leader uses.
async fn have_all_endpoints(admin: &Admin) -> bool {
    let links = BROKERS.len() + CONTROLLERS.len();
    let quorum = admin.describe_quorum().await;
    quorum.is_ok_and(|quorum| {
        quorum
            .voters
            .iter()
            .all(|voter| voter.endpoints.len() >= links)
    })
}
