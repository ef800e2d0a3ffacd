//! One side of the comparison: a controller, three brokers and their producers.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use klamm_client::{Admin, ElectionType};
use klamm_harness::{KLAMM_LEVELS, Nodes, Program, Spec, elect_all, ensure_topics, new_topic};
use klamm_protocol::messages::metadata::MetadataResponsePartition as Partition;
use klamm_protocol::records::{Batch, Batches, DecompressLimit};
use klamm_testkit::Poll;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::producers::{PARTITIONS, PERIOD, Producers};
use super::schedule::{Action, CONTROLLER, Kind};
use super::verdict::{Outcome, PATIENCE};
use crate::load::TOPIC;
use crate::plan::BROKERS;
use crate::poller::metadata;
use crate::testbed::{Attempt, are_ready, assignment, config, servers};
use crate::timeouts::TIMEOUT;
use crate::toolkit::{Implementation, Options};

const POLL: Poll = Poll::within(TIMEOUT).every(PERIOD);
/// How long the producers must have kept up before a schedule starts.
const CALM: Duration = Duration::from_secs(2);

pub(super) struct Cluster {
    /// The controller's implementation.
    name: &'static str,
    producers: Producers,
    pub(super) nodes: Nodes,
}

impl Cluster {
    /// Starts the nodes, creates the topic and starts the producers.
    pub(super) fn start(controller: Program, options: &Options, runtime: &Runtime) -> Self {
        let name = match controller {
            Program::Klamm(_) => "klamm",
            _ => "Apache",
        };
        let mut spec = Spec::separate(1, 3)
            .controllers(controller)
            .linked()
            .stallable_disks()
            .separate_metadata_dir()
            .property("min.insync.replicas", "2")
            // Kafka's default, which decides how soon a hung disk blocks all request handlers.
            .property("num.io.threads", "8")
            // On a saturated machine, Apache Kafka's controller can take minutes to start.
            .property("initial.broker.registration.timeout.ms", "300000");
        if options.nodes == Implementation::Klamm {
            spec = spec.format_args(KLAMM_LEVELS);
            for broker in BROKERS {
                spec = spec.broker(broker, Program::Klamm(klamm_harness::binary().to_owned()));
            }
        }
        let nodes = spec.start_nodes(|nodes| runtime.block_on(are_ready(nodes, false)));
        let topics = [new_topic(TOPIC, &assignment(PARTITIONS), &[])];
        runtime.block_on(POLL.eventually("creating a topic", async || -> Attempt {
            Ok(ensure_topics(&admin(&nodes).await?, &topics).await?)
        }));
        Self {
            name,
            producers: Producers::start(&nodes),
            nodes,
        }
    }

    pub(super) fn act(&self, action: Action) {
        let nodes = &self.nodes;
        match action {
            Action::Inject(Kind::Kill | Kind::ControllerRestart, node) => nodes.kill(node),
            Action::Inject(Kind::Stop, node) => nodes.signal(node, "TERM"),
            Action::Heal(Kind::Kill | Kind::ControllerRestart | Kind::Stop, node) => {
                nodes.kill(node);
                nodes.restart(node);
            }
            Action::Inject(Kind::Pause, node) => nodes.pause(node),
            Action::Heal(Kind::Pause, node) => nodes.resume(node),
            Action::Inject(Kind::Cut, node) => nodes.link(node, CONTROLLER).stall(),
            Action::Heal(Kind::Cut, node) => nodes.link(node, CONTROLLER).open(),
            Action::Inject(Kind::DiskStall, node) => nodes.stall_disk(node),
            Action::Heal(Kind::DiskStall, node) => nodes.resume_disk(node),
        }
    }

    /// Waits until the producers have kept up for a while.
    pub(super) async fn until_calm(&self) {
        let mut since = Instant::now();
        POLL.eventually("the producers to keep up", async || {
            if !self.producers.keep_up(PATIENCE) {
                since = Instant::now();
            }
            since.elapsed() >= CALM
        })
        .await;
    }

    /// Waits until all ISRs are complete, and the producers have no backlog.
    pub(super) async fn until_recovered(&self) {
        POLL.eventually("recovering", async || -> Attempt {
            assert_eq!(self.nodes.unexpected_exit(), None, "{}", self.nodes.tails());
            self.check(|it| it.isr_nodes.len() == BROKERS.len()).await?;
            let keep_up = self.producers.keep_up(PATIENCE);
            Ok(keep_up
                .then_some(())
                .ok_or("the producers have a backlog")?)
        })
        .await;
    }

    /// Restores the preferred leaders, and looks up the records of a period in their logs.
    pub(super) async fn audit(&self, period: &Range<Instant>, is_verbose: bool) -> [Outcome; 2] {
        let completed = async || self.producers.completed(period);
        let records = POLL.eventually("completing all sends", completed).await;
        let committed = self.producers.committed();
        let is_preferred = |it: &Partition| it.leader_id == it.replica_nodes[0];
        POLL.eventually("electing the preferred leaders", async || -> Attempt {
            let admin = admin(&self.nodes).await?;
            elect_all(&admin, ElectionType::Preferred).await?;
            self.check(is_preferred).await
        })
        .await;
        let log = POLL
            .eventually("reading the logs", async || self.values())
            .await;
        for record in records.iter().filter(|it| is_verbose && it.is_lost(&log)) {
            let sent = (record.sent - period.start).as_secs_f64();
            println!("{sent:7.3} s: {} lost {record}", self.name);
        }
        Outcome::by_acks(&records, &committed, &log)
    }

    pub(super) fn controller_log(&self) -> String {
        let path = self
            .nodes
            .dir()
            .join(format!("node-{CONTROLLER}/server.log"));
        std::fs::read_to_string(path).expect("the controller has a log")
    }

    /// Checks a condition for every partition in the metadata of every broker.
    async fn check(&self, condition: impl Fn(&Partition) -> bool) -> Attempt {
        for server in servers(&self.nodes) {
            let metadata = metadata(&server).await?;
            let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
            if partitions.filter(|it| condition(it)).count() < PARTITIONS {
                return Err(format!("{server} reports {metadata:?}").into());
            }
        }
        Ok(())
    }

    /// Reads the values in the preferred leaders' segments. This fails on a partial append.
    fn values(&self) -> Attempt<HashSet<usize>> {
        let mut values = HashSet::new();
        for (index, replicas) in assignment(PARTITIONS).iter().enumerate() {
            let bytes = self.nodes.log_bytes(replicas[0], TOPIC, index)?;
            for batch in Batches::new(bytes.into()) {
                let Batch::V2(batch) = batch? else {
                    return Err("a batch has a legacy format".into());
                };
                for record in &batch.records(DecompressLimit::DEFAULT)? {
                    let record = record?;
                    values
                        .insert(std::str::from_utf8(record.value().unwrap_or_default())?.parse()?);
                }
            }
        }
        Ok(values)
    }
}

async fn admin(nodes: &Nodes) -> Attempt<Admin> {
    Ok(Admin::connect(config(&servers(nodes))).await?)
}
