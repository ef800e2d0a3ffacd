//! The measured quantities, their targets and their rows.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::ledger::{JAVA, LIBRDKAFKA, Ledger, SLOW_MS, TRANSACTIONS};
use super::method::Method;
use super::roll::Phase;
use super::setup::{Backoff, Setup, Size};
use crate::events::Event;
use crate::{Report, Samples, Target, Unit};

/// The part of a send's latency that [`Figure::Delay`] does not count.
pub(super) const TOLERATED_MS: i64 = 250;

/// Sends are those of the default Java producer, unless a figure names another client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Figure {
    Longest,
    Slow,
    Delay,
    Backoffs,
    Time,
    TimeIn(Phase),
    LongestIn(Phase),
    LongestOutsideStart,
    SlowIn(Phase),
    Librdkafka,
    Transaction,
    Lost,
    Skipped,
    Memory,
    MachineCpu,
}

/// One run of a method.
pub(super) struct Sample {
    method: Method,
    /// The scheduled times of its sends.
    pub(super) window: Range<i64>,
    pub(super) figures: BTreeMap<Figure, f64>,
    /// When the longest send was scheduled, relative to the command's start.
    longest_offset_ms: i64,
}

impl Figure {
    fn describe(self) -> (String, Unit) {
        use Unit::{Count, MiB, Milliseconds, Percent};

        let (name, unit) = match self {
            Self::Longest | Self::LongestIn(_) => ("longest send", Milliseconds),
            Self::Slow | Self::SlowIn(_) => ("sends over 0.5 s", Count),
            Self::Delay => ("summed send time above 250 ms", Milliseconds),
            Self::Backoffs => ("partitions with a follower backoff", Count),
            Self::Time | Self::TimeIn(_) => ("time", Milliseconds),
            Self::LongestOutsideStart => ("longest send in a stop or the return", Milliseconds),
            Self::Librdkafka => ("longest librdkafka send", Milliseconds),
            Self::Transaction => ("longest transaction", Milliseconds),
            Self::Lost => ("lost acks=1 records", Count),
            Self::Skipped => ("skipped partitions", Count),
            Self::Memory => ("memory", MiB),
            Self::MachineCpu => ("CPU use of the machine", Percent),
        };
        let (Self::LongestIn(phase) | Self::SlowIn(phase) | Self::TimeIn(phase)) = self else {
            return (name.to_owned(), unit);
        };
        let phase = match phase {
            Phase::Stop => "stops",
            Phase::Start => "starts",
            Phase::Return => "return",
            Phase::Drain => "drain",
            Phase::Restore => "restore",
        };
        (format!("{name} in the {phase}"), unit)
    }

    /// The method to compare with. A drain's duration is compared with the baseline's.
    fn peer(self, default: Method) -> Method {
        match (self, default) {
            (Self::Time | Self::TimeIn(_), Method::UnpacedDrain) => Method::BaselineDrain,
            _ => default,
        }
    }

    fn target(self, method: Method, setup: Setup) -> Target {
        use Backoff::{Default, Short};
        use Method::{DrainedRoll, HookedStop, Paced, PacedDrain, Unpaced};
        use Size::{Even, Large, Restarted, Skewed};

        match (method, self, setup.backoff, setup.size) {
            (_, Self::Skipped, ..) => Target::most(0.0),
            (Unpaced, Self::Memory, ..) => Target::most(32.0),
            _ if setup.real_disk => Target::NONE,
            (Unpaced, Self::Time, Short, Restarted) => Target::ratio(1.0),
            (.., Restarted) => Target::NONE,
            (Paced, Self::Slow, Default, _) => Target::ratio(1.0 / 1.5),
            (Paced, Self::Longest, Default, Large) => Target::ratio(2.0),
            (Paced, Self::Delay, Default, Large) => Target::ratio(3.0),
            (Paced, Self::Time, Default, Large) => Target::most(45_000.0),
            (Paced, Self::Longest, Short, size) => Target {
                most: Some((SLOW_MS - 1) as f64),
                ratio: (size == Large).then_some(10.0),
            },
            (DrainedRoll, Self::LongestOutsideStart, Short, Large) => Target::ratio(3.0),
            (DrainedRoll, Self::Longest, Short, Even) => Target::ratio(5.0),
            (DrainedRoll, Self::Time, Short, Even) => Target::most(200_000.0),
            (HookedStop, Self::Longest, Short, _) => Target::ratio(2.0),
            (PacedDrain, Self::Longest, Short, Skewed { .. }) => Target::ratio(5.0),
            _ => Target::NONE,
        }
    }
}

