//! Takes samples on three Apache Kafka brokers under load.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use super::clients::{BACKGROUND_TOPIC, Clients};
use super::cluster::{BROKERS, Cluster, Direction};
use super::drain;
use super::figures::{Figure, Sample, TOLERATED_MS};
use super::ledger::{ACKS_ONE, CLIENT_NAMES};
use super::logs::{Logs, count_backoffs};
use super::method::{Method, elect};
use super::restart;
use super::roll::{self, Phase};
use super::setup::{Setup, Size};
use super::stop;
use crate::Result;
use crate::events::now_ms;
use crate::process::{apache_tool, klamm_tool};
use crate::usage::MachineTicks;

const WARM_UP_ROUNDS: usize = 2;
/// A sample includes the sends that may be in flight when its command starts.
const LEAD_IN_MS: i64 = 200;
const IDLE: Duration = Duration::from_secs(5);

pub(super) struct Testbed {
    pub(super) clients: Clients,
    pub(super) cluster: Cluster,
    pub(super) setup: Setup,
    /// The binary of [`Method::BaselineDrain`].
    baseline: Option<PathBuf>,
}

impl Testbed {
    pub(super) fn start(setup: Setup, java_only: bool, baseline: Option<PathBuf>) -> Result<Self> {
        let [background, _] = setup.size.background_load().unwrap_or([1, 0]);
        let fixed_topics = [(BACKGROUND_TOPIC, background), ("__transaction_state", 1)];
        let (layout, fixed_topics) = match setup.size {
            Size::Small | Size::Large | Size::Skewed { .. } | Size::Written { .. } => {
                (Direction::Back, &fixed_topics[..])
            }
            Size::Even => (Direction::Spread, &fixed_topics[..]),
            Size::Restarted => (Direction::Away, &[][..]),
        };
        let cluster = Cluster::start(setup.spec(), setup.size.leaders(), layout, fixed_topics)?;
        let mut clients = Clients::start(&cluster.nodes, setup.size, java_only)?;
        clients.recover()?;
        Ok(Self {
            clients,
            cluster,
            setup,
            baseline,
        })
    }

    /// Lets the JVMs compile their code for leader changes.
    pub(super) fn warm_up(&mut self) -> Result<()> {
        for _ in 0..WARM_UP_ROUNDS {
            self.move_leaders_away()?;
            if self.setup.size == Size::Restarted {
                restart::require_trial(&self.cluster)?;
            } else {
                self.cluster.elect_all()?;
            }
            self.cluster.wait_for_preferred_leaders()?;
            self.clients.recover()?;
        }
        Ok(())
    }

    /// Runs a method, and observes the clients until they have recovered.
    pub(super) fn measure(&mut self, method: Method, keep: Option<&Path>) -> Result<Sample> {
        if method.is_election() {
            self.move_leaders_away()?;
        }
        self.delay_fsyncs(self.setup.size.fsync_delay());
        let (logs, mut phases) = (Logs::from_now(&self.cluster.nodes)?, Vec::new());
        let (start, ticks) = (now_ms(), MachineTicks::read()?);
        let costs = self.run(method, &mut phases);
        let skipped = if method.is_stop() {
            0
        } else {
            self.cluster.count_skipped()?
        };
        let costs = match costs {
            // A paced election fails if it skips a partition, which is a result.
            Err(_) if method == Method::Paced && skipped > 0 => Vec::new(),
            costs => costs?,
        };
        let window = start - LEAD_IN_MS..self.clients.recover()?;
        let (cpu, logs) = (
            MachineTicks::read()?.percent_busy_since(ticks),
            logs.read()?,
        );
        if let Some(dir) = keep {
            self.save(dir, start, window.clone(), &logs)?;
        }
        let mut sample = Sample::new(method, &self.clients.ledger(), start, window, &phases);
        sample.figures.extend(costs);
        sample.figures.extend([
            (Figure::Backoffs, count_backoffs(&logs.concat()) as f64),
            (Figure::Skipped, skipped as f64),
            (Figure::MachineCpu, cpu),
        ]);

        if method.is_stop() {
            self.delay_fsyncs(Duration::ZERO);
            stop::undo(&self.cluster)?;
            self.clients.recover()?;
        }
        Ok(sample)
    }

