//! Encodes and decodes the same messages alternately with klamm and with the `kafka-protocol`
//! crate.
//!
//! A row is timed only after both codecs have produced identical bytes, and includes dropping the
//! result. The peer's time is the faster of encoding into a growing and a presized buffer. Rows
//! with records or long strings are bounded by atomic reference counts or by copying, and the
//! others by UTF-8 validation and writing fields.

mod measure;
mod messages;
mod row;

use std::num::NonZeroUsize;

use crate::{Report, Result, Samples, Target, Unit};
use measure::Plan;
use row::Row;

/// The minimum ratio of every row, and of their geometric mean.
const MIN_RATIO: f64 = 0.95;
const MIN_MEAN_RATIO: f64 = 3.0;
/// The encoding that a connection uses where it is available, instead of a single buffer.
const SEGMENTS: &str = "segments";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Take a few short samples, for rough figures
    #[arg(long)]
    quick: bool,
    /// Samples per row and library [default: 61]
    #[arg(long)]
    samples: Option<NonZeroUsize>,
    /// Measure only the rows whose names contain this text
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Repeat klamm's side of the matching rows, for a profiler
    #[arg(long, num_args = 2, value_names = ["TEXT", "SECONDS"], exclusive = true)]
    spin: Vec<String>,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let mut rows = messages::rows();
    let only = options.spin.first().or(options.only.as_ref());
    rows.retain(|row| only.is_none_or(|only| row.name().contains(only)));
    if rows.is_empty() {
        return Err("no row's name contains the given text".into());
    }
    if let Some(seconds) = options.spin.get(1) {
        for row in &rows {
            println!("{}", row.name());
            measure::spin(row, seconds.parse()?);
        }
        return Ok(());
    }
    let mut plan = if options.quick {
        Plan::QUICK
    } else {
        Plan::FULL
    };
    plan.samples = options.samples.map_or(plan.samples, NonZeroUsize::get);
    let mut ratios = Vec::new();
    for row in &rows {
        let measured = measure::measure(row, plan, Target::ratio(MIN_RATIO));
        ratios.extend(measured.ratio);
        report.add(measured);
    }

    let mut mean = |name: &str, target, includes: &dyn Fn(&Row) -> bool| {
        let included = rows.iter().zip(&ratios).filter(|(row, _)| includes(row));
        let logs: Vec<f64> = included.map(|(_, ratio)| ratio.ln()).collect();
        let mut row = Samples::default().row(name, Unit::Nanoseconds, target);
        row.ratio =
            (!logs.is_empty()).then(|| (logs.iter().sum::<f64>() / logs.len() as f64).exp());
        report.add(row);
    };
    let is_used = |row: &Row| {
        let is_same =
            |other: &&Row| (other.message, other.operation) == (row.message, row.operation);
        let mut variants = rows.iter().filter(is_same);
        row.ours.how == SEGMENTS || variants.all(|other| other.ours.how != SEGMENTS)
    };
    mean("geometric mean", Target::ratio(MIN_MEAN_RATIO), &is_used);
    for operation in ["encode", "decode"] {
        let includes = |row: &Row| row.operation == operation && is_used(row);
        mean(
            &format!("geometric mean, {operation}"),
            Target::NONE,
            &includes,
        );
    }
    let is_one_buffer = |row: &Row| row.ours.how != SEGMENTS;
    mean("geometric mean, one buffer", Target::NONE, &is_one_buffer);
    Ok(())
}