impl Sample {
    /// Computes the clients' figures. A send belongs to the phase in which it was scheduled.
    pub(super) fn new(
        method: Method,
        ledger: &Ledger,
        start: i64,
        window: Range<i64>,
        phases: &[(Phase, i64)],
    ) -> Self {
        let sends = |client| ledger.sends(client, window.clone());
        let mut figures = BTreeMap::new();
        let mut update = |figure, combine: fn(f64, f64) -> f64, value: i64| {
            let current = figures.entry(figure).or_default();
            *current = combine(*current, value as f64);
        };
        let sum = |a, b| a + b;
        for send in sends(JAVA) {
            let (latency, slow) = (send.latency(), i64::from(send.latency() > SLOW_MS));
            update(Figure::Longest, f64::max, latency);
            update(Figure::Slow, sum, slow);
            update(Figure::Delay, sum, (latency - TOLERATED_MS).max(0));
            if let Some(&(phase, _)) = phases.iter().rfind(|it| it.1 <= send.sent) {
                update(Figure::LongestIn(phase), f64::max, latency);
                update(Figure::SlowIn(phase), sum, slow);
                if matches!(phase, Phase::Stop | Phase::Return) {
                    update(Figure::LongestOutsideStart, f64::max, latency);
                }
            }
        }
        sends(LIBRDKAFKA).for_each(|it| update(Figure::Librdkafka, f64::max, it.latency()));
        sends(TRANSACTIONS).for_each(|it| update(Figure::Transaction, f64::max, it.latency()));
        let longest = sends(JAVA).max_by_key(Event::latency);
        Self {
            method,
            window,
            figures,
            longest_offset_ms: longest.map_or(0, |it| it.sent - start),
        }
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = self.figures.iter().map(|(figure, &value)| {
            let value = figure.describe().1.format(value);
            match figure {
                Figure::Longest => format!("Longest {value} at {:+} ms", self.longest_offset_ms),
                _ => format!("{figure:?} {value}"),
            }
        });
        f.write_str(&Vec::from_iter(cells).join(", "))
    }
}

/// Adds a row for each figure of each method, with `peer` in the peer's column.
pub(super) fn add_rows(setup: Setup, samples: &[Sample], peer: Method, report: &mut Report) {
    let rows = samples
        .iter()
        .flat_map(|it| it.figures.keys().map(|&figure| (it.method, figure)));
    for (method, figure) in BTreeSet::from_iter(rows) {
        let (target, peer) = (figure.target(method, setup), figure.peer(peer));
        let has_only_peer = samples.iter().all(|it| it.method == peer);
        if method == peer && !has_only_peer && target.most.is_none() {
            continue;
        }
        let values = |side| {
            let own = samples.iter().filter(move |it| it.method == side);
            own.filter_map(|it| it.figures.get(&figure).copied())
        };
        // A median would hide a single occurrence.
        let is_total = matches!(figure, Figure::Lost | Figure::Skipped);
        let mut both = Samples::default();
        for side in BTreeSet::from([method, peer]) {
            let values = match is_total {
                true => Vec::from_iter(values(side).reduce(|a, b| a + b)),
                false => values(side).collect(),
            };
            values.iter().for_each(|&it| both.add(side == method, it));
        }
        let (name, unit) = figure.describe();
        let mut row = both.row(format!("{setup}, {method}: {name}"), unit, target);
        row.notes = match is_total {
            true => format!("total of {} moves", values(method).count()),
            false => format!("worst {}", unit.format(values(method).fold(0.0, f64::max))),
        };
        report.add(row.with_ratio_of_medians());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Kind;

    #[test]
    fn sends_count_in_the_phase_of_their_scheduled_time() {
        let mut ledger = Ledger::new(1);
        for (sent, latency) in [(10, 600), (20, 900), (1_000, 300), (2_000, 5_000)] {
            let (kind, time) = (Kind::Acknowledged, sent + latency);
            ledger.record(Event {
                kind,
                client: JAVA,
                partition: 0,
                sent,
                time,
                offset: -1,
            });
        }
        let phases = [(Phase::Stop, 0), (Phase::Start, 20), (Phase::Return, 30)];
        let sample = Sample::new(Method::PacedRoll, &ledger, 5, 0..2_000, &phases);
        assert_eq!(
            sample.to_string(),
            "Longest 900 ms at +15 ms, Slow 2, Delay 1.05 s, LongestIn(Stop) 600 ms, \
             LongestIn(Start) 900 ms, LongestIn(Return) 300 ms, LongestOutsideStart 600 ms, \
             SlowIn(Stop) 1, SlowIn(Start) 1, SlowIn(Return) 0"
        );
    }

    #[test]
    fn check_judges_medians_but_fails_on_one_skipped_partition() {
        let passes = |figure, paced: [f64; 3], unpaced| {
            let sample = |method, value| Sample {
                method,
                window: 0..0,
                figures: [(figure, value)].into(),
                longest_offset_ms: 0,
            };
            let mut samples = vec![sample(Method::Unpaced, unpaced)];
            samples.extend(paced.map(|it| sample(Method::Paced, it)));
            let setup = Setup {
                size: Size::Small,
                backoff: Backoff::Default,
                fetch_wait_ms: None,
                real_disk: false,
            };
            let mut report = Report::new(false);
            add_rows(setup, &samples, Method::Unpaced, &mut report);
            report.finish()
        };
        assert!(passes(Figure::Slow, [0.0, 150.0, 900.0], 100.0));
        assert!(!passes(Figure::Slow, [0.0, 151.0, 900.0], 100.0));
        assert!(passes(Figure::Skipped, [0.0; 3], 0.0));
        assert!(!passes(Figure::Skipped, [0.0, 0.0, 1.0], 0.0));
    }
}
