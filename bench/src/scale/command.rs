//! Runs one command against a new mock, and verifies its effect.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fs, thread};

use klamm_protocol::ApiKey;

use super::cluster::{Cluster, RACKS, Spec, Status};
use super::mock::Mock;
use super::traffic::Traffic;
use super::{apis, load, placement};
use crate::process::{self, Sample};
use crate::{Result, usage};

/// The broker that is probed, drained, elected or restarted.
const BROKER: i32 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The phases of a restart, in each of which `roll` must wait.
pub(super) const PHASES: [(Status, &str); 2] = [
    (Status::Down, "while the broker is down"),
    (Status::CatchingUp, "while the broker is outside its ISRs"),
];

#[derive(Clone, Copy)]
pub(super) enum Command {
    Check,
    Ready,
    Drain,
    Elect,
    Generate,
    Rebalance,
    Remove,
    Factor,
    Execute,
    Traffic,
    Balance,
    Roll(Wait),
}

/// The duration of each phase of a restart, in two parts that are counted separately.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) lead_in: Duration,
    pub(super) window: Duration,
}

pub(super) struct Cost {
    pub(super) process: Sample,
    pub(super) traffic: Traffic,
    /// The responses that describe the whole cluster once.
    pub(super) state: Traffic,
    /// The number of offsets that were looked up by timestamp.
    pub(super) lookups: usize,
    /// The rounds of an `--execute`, each of which starts one batch of copies.
    pub(super) rounds: Option<usize>,
    pub(super) mock_cpu: Duration,
    /// For a roll, the traffic in each of [`PHASES`].
    pub(super) phases: Vec<PhaseTraffic>,
}

pub(super) struct PhaseTraffic {
    pub(super) lead_in: Traffic,
    pub(super) window: Traffic,
    /// The measured length of the window.
    pub(super) seconds: f64,
}

