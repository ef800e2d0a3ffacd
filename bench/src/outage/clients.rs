//! The applications: one process per library, each of which hosts several clients.
//!
//! The arguments of a process are the bootstrap servers, and `ID,ROLE,SETTINGS,TOPIC` for each
//! client. A producer sends the value `ID SENT` to every partition, where `SENT` is the time in
//! milliseconds since the epoch. All do so at multiples of [`PERIOD_MS`], so that followers need
//! few fetches. A consumer is the only member of its group. [`events`] describes the output.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use klamm_harness::java::Java;
use klamm_harness::{Nodes, Process};

use super::ledger::Ledger;
use super::testbed::{ASSIGNMENT, VICTIM};
use crate::Result;
use crate::events::{self, CLIENTS_DIR};

/// The topic of the tuned Java producers, which all consumers read. No consumer therefore waits
/// for a producer with long timeouts.
pub(super) const CONSUMED: &str = "consumed";
/// The topic of the other producers.
pub(super) const UNREAD: &str = "unread";
pub(super) const PERIOD_MS: i64 = 250;

const LIBRARIES: [Library; 3] = [Library::Java, Library::Librdkafka, Library::Franz];

/// The clients that run concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Three Java producers: with default settings, with tuned settings, and with `acks=1`.
    Java,
    /// The same, and a default and a tuned client of every other role and library.
    All,
    /// This many tuned Java producers.
    Producers(usize),
}

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Application {
    role: &'static str,
    library: Library,
    settings: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Library {
    Java,
    Librdkafka,
    Franz,
}

/// A running load, which is killed on drop.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) load: Option<Load>,
    pub(super) by_id: BTreeMap<usize, Application>,
    ledger: Arc<Mutex<Ledger>>,
    processes: Vec<Process>,
}

impl Load {
    fn applications(self) -> Vec<Application> {
        let (roles, libraries): (&[&str], &[Library]) = match self {
            Self::Java => (&["producer"], &[Library::Java]),
            Self::All => (&["producer", "consumer"], &LIBRARIES),
            Self::Producers(count) => return vec![Application::TUNED_JAVA_PRODUCER; count],
        };
        let mut all = vec![Application::ACKS_ONE_JAVA_PRODUCER];
        for role in roles {
            for &library in libraries {
                all.extend(["default", "tuned"].map(|settings| Application {
                    role,
                    library,
                    settings,
                }));
            }
        }
        all
    }
}

impl Application {
    pub(super) const DEFAULT_JAVA_PRODUCER: Self = Self {
        role: "producer",
        library: Library::Java,
        settings: "default",
    };
    pub(super) const TUNED_JAVA_PRODUCER: Self = Self {
        settings: "tuned",
        ..Self::DEFAULT_JAVA_PRODUCER
    };
    pub(super) const ACKS_ONE_JAVA_PRODUCER: Self = Self {
        settings: "acks=1",
        ..Self::DEFAULT_JAVA_PRODUCER
    };

    pub(super) fn topic(self) -> &'static str {
        match self == Self::TUNED_JAVA_PRODUCER || self.role == "consumer" {
            true => CONSUMED,
            false => UNREAD,
        }
    }
}

impl fmt::Display for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let library = match self.library {
            Library::Java => "Java",
            Library::Librdkafka => "librdkafka",
            Library::Franz => "franz-go",
        };
        write!(f, "{} {library} {}", self.settings, self.role)
    }
}

impl Library {
    fn command(self) -> Command {
        static GO_DIR: LazyLock<PathBuf> =
            LazyLock::new(|| klamm_harness::prepared(&format!("{CLIENTS_DIR}/prepare")));
        match self {
            Self::Java => Java::prepared().command("klamm.interop.OutageClients", 256, &[]),
            Self::Librdkafka => {
                let mut command = Command::new(klamm_harness::python());
                command.arg(format!("{CLIENTS_DIR}/python/librdkafka_outage.py"));
                command
            }
            Self::Franz => Command::new(GO_DIR.join("franz-outage")),
        }
    }
}

impl Clients {
    pub(super) fn start(nodes: &Nodes, load: Load) -> Result<Self> {
        // A new id gives a consumer a new group, without the members of an earlier load.
        static NEXT_ID: AtomicUsize = AtomicUsize::new(0);
        let ids = std::iter::repeat_with(|| NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let mut clients = Self {
            load: Some(load),
            by_id: ids.zip(load.applications()).collect(),
            ledger: Arc::default(),
            processes: Vec::new(),
        };
        for library in LIBRARIES {
            clients.spawn(nodes, library)?;
        }
        Ok(clients)
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// Returns each application's longest gap on the partitions that the victim leads, and on the
    /// others. It is infinite unless [`Ledger::gap`] finds that the outage has ended.
    pub(super) fn gaps(&self, mark: i64, now: i64) -> BTreeMap<Application, [f64; 2]> {
        let (ledger, mut gaps) = (self.ledger(), BTreeMap::<_, [f64; 2]>::new());
        for (&id, &application) in &self.by_id {
            for (partition, replicas) in ASSIGNMENT.iter().enumerate() {
                let gap = ledger.gap(id, partition, mark, now);
                let longest = gaps.entry(application).or_default();
                let longest = &mut longest[usize::from(replicas[0] != VICTIM)];
                *longest = longest.max(gap.map_or(f64::INFINITY, |it| it as f64));
            }
        }
        gaps
    }

    /// Returns the applications that have not completed the records sent before `mark`.
    pub(super) fn lagging(&self, mark: i64, now: i64) -> Vec<String> {
        let mut gaps = self.gaps(mark, now);
        gaps.retain(|_, gaps| gaps.contains(&f64::INFINITY));
        gaps.keys().map(Application::to_string).collect()
    }

    /// Fails if a process has exited, whose clients would seem not to recover.
    pub(super) fn require_running(&mut self) -> Result<()> {
        for process in &mut self.processes {
            if let Some(status) = process.0.try_wait()? {
                return Err(format!("a client process exited with {status}").into());
            }
        }
        Ok(())
    }

    fn spawn(&mut self, nodes: &Nodes, library: Library) -> Result<()> {
        let hosted = self.by_id.iter().filter(|(_, it)| it.library == library);
        let arguments: Vec<String> = hosted
            .map(|(id, it)| format!("{id},{},{},{}", it.role, it.settings, it.topic()))
            .collect();
        if arguments.is_empty() {
            return Ok(());
        }
        let mut command = library.command();
        command.arg(nodes.bootstrap()).args(arguments);
        let log = nodes.dir().join(format!("{library:?}.log"));
        let ledger = Arc::clone(&self.ledger);
        let process = events::spawn(&mut command, &log, move |it| lock(&ledger).record(it))?;
        self.processes.push(process);
        Ok(())
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}
