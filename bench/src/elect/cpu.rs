//! Shows whether the CPU time of a paced move grows with the number of partitions.

use std::num::NonZeroU16;

use klamm_harness::Spec;

use super::cluster::{BROKERS, Cluster, Direction};
use super::method::elect;
use crate::{Report, Result, Samples, Target, Unit, klamm, process};

/// The highest cost of a move, as a multiple of its cost at the first size.
const MAX_GROWTH: f64 = 1.5;

pub(super) fn run(sizes: &[NonZeroU16], report: &mut Report) -> Result<()> {
    let mut target = Target::NONE;
    for moves in sizes.iter().map(|it| it.get()) {
        let spec = Spec::separate(1, 3).controllers(klamm());
        let spec = BROKERS.iter().fold(spec, |it, &id| it.broker(id, klamm()));
        let cluster = Cluster::start(spec, moves, Direction::Back, &[])?;
        cluster.reorder(Direction::Away)?;
        let sample = elect(&cluster.nodes, &process::klamm_tool("elect"), &[])?;
        cluster.wait_for_preferred_leaders()?;

        let cost = sample.cpu_milliseconds * 1e3 / f64::from(moves);
        let name = format!("{moves} paced moves: CPU time per 1,000 moves");
        let mut row = Samples::of_klamm(cost).row(name, Unit::Milliseconds, target);
        let time = Unit::Milliseconds.format(sample.milliseconds);
        row.notes = format!("took {time} and {}", Unit::MiB.format(sample.mebibytes));
        report.add(row);
        target.most.get_or_insert(cost * MAX_GROWTH);
    }
    Ok(())
}
