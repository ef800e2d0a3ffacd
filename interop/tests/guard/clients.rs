//! The clients of the outage benchmark; bench/src/outage/clients.rs describes their arguments and
//! output. Times are milliseconds since the epoch.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::UNIX_EPOCH;

use klamm_harness::Process;
use klamm_harness::java::Java;

use crate::cluster::Cluster;
use crate::sandbox::{self, SUITE_DIR};

const PARTITIONS: i32 = 6;
/// librdkafka sends one request for each partition, and a broker handles those of one connection in
/// turn. With the benchmark's shorter period, its backlog grows without limit on a busy machine.
/// Every producer sends at the multiples of this period.
pub(crate) const PERIOD_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Library {
    Java,
    Librdkafka,
    Franz,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Client {
    pub(crate) is_consumer: bool,
    pub(crate) library: Library,
    /// `default`, `tuned`, or for Java `acks=1` and `bulk`.
    pub(crate) settings: &'static str,
    pub(crate) topic: &'static str,
}

/// The state of a send, or of a consumer's first read of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Pending,
    Succeeded(i64),
    Failed(i64),
}

/// By client id and partition, and then by the time at which the record was sent.
pub(crate) type Deliveries = BTreeMap<(usize, i32), BTreeMap<i64, Delivery>>;

/// Running clients, with one process for each library.
pub(crate) struct Clients {
    pub(crate) by_id: BTreeMap<usize, Client>,
    deliveries: Arc<Mutex<Deliveries>>,
    _processes: Vec<Process>,
}

impl Client {
    pub(crate) const fn producer(library: Library, topic: &'static str) -> Self {
        Self {
            is_consumer: false,
            library,
            settings: "default",
            topic,
        }
    }

    pub(crate) const fn consumer(library: Library, topic: &'static str) -> Self {
        Self {
            is_consumer: true,
            ..Self::producer(library, topic)
        }
    }

    pub(crate) const fn with(self, settings: &'static str) -> Self {
        Self { settings, ..self }
    }

    pub(crate) fn has_acks_all(self) -> bool {
        !self.is_consumer && self.settings != "acks=1"
    }

    pub(crate) fn is_idempotent(self) -> bool {
        self.has_acks_all() && self.library != Library::Librdkafka
    }

    fn role(self) -> &'static str {
        if self.is_consumer {
            "consumer"
        } else {
            "producer"
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (settings, library, topic) = (self.settings, self.library, self.topic);
        write!(f, "{settings} {library:?} {} ({topic})", self.role())
    }
}

impl Library {
    fn command(self, clients: usize) -> Command {
        match self {
            Self::Java => {
                let class = "klamm.interop.OutageClients";
                let java = Java::prepared().command(class, 256 + 2 * clients as u32, &[]);
                let mut command = sandbox::as_client(java.get_program());
                command.args(java.get_args());
                command
            }
            Self::Librdkafka => {
                let mut command = sandbox::as_client(klamm_harness::python());
                command.arg(format!(
                    "{SUITE_DIR}/../../clients/python/librdkafka_outage.py"
                ));
                command
            }
            Self::Franz => {
                let dir = std::env::var(sandbox::GO_CLIENTS).unwrap();
                sandbox::as_client(Path::new(&dir).join("franz-outage"))
            }
        }
    }
}

impl Clients {
    pub(crate) fn start(cluster: &Cluster, clients: &[Client]) -> Self {
        // A new id gives a consumer a new group.
        static NEXT_ID: AtomicUsize = AtomicUsize::new(0);
        let first_id = NEXT_ID.fetch_add(clients.len(), Ordering::Relaxed);
        let by_id = BTreeMap::from_iter((first_id..).zip(clients.iter().copied()));
        let mut arguments = BTreeMap::<Library, Vec<String>>::new();
        for (id, it) in &by_id {
            let argument = format!("{id},{},{},{}", it.role(), it.settings, it.topic);
            arguments.entry(it.library).or_default().push(argument);
        }
        let deliveries = Arc::<Mutex<Deliveries>>::default();
        let spawn = |(library, arguments): (Library, Vec<String>)| {
            let log = File::create(cluster.dir.join(format!("{library:?}-{first_id}.log")));
            let mut command = library.command(arguments.len());
            command.arg(cluster.bootstrap()).args(arguments);
            command.env("OUTAGE_PERIOD_MS", PERIOD_MS.to_string());
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut process = Process::spawn(command.stderr(log.unwrap()));
            let output = BufReader::new(process.0.stdout.take().unwrap());
            let deliveries = Arc::clone(&deliveries);
            std::thread::spawn(move || {
                for line in output.lines().map_while(Result::ok) {
                    record(&mut deliveries.lock().unwrap(), &line);
                }
            });
            process
        };
        Self {
            by_id,
            _processes: arguments.into_iter().map(spawn).collect(),
            deliveries,
        }
    }

    /// The clients that have not yet, on every partition, completed the records sent before `mark`
    /// and succeeded with a later one.
    pub(crate) fn lagging(&self, mark: i64) -> Vec<Client> {
        let deliveries = self.deliveries();
        let is_current = |records: &BTreeMap<i64, Delivery>| {
            let mut later = records.range(mark..);
            later.any(|(_, it)| matches!(it, Delivery::Succeeded(_)))
                && records
                    .range(..mark)
                    .all(|(_, it)| *it != Delivery::Pending)
        };
        let lagging = self.by_id.iter().filter(|(id, _)| {
            !(0..PARTITIONS).all(|index| deliveries.get(&(**id, index)).is_some_and(is_current))
        });
        let mut lagging = Vec::from_iter(lagging.map(|(_, client)| *client));
        lagging.dedup();
        lagging
    }

    /// Removes and returns the records sent before `mark`.
    pub(crate) fn take(&self, mark: i64) -> Deliveries {
        let mut deliveries = self.deliveries();
        let taken = deliveries.iter_mut().map(|(key, records)| {
            let later = records.split_off(&mark);
            (*key, std::mem::replace(records, later))
        });
        taken.collect()
    }

    fn deliveries(&self) -> MutexGuard<'_, Deliveries> {
        self.deliveries.lock().unwrap()
    }
}

pub(crate) fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

fn record(deliveries: &mut Deliveries, line: &str) {
    let [event, id, partition, sent, time, _] = Vec::from_iter(line.split(' '))[..] else {
        panic!("invalid output of a client: {line:?}");
    };
    let records = deliveries.entry((id.parse().unwrap(), partition.parse().unwrap()));
    let delivery = records.or_default().entry(sent.parse().unwrap());
    let delivery = delivery.or_insert(Delivery::Pending);
    // A record that is read again after a rebalance is no progress.
    if *delivery == Delivery::Pending {
        *delivery = match event {
            "sent" => Delivery::Pending,
            "failed" => Delivery::Failed(time.parse().unwrap()),
            _ => Delivery::Succeeded(time.parse().unwrap()),
        };
    }
}
