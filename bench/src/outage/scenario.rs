//! The scenarios: their faults, loads, figures and targets.

use std::fmt;
use std::time::Duration;

use super::clients::{Application, CONSUMED, Load};
use super::faults::{self, Fault, Outage};
use super::testbed::{Settings, Testbed};
use super::{Figure, audit, costs};
use crate::{Result, Target, Unit};

/// The default of `klamm.broker.stall.timeout.ms`, which is the session timeout.
const STALL_TIMEOUT_MS: f64 = 9_000.0;
/// That of the tuned Java producer.
const REQUEST_TIMEOUT_MS: f64 = 5_000.0;
const NEVER: Target = Target::most(0.0);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Scenario {
    Election,
    Term,
    Kill,
    Pause,
    SlowDisk,
    Freeze,
    HungDisk,
    Idle,
    HungDiskOne,
    HungDiskTwelve,
    PowerFailure,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Election => "preferred election",
            Self::Term => "SIGTERM",
            Self::Kill => "kill -9",
            Self::Pause => "5 s pause",
            Self::SlowDisk => "slow disk",
            Self::Freeze => "frozen",
            Self::HungDisk => "hung disk",
            Self::Idle => "idle",
            Self::HungDiskOne => "hung disk, 1 producer",
            Self::HungDiskTwelve => "hung disk, 12 producers",
            Self::PowerFailure => "power failure",
        })
    }
}

impl Scenario {
    pub(super) fn applies_to(self, settings: Settings) -> bool {
        match settings {
            Settings::Tuned => true,
            Settings::Default => self.own_load().is_none() || self == Self::Idle,
        }
    }

    /// Targets need several samples. So does a planned leader change, whose stall depends on a race
    /// between the brokers.
    pub(super) fn is_repeated(self, settings: Settings) -> bool {
        match self {
            Self::Election | Self::Term | Self::Pause | Self::PowerFailure => true,
            _ => self.time_targets(settings).is_some(),
        }
    }

    /// Whether the result depends on the available CPU time more than on timeouts.
    pub(super) fn is_cpu_bound(self) -> bool {
        matches!(self, Self::Election | Self::Term | Self::Kill)
    }

    /// Returns the load of a scenario that does not run the usual clients.
    pub(super) fn own_load(self) -> Option<Load> {
        match self {
            Self::Idle => Some(Load::Producers(0)),
            Self::HungDiskOne | Self::PowerFailure => Some(Load::Producers(1)),
            Self::HungDiskTwelve => Some(Load::Producers(12)),
            _ => None,
        }
    }

    /// How long an outage is observed. Only default clients have timeouts of up to a minute.
    pub(super) fn window(self) -> Duration {
        Duration::from_secs(if self.own_load().is_none() { 75 } else { 30 })
    }

    pub(super) async fn measure(self, testbed: &mut Testbed, phase: f64) -> Result<Vec<Figure>> {
        if self == Self::Idle {
            return costs::idle(&testbed.nodes).await;
        }
        let Some(fault) = self.fault() else {
            faults::fail_power(testbed, CONSUMED).await?;
            return Ok(Vec::new());
        };
        let logs = costs::Logs::from_now(&testbed.nodes)?;
        let outage = fault.observe(testbed, self.window(), phase).await?;
        let mut figures = self.figures(&outage, testbed.settings);
        if self == Self::Kill {
            figures.extend(logs.retries(&testbed.nodes)?);
        }
        Ok(figures)
    }

    /// Repairs the fault, and counts failed sends and lost records once all clients have resumed.
    pub(super) async fn conclude(self, testbed: &mut Testbed) -> Result<Vec<Figure>> {
        if self == Self::Idle {
            return Ok(Vec::new());
        }
        if let Some(fault) = self.fault() {
            fault.repair(testbed).await?;
        }
        testbed.wait_for_steady_state().await?;
        let audit = audit::run(testbed).await?;
        let mut figures = vec![
            Figure::total("failed sends", audit.failed),
            Figure::total("acknowledged acks=all records", audit.acks_all.acknowledged),
            Figure::total("lost acks=all records", audit.acks_all.lost).with_target(NEVER),
        ];
        if self.own_load().is_none() {
            // Any leader change can lose some, but a pause must not cause one.
            let target = match self {
                Self::Pause => NEVER,
                _ => Target::NONE,
            };
            figures.extend([
                Figure::total("acknowledged acks=1 records", audit.acks_one.acknowledged),
                Figure::total("lost acks=1 records", audit.acks_one.lost).with_target(target),
            ]);
        }
        Ok(figures)
    }

    fn fault(self) -> Option<Fault> {
        Some(match self {
            Self::Election => Fault::Election,
            Self::Term => Fault::Term,
            Self::Kill => Fault::Kill,
            Self::Pause => Fault::Pause,
            Self::Freeze => Fault::Freeze,
            Self::SlowDisk => Fault::SlowDisk,
            Self::HungDisk | Self::HungDiskOne | Self::HungDiskTwelve => Fault::HungDisk,
            Self::Idle | Self::PowerFailure => return None,
        })
    }

    /// Returns the targets of the time to new leaders, and of the Java producer's longest send.
    fn time_targets(self, settings: Settings) -> Option<[Target; 2]> {
        let after_stall = STALL_TIMEOUT_MS + 4_000.0;
        match (self, settings) {
            // The producer's metadata backoff bounds its longest send.
            (Self::Kill, Settings::Tuned) => Some([40.0, 8.0].map(Target::ratio)),
            // The hung broker still completes a handshake, so the producer may request metadata
            // from it. Each such request adds a timeout, whatever the controller does.
            (Self::HungDiskOne, Settings::Tuned) => Some([Target::most(after_stall), Target::NONE]),
            (Self::HungDiskTwelve, Settings::Tuned) => {
                Some([after_stall, after_stall + REQUEST_TIMEOUT_MS].map(Target::most))
            }
            _ => None,
        }
    }

    fn figures(self, outage: &Outage, settings: Settings) -> Vec<Figure> {
        let time = |name: String, value| Figure::new(name, Unit::Milliseconds, value);
        let [leaders_target, send_target] =
            self.time_targets(settings).unwrap_or([Target::NONE; 2]);
        let leaders = match self {
            Self::Pause => {
                Figure::total("failovers", outage.new_leaders.is_finite().into()).with_target(NEVER)
            }
            _ => time("new leaders".into(), outage.new_leaders).with_target(leaders_target),
        };
        let producer = match self.own_load() {
            None => Application::DEFAULT_JAVA_PRODUCER,
            Some(_) => Application::TUNED_JAVA_PRODUCER,
        };
        let [led, followed] = outage.gaps[&producer];
        let longest = time(format!("{producer}, all partitions"), led.max(followed));
        let mut figures = vec![leaders, longest.with_target(send_target)];
        for (application, [led, followed]) in &outage.gaps {
            figures.push(time(format!("{application}, led"), *led));
            figures.push(time(format!("{application}, followed"), *followed));
        }
        figures
    }
}