impl Command {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Check | Self::Ready => "check",
            Self::Drain => "drain",
            Self::Elect => "elect",
            Self::Generate | Self::Rebalance | Self::Remove | Self::Factor | Self::Execute => {
                "reassignments"
            }
            Self::Traffic => "leaders",
            Self::Balance => "balance",
            Self::Roll(_) => "roll",
        }
    }

    pub(super) fn measure(self, binary: &Path, spec: Spec, extra: &[String]) -> Result<Cost> {
        if ((spec.brokers - spec.empty_brokers) as usize) < RACKS {
            return Err("a rack has no broker for its replicas; raise --brokers".into());
        }
        let mut mock = Mock::start(spec)?;
        let state = apis::read_state(mock.cluster())?;
        let led = mock
            .cluster()
            .read()
            .partitions()
            .filter(|it| it.leader == BROKER)
            .count();
        if led == 0 {
            return Err(format!("broker {BROKER} leads no partition; raise --partitions").into());
        }
        if let Self::Elect = self {
            mock.set_status(BROKER, Status::Down)?;
            mock.set_status(BROKER, Status::InSync)?;
        }
        let directory = tempfile::tempdir()?;
        let [plan, restarts] = ["plan.json", "restarts"].map(|it| directory.path().join(it));
        if let Self::Execute = self {
            fs::write(
                &plan,
                placement::follower_moves(&mock.cluster().read(), BROKER),
            )?;
        }
        let mut words = vec![binary.display().to_string(), self.name().to_owned()];
        words.extend(self.arguments(spec, &plan, &restarts));
        words.extend(["--bootstrap-server".to_owned(), mock.address(spec.brokers)]);
        words.extend_from_slice(extra);
        // `drain` has its own scenario. A baseline may be a release that drains only on request.
        if matches!(self, Self::Roll(_)) && binary == klamm_harness::binary() {
            words.push("--no-drain".to_owned());
        }

        let cpu_before = usage::cpu_time(std::process::id())?;
        let (process, phases) = thread::scope(|scope| {
            let child = scope.spawn(|| process::sample(&words, &[]));
            let phases = match self {
                Self::Roll(wait) => restart(&mut mock, wait, &restarts, || child.is_finished()),
                _ => Ok(Vec::new()),
            };
            (child.join().expect("sampling does not panic"), phases)
        });
        mock.require_no_error()?;
        let traffic = mock.traffic();
        let batches = traffic.responses(ApiKey::ALTER_PARTITION_REASSIGNMENTS);
        let cost = Cost {
            process: process?,
            rounds: matches!(self, Self::Execute).then_some(batches),
            traffic,
            state,
            lookups: mock.cluster().read().lookups.load(Ordering::Relaxed),
            mock_cpu: usage::cpu_time(std::process::id())? - cpu_before,
            phases: phases?,
        };
        if matches!(self, Self::Roll(_)) && fs::read_to_string(restarts)? != format!("{BROKER}\n") {
            return Err(
                format!("the roll must restart only broker {BROKER}, and only once").into(),
            );
        }
        match self {
            Self::Generate => placement::require_share(&words, spec)?,
            Self::Rebalance => placement::require_rebalance(&words, mock.cluster())?,
            Self::Remove => {
                let hosted = mock.cluster().read().broker(BROKER).hosted.len();
                placement::require_moves(&words, hosted)?;
            }
            Self::Factor => placement::require_moves(&words, spec.partitions as usize)?,
            Self::Execute => placement::require_executed(&mock.cluster().read(), BROKER, led)?,
            Self::Traffic => load::require_accuracy(&words, mock.cluster())?,
            _ => {}
        }
        self.verify(&mock.cluster().read(), led)?;
        Ok(cost)
    }

    fn arguments(self, spec: Spec, plan: &Path, restarts: &Path) -> Vec<String> {
        let (broker, plan) = (&BROKER.to_string(), &plan.display().to_string());
        // The command returns at once, so that the roll itself must wait for the broker.
        let restart = &format!("echo $KLAMM_NODE_ID >>'{}'", restarts.display());
        let journal = &format!("{plan}.journal");
        let new_brokers = spec.brokers - spec.empty_brokers + 1..=spec.brokers;
        let new_brokers: Vec<_> = new_brokers.map(|id| id.to_string()).collect();
        let words: &[&str] = match self {
            Self::Check => &["--strict"],
            Self::Ready => &["--ready", broker],
            Self::Drain => &[broker, "--plan", plan],
            Self::Elect => &["--election-type=preferred", "--all-topic-partitions"],
            Self::Generate => &["--generate", "--add-broker", &new_brokers.join(",")],
            Self::Remove => &["--generate", "--remove-broker", broker],
            Self::Factor => &["--generate", "--replication-factor=4", "--all"],
            Self::Rebalance => &["--generate", "--rebalance"],
            // 25 is also the default limit for partitions that are being written.
            Self::Execute => &[
                "--execute",
                plan,
                "--journal",
                journal,
                "--batch-size=25",
                "--throttle=100GB",
                "--yes",
            ],
            Self::Traffic => &["--traffic"],
            Self::Balance => &["--weight", "bytes", "--sample=10s", "--plan", plan],
            Self::Roll(_) => &[broker, "--plan", plan, "--restart", restart, "--settle=1s"],
        };
        words.iter().map(|&word| word.to_owned()).collect()
    }

    /// Checks the final state of a cluster in which [`BROKER`] first led `led` partitions.
    pub(super) fn verify(self, cluster: &Cluster, led: usize) -> Result<()> {
        let (leaders, elections) = match self {
            Self::Check
            | Self::Ready
            | Self::Generate
            | Self::Rebalance
            | Self::Remove
            | Self::Factor
            | Self::Execute
            | Self::Traffic => (led, 0),
            Self::Balance => return load::require_even(cluster),
            Self::Drain => (0, led),
            Self::Elect | Self::Roll(_) => (led, led),
        };
        let own = cluster.partitions().filter(|it| it.leader == BROKER);
        let displaced = cluster
            .partitions()
            .filter(|it| it.leader != it.replicas[0]);
        let unread = cluster.partitions().filter(|it| match self {
            Self::Check => !it.was_read(),
            Self::Roll(_) => it.replicas.contains(&BROKER) && !it.was_read(),
            _ => false,
        });
        for (what, found, expected) in [
            ("elections", cluster.elections, elections),
            ("leaders on the broker", own.count(), leaders),
            (
                "partitions without their preferred leader",
                displaced.count(),
                0,
            ),
            (
                "partitions with a replica whose offset was not read",
                unread.count(),
                0,
            ),
        ] {
            if found != expected {
                return Err(format!("found {found} {what}, but expected {expected}").into());
            }
        }
        Ok(())
    }

    /// Checks the number of `lookups` by timestamp, each of which reads a segment on a real broker.
    /// A check must send none, and a move needs them to compare the logs.
    pub(super) fn verify_lookups(self, lookups: usize) -> Result<()> {
        let compares_logs = match self {
            Self::Check
            | Self::Ready
            | Self::Generate
            | Self::Rebalance
            | Self::Remove
            | Self::Factor
            | Self::Traffic => false,
            Self::Drain | Self::Balance | Self::Elect | Self::Roll(_) => true,
            Self::Execute => return Ok(()),
        };

        match (compares_logs, lookups) {
            (true, 0) => Err("found no lookup by timestamp, so no logs were compared".into()),
            (false, 1..) => {
                Err(format!("found {lookups} lookups by timestamp, but expected 0").into())
            }
            _ => Ok(()),
        }
    }
}

/// Takes the broker through a restart, once the restart command has created the file `request`.
fn restart(
    mock: &mut Mock,
    wait: Wait,
    request: &Path,
    has_exited: impl Fn() -> bool,
) -> Result<Vec<PhaseTraffic>> {
    while !request.exists() {
        if has_exited() {
            return Err("the roll did not run the restart command".into());
        }
        thread::sleep(POLL_INTERVAL);
    }
    let mut phases = Vec::new();
    for (status, name) in PHASES {
        mock.set_status(BROKER, status)?;
        let lead_in = traffic_during(mock, wait.lead_in);
        let start = Instant::now();
        phases.push(PhaseTraffic {
            lead_in,
            window: traffic_during(mock, wait.window),
            seconds: start.elapsed().as_secs_f64(),
        });
        if has_exited() {
            return Err(format!("the roll must not exit {name}").into());
        }
    }
    mock.set_status(BROKER, Status::InSync)?;
    Ok(phases)
}

fn traffic_during(mock: &Mock, duration: Duration) -> Traffic {
    let earlier = mock.traffic();
    thread::sleep(duration);
    mock.traffic().since(&earlier)
}
