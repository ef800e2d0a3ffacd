//! The measured quantities, their targets and their rows.

use std::collections::BTreeMap;
use std::fmt;

use super::method::Method;
use crate::{Report, Samples, Target, Unit};

/// The part of a send's latency that [`Figure::Delay`] does not count.
pub(super) const TOLERATED_MS: i64 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Figure {
    JavaSend,
    LibrdkafkaSend,
    Transaction,
    Commit,
    Delay,
    Window,
    Backoffs,
    Lost,
    Time,
    Memory,
    MachineCpu,
}

/// One sample.
pub(super) struct Figures(pub(super) BTreeMap<Figure, f64>);

impl Figure {
    fn describe(self) -> (&'static str, Unit) {
        match self {
            Self::JavaSend => ("longest Java send", Unit::Milliseconds),
            Self::LibrdkafkaSend => ("longest librdkafka send", Unit::Milliseconds),
            Self::Transaction => ("longest transaction", Unit::Milliseconds),
            Self::Commit => ("longest offset commit", Unit::Milliseconds),
            Self::Delay => ("summed send time above 250 ms", Unit::Milliseconds),
            Self::Window => ("window", Unit::Milliseconds),
            Self::Backoffs => ("partitions with a follower backoff", Unit::Count),
            Self::Lost => ("total of lost acks=1 records", Unit::Count),
            Self::Time => ("time", Unit::Milliseconds),
            Self::Memory => ("memory", Unit::MiB),
            Self::MachineCpu => ("CPU use of the machine", Unit::Percent),
        }
    }

    fn target(self, method: Method) -> Target {
        match (method, self) {
            (Method::Paced, Self::Backoffs) => Target::ratio(10.0),
            (Method::Paced, Self::Transaction | Self::Commit) => Target::ratio(2.0),
            (Method::Paced, Self::JavaSend) => Target::ratio(1.5),
            (Method::Paced, Self::Delay) => Target::ratio(1.0),
            (Method::Paced, Self::Time) => Target::most(20_000.0),
            (Method::Unpaced, Self::Memory) => Target::most(20.0),
            _ => Target::NONE,
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = self.0.iter().map(|(figure, &value)| {
            let (_, unit) = figure.describe();
            format!("{figure:?} {}", unit.format(value))
        });
        f.write_str(&Vec::from_iter(cells).join(", "))
    }
}

/// Adds a row for each figure of each method, with `peer` in the peer's column.
pub(super) fn add_rows(
    samples: &BTreeMap<Method, Vec<Figures>>,
    peer: Method,
    has_targets: bool,
    report: &mut Report,
) {
    for (&method, own) in samples {
        if method == peer && samples.len() > 1 {
            continue;
        }
        for &figure in own[0].0.keys() {
            let mut both = Samples::default();
            for (&side, samples) in samples.iter().filter(|it| [method, peer].contains(it.0)) {
                let values = samples.iter().filter_map(|it| it.0.get(&figure));
                match figure {
                    // A median would hide a single loss.
                    Figure::Lost => both.add(side != peer, values.sum()),
                    _ => values.for_each(|&it| both.add(side != peer, it)),
                }
            }
            let (name, unit) = figure.describe();
            let target = match has_targets {
                true => figure.target(method),
                false => Target::NONE,
            };
            let row = both.row(format!("{method}: {name}"), unit, target);
            report.add(row.with_ratio_of_medians());
        }
    }
}
