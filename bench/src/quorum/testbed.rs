//! The cluster under test, and its restoration between samples.

use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, ServerAddress};
use klamm_harness::{Nodes, Phantom, Spec, Wire, create_topics, new_topic};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_testkit::Poll;

use super::probes;
use crate::{Client, Result, Topics};

pub(crate) const CONTROLLERS: [u32; 3] = [101, 102, 103];
pub(crate) const BROKERS: [u32; 3] = [1, 2, 3];
pub(crate) const TOPIC: &str = "failover";
pub(crate) const PARTITIONS: usize = 300;

const POLL: Poll = Poll::within(Duration::from_secs(300)).every(Duration::from_millis(100));

/// A session that outlasts five missed heartbeats.
const SHORT_SESSION: [(&str, &str); 2] = [
    ("broker.session.timeout.ms", "2750"),
    ("broker.heartbeat.interval.ms", "500"),
];
/// The fetch timeout is twice the 500 ms that a fetch waits on a healthy, idle leader.
const SHORT_ELECTIONS: [(&str, &str); 3] = [
    ("controller.quorum.fetch.timeout.ms", "1000"),
    ("controller.quorum.election.timeout.ms", "250"),
    ("controller.quorum.election.backoff.max.ms", "250"),
];

/// The controllers' implementation and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Side {
    Klamm,
    Apache,
    ApacheTuned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Brokers {
    /// Apache Kafka brokers that host [`TOPIC`].
    Apache,
    /// Registrations without processes, whose sessions do not expire.
    Phantom,
}

pub(crate) struct Testbed {
    pub(crate) nodes: Nodes,
    pub(crate) brokers: Brokers,
    /// The nodes that have received a signal since the last restoration.
    faults: Vec<(u32, &'static str)>,
    is_populated: bool,
    phantom_partitions: usize,
}

impl Testbed {
    /// Starts the controllers. [`Testbed::restore`] waits for them and adds the brokers.
    pub(crate) fn start(side: Side, brokers: Brokers) -> Self {
        let mut spec = Spec::separate(3, 0)
            .dynamic_quorum()
            .script_options()
            .heap_mib(768);
        spec = match side {
            Side::Klamm => spec.controllers(crate::klamm()),
            Side::Apache => spec,
            Side::ApacheTuned => SHORT_SESSION
                .iter()
                .chain(&SHORT_ELECTIONS)
                .fold(spec, |spec, (key, value)| spec.property(key, value)),
        };
        if brokers == Brokers::Phantom {
            spec = spec
                .property("broker.session.timeout.ms", "86400000")
                .property("klamm.broker.connection.loss.grace.ms", "0");
        } else {
            spec = BROKERS.iter().fold(spec, |spec, _| spec.spare_broker());
        }
        Self {
            nodes: spec.start_nodes(|_| true),
            brokers,
            faults: Vec::new(),
            is_populated: false,
            phantom_partitions: 0,
        }
    }

    /// Sends `signal` to the nodes, without waiting for its effect.
    pub(crate) fn inject(&mut self, signal: &'static str, ids: &[u32]) {
        for &id in ids {
            self.nodes.signal(id, signal);
            self.faults.push((id, signal));
        }
    }

    /// Undoes the faults. Waits until all nodes have current metadata, all replicas are in sync, and
    /// the preferred replicas lead.
    pub(crate) async fn restore(&mut self) -> Result<()> {
        for (id, signal) in self.faults.drain(..) {
            if signal == "STOP" {
                self.nodes.resume(id);
            } else {
                self.nodes.kill(id);
                self.nodes.restart(id);
            }
        }
        self.sync().await?;
        if !self.is_populated {
            self.populate().await?;
            self.is_populated = true;
        }
        if self.brokers == Brokers::Apache {
            let is_balanced = async || match self.require_balanced().await {
                Ok(()) => Ok(Ok(())),
                Err(imbalance) => match self.elect_preferred_leaders().await {
                    Ok(()) => Err(imbalance),
                    Err(error) => Ok(Err(error)),
                },
            };
            POLL.until("preferred leaders", is_balanced).await??;
        }
        Ok(())
    }

