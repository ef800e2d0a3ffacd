//! Takes samples on three Apache Kafka brokers under load.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::thread::sleep;
use std::time::Duration;

use klamm_harness::{Program, Spec};

use super::Options;
use super::clients::{Clients, PERIOD_MS, TOPIC};
use super::cluster::{BALANCED, BROKERS, Cluster, Direction};
use super::figures::{Figure, Figures, TOLERATED_MS};
use super::ledger::{COMMITS, JAVA, LIBRDKAFKA, TRANSACTIONS};
use super::method::Method;
use crate::Result;
use crate::events::now_ms;
use crate::usage::MachineTicks;

/// Apache Kafka's defaults where [`Spec`] lowers them, and the usual min ISR. One partition for
/// each internal topic puts both coordinators on the broker whose leaders move.
const PROPERTIES: [(&str, &str); 6] = [
    ("num.io.threads", "8"),
    ("num.network.threads", "3"),
    ("background.threads", "10"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];
/// The sizes avoid full collections, whose pauses would count as stalls.
const JVM_OPTIONS: [&str; 4] = [
    "-Xms512m",
    "-Xmn64m",
    "-XX:MetaspaceSize=128m",
    "-Dklamm.fetcher.log.level=DEBUG",
];
/// What a follower logs before a partition's name on UNKNOWN_LEADER_EPOCH and on
/// NOT_LEADER_OR_FOLLOWER.
const BACKOFF_MESSAGES: [&str; 2] = [
    "has a smaller leader epoch for partition ",
    "is not the leader for partition ",
];
/// Clients have recovered if no operation has been pending for this long.
const STALL_MS: i64 = 750;
/// The minimum observation after the last election, since brokers report it before they apply it.
const TAIL_MS: i64 = 3_000;
/// Long enough for Apache Kafka's tool to start, and for the stall that it causes.
const MIN_WINDOW_MS: i64 = 8_000;

pub(super) struct Testbed {
    clients: Clients,
    cluster: Cluster,
}

impl Testbed {
    /// Starts the nodes and the clients. Only klamm's controller rebalances automatically.
    pub(super) fn start(options: &Options, controller: Program) -> Result<Self> {
        let mut spec = Spec::separate(1, 3).heap_mib(768).jvm_options(&JVM_OPTIONS);
        for (key, value) in PROPERTIES {
            spec = spec.property(key, value);
        }
        if controller.is_klamm() {
            spec = spec.property("auto.leader.rebalance.enable", "true");
            spec = spec.property("leader.imbalance.check.interval.seconds", "3");
        }
        if !options.real_disk {
            spec = spec.stallable_fsyncs();
        }
        let topics = [
            (TOPIC, options.partitions),
            ("__consumer_offsets", 1),
            ("__transaction_state", 1),
        ];
        let cluster = Cluster::start(spec.controllers(controller), &topics, &BALANCED)?;
        let interval = options.record_interval.get().into();
        let mut clients = Clients::start(&cluster.nodes, options.partitions.into(), interval)?;
        clients.wait_for("the clients to start", |it| {
            it.is_complete(now_ms() - STALL_MS)
        })?;
        if !options.real_disk {
            for id in BROKERS {
                cluster
                    .nodes
                    .slow_disk(id, Duration::from_millis(options.fsync_ms));
            }
        }
        Ok(Self { clients, cluster })
    }

    /// Lets the JVMs compile their code for leader changes.
    pub(super) fn warm_up(&mut self) -> Result<()> {
        for direction in Direction::BOTH {
            self.measure(Method::Unpaced, direction, &mut Some(TAIL_MS))?;
        }
        Ok(())
    }

    /// Runs a method, and observes the clients until they have recovered and the window has ended.
    ///
    /// Delays are summed over exactly `window_ms`, so that background delays weigh the same for
    /// each method. If there is no window yet, this sample sets one that covers its whole stall.
    pub(super) fn measure(
        &mut self,
        method: Method,
        direction: Direction,
        window_ms: &mut Option<i64>,
    ) -> Result<Figures> {
        method.prepare(&self.cluster, direction)?;
        // Lets the brokers apply the replica order, and varies the start relative to the bursts.
        self.recover(now_ms() + fastrand::usize(PERIOD_MS..2 * PERIOD_MS) as i64)?;
        let logs = self.open_logs()?;
        let (start, ticks) = (now_ms(), MachineTicks::read()?);
        let command = method.run(&self.cluster, direction)?;
        self.cluster.wait_for_preferred_leaders()?;
        let elected = now_ms();
        self.recover((elected + TAIL_MS).max(start + window_ms.unwrap_or(MIN_WINDOW_MS)))?;
        let (end, cpu) = (now_ms(), MachineTicks::read()?.percent_busy_since(ticks));
        let window = *window_ms.get_or_insert(end - start);
        self.clients
            .wait_for("the records to be read", |it| it.is_auditable(end))?;

        let ledger = &self.clients.ledger;
        let sends = [JAVA, LIBRDKAFKA].map(|it| ledger.latencies(it, start..start + window));
        let delays = sends
            .into_iter()
            .flatten()
            .map(|it| (it - TOLERATED_MS).max(0));
        let mut figures = BTreeMap::from([
            (Figure::Delay, delays.sum::<i64>() as f64),
            (Figure::Window, window as f64),
            (Figure::Backoffs, count_backoffs(logs)? as f64),
            (Figure::MachineCpu, cpu),
        ]);
        for (figure, client) in [
            (Figure::JavaSend, JAVA),
            (Figure::LibrdkafkaSend, LIBRDKAFKA),
            (Figure::Transaction, TRANSACTIONS),
            (Figure::Commit, COMMITS),
        ] {
            figures.insert(figure, ledger.longest(client, start..end) as f64);
        }
        if let Some(command) = command {
            figures.insert(Figure::Time, command.milliseconds);
            figures.insert(Figure::Memory, command.mebibytes);
        } else if method == Method::Rebalancer {
            figures.insert(Figure::Time, (elected - start) as f64);
        }
        let lost = self.clients.ledger.audit(end);
        let lost = lost.map_err(|error| self.clients.with_logs(&format!("{method}: {error}")))?;
        figures.insert(Figure::Lost, lost as f64);
        Ok(Figures(figures))
    }

    /// Waits until `earliest`, and then until no client is stalled.
    fn recover(&mut self, earliest: i64) -> Result<()> {
        sleep(Duration::from_millis((earliest - now_ms()).max(0) as u64));
        let what = "the clients to keep up; on a saturated machine, raise --record-interval";
        self.clients
            .wait_for(what, |it| !it.is_pending(now_ms() - STALL_MS))
    }

    /// Opens each broker's log at its end.
    fn open_logs(&self) -> io::Result<Vec<File>> {
        let open = |id| {
            let mut log = File::open(self.cluster.nodes.config_file(id).with_extension("log"))?;
            log.seek(SeekFrom::End(0))?;
            Ok(log)
        };
        BROKERS.into_iter().map(open).collect()
    }
}

/// Counts the partitions for which any follower has logged a backoff.
fn count_backoffs(logs: Vec<File>) -> io::Result<usize> {
    let text: String = logs
        .into_iter()
        .map(io::read_to_string)
        .collect::<io::Result<_>>()?;
    let tails = BACKOFF_MESSAGES
        .iter()
        .flat_map(|it| text.split(it).skip(1));
    let partitions = tails.filter_map(|it| it.split([' ', ',']).next());
    Ok(partitions.collect::<HashSet<_>>().len())
}
