//! Turns the costs of commands into the rows of the report.

use super::GROWTH;
use super::command::{Cost, PHASES};
use crate::report::Row;
use crate::{Samples, Target, Unit};

/// The costs of one command. A binary that failed or did not run has none.
pub(super) struct Comparison {
    pub(super) name: String,
    pub(super) klamm: Option<Cost>,
    pub(super) baseline: Option<Cost>,
}

#[derive(Default)]
pub(super) struct Limits {
    /// The responses, as a multiple of the cluster's state.
    pub(super) states: Target,
    pub(super) cpu: Target,
    pub(super) memory: Target,
    /// The growth of both the responses and the CPU time.
    pub(super) growth: Target,
    /// The download rate during a wait.
    pub(super) rate: Target,
}

impl Comparison {
    pub(super) fn costs(&self, limits: &Limits) -> [Row; 5] {
        let mut bytes = self.row("responses", Unit::Megabytes, Target::NONE, megabytes);
        bytes.notes =
            self.notes(|cost| format!("{}; {} lookups by timestamp", cost.traffic, cost.lookups));
        let mut states = self.row("responses / state", Unit::Factor, limits.states, |it| {
            it.traffic.megabytes() / it.state.megabytes()
        });
        states.notes = self.notes(|it| Unit::Megabytes.format(it.state.megabytes()) + " of state");
        let cpu = self.row(
            self.cpu_name(),
            Unit::Milliseconds,
            limits.cpu,
            cpu_milliseconds,
        );
        let memory = self.row("peak memory", Unit::MiB, limits.memory, |it| {
            it.process.mebibytes
        });
        let mut time = self.row("time", Unit::Milliseconds, Target::NONE, |it| {
            it.process.milliseconds
        });
        time.notes = self.notes(|it| {
            let (cpu, slowest) = (it.mock_cpu, it.traffic.slowest);
            format!("mock CPU {cpu:.1?}, slowest response {slowest:.1?}")
        });
        [bytes, states, cpu, memory, time]
    }

    pub(super) fn growth_from(&self, small: &Self, limits: &Limits) -> [Row; 2] {
        let row = |quantity: &str, value: fn(&Cost) -> f64| {
            let growth = |large: &Option<Cost>, small: &Option<Cost>| {
                Some(value(large.as_ref()?) / value(small.as_ref()?))
            };
            let name = format!("{}: growth of {quantity} for {GROWTH}x", self.name);
            samples(
                growth(&self.klamm, &small.klamm),
                growth(&self.baseline, &small.baseline),
            )
            .row(name, Unit::Factor, limits.growth)
        };
        [
            row("responses", megabytes),
            row(self.cpu_name(), cpu_milliseconds),
        ]
    }

    fn cpu_name(&self) -> &'static str {
        match self.klamm.as_ref().and_then(|cost| cost.rounds) {
            Some(_) => "CPU per round",
            None => "CPU",
        }
    }

    pub(super) fn rates(&self, limits: &Limits) -> impl Iterator<Item = Row> {
        PHASES.iter().enumerate().map(|(index, (_, name))| {
            let mut row = self.row(name, Unit::MegabytesPerSecond, limits.rate, |it| {
                it.phases[index].window.megabytes() / it.phases[index].seconds
            });
            row.notes = self.notes(|it| {
                let phase = &it.phases[index];
                let lead_in = Unit::Megabytes.format(phase.lead_in.megabytes());
                format!("{}, after a lead-in of {lead_in}", phase.window)
            });
            row
        })
    }

    fn row(&self, quantity: &str, unit: Unit, target: Target, value: impl Fn(&Cost) -> f64) -> Row {
        let samples = samples(
            self.klamm.as_ref().map(&value),
            self.baseline.as_ref().map(&value),
        );
        samples.row(format!("{}: {quantity}", self.name), unit, target)
    }

    fn notes(&self, describe: impl Fn(&Cost) -> String) -> String {
        let own = self.klamm.as_ref().map_or("failed".to_owned(), &describe);
        match self.baseline.as_ref().map(describe) {
            Some(peer) if peer != own => format!("{own}; peer: {peer}"),
            _ => own,
        }
    }
}

fn megabytes(cost: &Cost) -> f64 {
    cost.traffic.megabytes()
}

/// A larger file has more rounds, and each scans the larger cluster, so their total says little.
fn cpu_milliseconds(cost: &Cost) -> f64 {
    cost.process.cpu_milliseconds / cost.rounds.unwrap_or(1) as f64
}

fn samples(klamm: Option<f64>, baseline: Option<f64>) -> Samples {
    let mut samples = klamm.map(Samples::of_klamm).unwrap_or_default();
    if let Some(value) = baseline {
        samples.add(false, value);
    }
    samples
}
