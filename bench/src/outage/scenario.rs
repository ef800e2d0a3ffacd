//! The scenarios: their faults, loads, figures and targets.

use std::fmt;
use std::time::Duration;

use super::clients::{Application, CONSUMED, Load};
use super::faults::{self, Fault, Outage};
use super::testbed::{Settings, Testbed};
use super::{Figure, audit, costs};
use crate::{Result, Target, Unit};

const SESSION_TIMEOUT_MS: f64 = 9_000.0;
/// That of the tuned Java producer.
const REQUEST_TIMEOUT_MS: f64 = 5_000.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Scenario {
    Election,
    Term,
    Kill,
    SlowDisk,
    Freeze,
    HungDisk,
    Idle,
    FreezeTuned,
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
            Self::SlowDisk => "slow disk",
            Self::Freeze => "frozen",
            Self::HungDisk => "hung disk",
            Self::Idle => "idle",
            Self::FreezeTuned => "frozen, tuned clients only",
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
            Settings::Default => self.load() == Load::All || self == Self::Idle,
            Settings::ShortSession => matches!(self, Self::Kill | Self::FreezeTuned),
        }
    }

    /// An election's stall depends on a race between the brokers, so one sample says little.
    pub(super) fn is_repeated(self, settings: Settings) -> bool {
        self == Self::Election || self.has_targets(settings)
    }

    /// Whether the result depends on the available CPU time more than on timeouts.
    pub(super) fn is_cpu_bound(self) -> bool {
        matches!(self, Self::Election | Self::Term | Self::Kill)
    }

    pub(super) fn load(self) -> Load {
        match self {
            Self::Idle => Load::Producers(0),
            Self::FreezeTuned => Load::Tuned,
            Self::HungDiskOne | Self::PowerFailure => Load::Producers(1),
            Self::HungDiskTwelve => Load::Producers(12),
            _ => Load::All,
        }
    }

    /// How long an outage is observed. Only default clients have timeouts of up to a minute.
    pub(super) fn window(self) -> Duration {
        Duration::from_secs(if self.load() == Load::All { 75 } else { 30 })
    }

    pub(super) async fn measure(self, testbed: &mut Testbed) -> Result<Vec<Figure>> {
        if self == Self::Idle {
            return costs::idle(&testbed.nodes).await;
        }
        let Some(fault) = self.fault() else {
            faults::fail_power(testbed, CONSUMED).await?;
            return Ok(Vec::new());
        };
        let logs = costs::Logs::from_now(&testbed.nodes)?;
        let outage = fault.observe(testbed, self.window()).await?;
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
        let total = |name, count, target| Figure {
            is_summed: true,
            target,
            ..Figure::new(name, Unit::Count, count as f64)
        };
        Ok(vec![
            total("acknowledged records", audit.acknowledged, Target::NONE),
            total("failed sends", audit.failed, Target::NONE),
            total("lost records", audit.lost, Target::most(0.0)),
        ])
    }

    fn fault(self) -> Option<Fault> {
        Some(match self {
            Self::Election => Fault::Election,
            Self::Term => Fault::Signal("TERM"),
            Self::Kill => Fault::Signal("KILL"),
            Self::Freeze | Self::FreezeTuned => Fault::Signal("STOP"),
            Self::SlowDisk => Fault::SlowDisk,
            Self::HungDisk | Self::HungDiskOne | Self::HungDiskTwelve => Fault::HungDisk,
            Self::Idle | Self::PowerFailure => return None,
        })
    }

    fn has_targets(self, settings: Settings) -> bool {
        settings == Settings::Tuned && (self == Self::PowerFailure || self.target().is_some())
    }

    /// Returns the producer whose longest send on any partition has a target, and that target.
    fn target(self) -> Option<(Application, Target)> {
        let tuned = |most| Some((Application::TUNED_JAVA_PRODUCER, Target::most(most)));
        match self {
            Self::Kill => Some((Application::DEFAULT_JAVA_PRODUCER, Target::ratio(20.0))),
            Self::FreezeTuned => tuned(REQUEST_TIMEOUT_MS + 1_000.0),
            Self::HungDiskOne | Self::HungDiskTwelve => tuned(2.0 * SESSION_TIMEOUT_MS),
            _ => None,
        }
    }

    fn figures(self, outage: &Outage, settings: Settings) -> Vec<Figure> {
        let time = |name: String, value| Figure::new(name, Unit::Milliseconds, value);
        let mut figures = vec![time("new leaders".into(), outage.new_leaders)];
        if matches!(self, Self::HungDiskOne | Self::HungDiskTwelve) {
            figures[0].target = Target::most(SESSION_TIMEOUT_MS);
        }
        if let Some((producer, target)) = self.target().filter(|_| self.has_targets(settings)) {
            let [led, followed] = outage.gaps[&producer];
            let longest = time(format!("{producer}, all partitions"), led.max(followed));
            figures.push(Figure { target, ..longest });
        }
        for (application, [led, followed]) in &outage.gaps {
            figures.push(time(format!("{application}, led"), *led));
            figures.push(time(format!("{application}, followed"), *followed));
        }
        figures
    }
}