    /// Adds the lost `acks=1` records to each sample, and returns the number of records read.
    pub(super) fn audit(&mut self, samples: &mut [Sample]) -> Result<usize> {
        let lost = self.clients.audit()?;
        let ledger = self.clients.ledger();
        if ledger.has_client(ACKS_ONE) {
            for sample in samples {
                let own = lost.iter().filter(|it| sample.window.contains(it));
                sample.figures.insert(Figure::Lost, own.count() as f64);
            }
        }
        Ok(ledger.read_count())
    }

    /// Moves the leaders, and returns the costs of the command.
    fn run(
        &mut self,
        method: Method,
        phases: &mut Vec<(Phase, i64)>,
    ) -> Result<Vec<(Figure, f64)>> {
        let (cluster, nodes) = (&self.cluster, &self.cluster.nodes);
        let mut roll = |flags| match self.setup.size {
            Size::Even => roll::run(nodes, flags),
            _ => roll::run_in_phases(cluster, &mut self.clients, flags, phases),
        };
        let command = match method {
            Method::Paced => elect(nodes, &klamm_tool("elect"), &[])?,
            Method::Unpaced => elect(nodes, &klamm_tool("elect"), &["--no-pace"])?,
            Method::Apache => elect(nodes, &apache_tool(), &[])?,
            Method::DrainedRoll => roll(&[])?,
            Method::PacedRoll => roll(&["--no-drain"])?,
            Method::UnpacedRoll => roll(&["--no-drain", "--no-pace"])?,
            Method::Script => {
                let start = now_ms();
                roll::run_script(cluster, Duration::ZERO)?;
                return Ok(vec![(Figure::Time, (now_ms() - start) as f64)]);
            }
            Method::PacedDrain | Method::BaselineDrain | Method::UnpacedDrain => {
                let binary = match &self.baseline {
                    Some(path) if method == Method::BaselineDrain => path,
                    _ => klamm_harness::binary(),
                };
                let flag = match method {
                    Method::UnpacedDrain => "--no-pace",
                    _ => "--pace",
                };
                return drain::run(cluster, &mut self.clients, binary, &[flag], phases);
            }
            Method::Stop => return stop::run(cluster, false),
            Method::HookedStop => return stop::run(cluster, true),
            Method::Idle => {
                sleep(IDLE);
                return Ok(Vec::new());
            }
        };
        Ok(vec![
            (Figure::Time, command.milliseconds),
            (Figure::Memory, command.mebibytes),
        ])
    }

    /// Leaves every partition in need of an election. To save time, fsyncs are not delayed.
    fn move_leaders_away(&mut self) -> Result<()> {
        self.delay_fsyncs(Duration::ZERO);
        self.cluster.move_leaders_away()?;
        self.clients.recover().map(drop)
    }

    fn delay_fsyncs(&self, delay: Duration) {
        if !self.setup.real_disk {
            for id in BROKERS {
                self.cluster.nodes.slow_disk(id, delay);
            }
        }
    }

    /// Writes the brokers' logs, and the delayed sends with their offsets from `start`.
    fn save(&self, dir: &Path, start: i64, window: Range<i64>, logs: &[String]) -> Result<()> {
        fs::create_dir_all(dir)?;
        for (id, text) in BROKERS.iter().zip(logs) {
            fs::write(dir.join(format!("broker-{id}.log")), text)?;
        }
        let ledger = self.clients.ledger();
        let sends = (0..CLIENT_NAMES.len()).flat_map(|it| ledger.sends(it, window.clone()));
        let mut delayed = Vec::from_iter(sends.filter(|it| it.latency() > TOLERATED_MS));
        delayed.sort_by_key(|it| it.sent);
        let mut text = "unix_ms\toffset_ms\tlatency_ms\tclient\tpartition\n".to_owned();
        for send in delayed {
            let (sent, offset, latency) = (send.sent, send.sent - start, send.latency());
            let (client, partition) = (CLIENT_NAMES[send.client], send.partition);
            text += &format!("{sent}\t{offset}\t{latency}\t{client}\t{partition}\n");
        }
        Ok(fs::write(dir.join("sends.tsv"), text)?)
    }
}