    /// Creates this many partitions on the phantom brokers, unless they exist.
    pub(crate) async fn ensure_partitions(&mut self, partitions: usize) -> Result<()> {
        // Apache Kafka limits a request to 10,000 records.
        const TOPICS_PER_REQUEST: usize = 5;
        if self.phantom_partitions < partitions {
            self.restore().await?;
            let leader = self.connect(self.leader().await?).await?;
            Topics::create(&leader, "large", partitions, TOPICS_PER_REQUEST).await?;
            self.phantom_partitions = partitions;
        }
        Ok(())
    }

    /// Commits a write and waits until every node has applied it.
    pub(crate) async fn sync(&self) -> Result<()> {
        let mut nodes = Vec::new();
        for id in CONTROLLERS.into_iter().chain(self.nodes.broker_ids()) {
            nodes.push(self.connect(id).await?);
        }
        let value = probes::until_write_commits(&nodes[..CONTROLLERS.len()]).await?;
        for node in &nodes {
            probes::until_applied(node, &value).await?;
        }
        Ok(())
    }

    /// Fails unless every broker reports full ISRs and preferred leaders.
    pub(crate) async fn require_balanced(&self) -> Result<()> {
        for id in BROKERS {
            let broker = self.connect(id).await?;
            let is_balanced = probes::all_partitions(&broker, |partition| {
                partition.isr_nodes.len() == BROKERS.len()
                    && partition.leader_id == partition.replica_nodes[0]
            });
            if !is_balanced.await? {
                return Err("a leader or an ISR changed without an injected fault".into());
            }
        }
        Ok(())
    }

    pub(crate) async fn leader(&self) -> Result<u32> {
        Ok(self
            .admin()
            .await?
            .describe_quorum()
            .await?
            .leader
            .0
            .try_into()?)
    }

    async fn elect_preferred_leaders(&self) -> Result<()> {
        let request = ElectLeadersRequest {
            topic_partitions: None,
            ..Default::default()
        };
        let leader = self.connect(self.leader().await?).await?;
        leader.try_call(&request).await?;
        Ok(())
    }

    /// Connects to a node, waiting for it to listen.
    pub(crate) async fn connect(&self, id: u32) -> Result<Client> {
        let address = if CONTROLLERS.contains(&id) {
            self.nodes.controller(id)
        } else {
            self.nodes.broker(id)
        };
        let connect = async || match crate::connect(&address).await {
            Ok(client) => Ok(Ok(client)),
            Err(error) => self.nodes.unexpected_exit().map(Err).ok_or(error),
        };
        Ok(POLL
            .until(&format!("node {id} to listen"), connect)
            .await??)
    }

    pub(crate) async fn connect_except(&self, ids: [u32; 3], except: u32) -> Result<Vec<Client>> {
        let mut clients = Vec::new();
        for id in ids.into_iter().filter(|&id| id != except) {
            clients.push(self.connect(id).await?);
        }
        Ok(clients)
    }

    /// Registers the phantom brokers, or starts the real ones and creates [`TOPIC`].
    async fn populate(&self) -> Result<()> {
        if self.brokers == Brokers::Phantom {
            let mut wire = Wire::try_connect(&self.nodes.controller(self.leader().await?))?;
            for id in BROKERS {
                Phantom::try_start(&mut wire, self.nodes.id(), id as i32)
                    .ok_or("the quorum leader changed")?;
            }
            return Ok(());
        }
        for id in BROKERS {
            self.nodes.join(id);
        }
        self.sync().await?;
        let replicas = (0..PARTITIONS).map(|partition| {
            let mut replicas = BROKERS;
            replicas.rotate_left(partition % BROKERS.len());
            replicas
        });
        let topic = new_topic(TOPIC, &Vec::from_iter(replicas), &[]);
        create_topics(&self.admin().await?, &[topic]).await?;
        // A broker applies this write only after it has created its replicas.
        self.sync().await
    }

    async fn admin(&self) -> Result<Admin> {
        let controllers = ServerAddress::parse_list(&self.nodes.controllers())?;
        Ok(Admin::connect(ClientConfig::new(Bootstrap::Controllers(controllers))).await?)
    }
}
