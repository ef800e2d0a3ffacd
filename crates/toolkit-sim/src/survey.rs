//! Measures how often producers that stop writing on their own stop a good roll.
//!
//! Each run restarts three brokers with the default settling time, and has no fault. One job writes
//! all partitions, and takes up to 5 s to find a new leader. All times are drawn uniformly.
//!
//! `cargo run -p klamm-toolkit-sim -- --producers 0..40` prints the stopped rolls for each kind of
//! job. A trial takes a minute without records for rejected writes, so a job that ends or pauses
//! for minutes can stop a roll. Continuing that roll finishes it.

use std::fmt;
use std::ops::Range;

use fastrand::Rng;
use klamm_client::leadership::RollOptions;

use crate::report::Milestone;
use crate::scenario::{Command, RollSpec, START, Scenario, seconds};
use crate::traffic::Traffic;
use crate::{Report, simulate};

/// A kind of producers.
#[derive(Clone, Copy, Debug)]
pub enum Producers {
    /// They write without a pause.
    Steady,
    /// They write for 1 to 60 s, and pause for 1 to 50 s.
    ShortPauses,
    /// They write for 1 to 60 s, and pause for 1 to 5 minutes.
    LongPauses,
    /// They end within the roll's first 100 s.
    Ending,
    /// They write at random, on average every 1 to 60 s.
    Random,
}

/// The rolls with one kind of producers.
#[derive(Debug)]
pub struct Survey {
    producers: Producers,
    /// The sum of the runs. A stopped roll is a violation only if it cannot be continued, or if its
    /// producers are steady.
    pub report: Report,
}

impl Producers {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::Steady,
        Self::ShortPauses,
        Self::LongPauses,
        Self::Ending,
        Self::Random,
    ];

    /// Runs one roll for each seed.
    pub fn survey(self, seeds: Range<u64>) -> Survey {
        let mut report = Report::default();
        for seed in seeds {
            report.add(simulate(seed, |rng| self.scenario(rng)));
        }
        Survey {
            producers: self,
            report,
        }
    }

    fn scenario(self, rng: &mut Rng) -> Scenario {
        let spec = RollSpec {
            settle: RollOptions::default().settle,
            ..RollSpec::GOOD
        };
        let mut roll = Scenario::new(Command::Roll(spec), &[1, 2, 3], &[3]);
        roll.cluster.discovery_time = seconds(rng, 0..5);
        roll.cluster.topics[0].traffic = match self {
            Self::Steady => Traffic::Steady,
            Self::ShortPauses => bursts(rng, 1..50),
            Self::LongPauses => bursts(rng, 60..300),
            Self::Ending => Traffic::Ending(START + seconds(rng, 0..100)),
            Self::Random => Traffic::Random {
                interval: seconds(rng, 1..60),
                seed: rng.u64(..),
            },
        };
        roll
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { producers, report } = self;
        let stopped = report.count(Milestone::Continuation);
        write!(
            f,
            "{producers:?}: {stopped} of {} good rolls stopped",
            report.runs
        )
    }
}

fn bursts(rng: &mut Rng, pauses: Range<u64>) -> Traffic {
    let burst = seconds(rng, 1..60);
    let pause = seconds(rng, pauses);
    let phase = (burst + pause).mul_f64(rng.f64());
    Traffic::Bursty {
        burst,
        pause,
        phase,
    }
}
