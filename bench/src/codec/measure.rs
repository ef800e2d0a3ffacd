use std::time::{Duration, Instant};

use super::row::{Row, Side};
use crate::{Samples, Target, Unit};

/// How long to measure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Samples per row and side.
    pub(crate) samples: usize,
    /// Length of one sample.
    sample: Duration,
}

impl Plan {
    pub(crate) const FULL: Self = Self {
        samples: 61,
        sample: Duration::from_millis(4),
    };
    pub(crate) const QUICK: Self = Self {
        samples: 5,
        sample: Duration::from_millis(1),
    };
}

/// Measures the two libraries alternately, so that machine load affects both alike.
pub(crate) fn measure(row: &Row, plan: Plan, target: Target) -> crate::Row {
    let peer = fastest(&row.peer, plan);
    let mut sides = [(true, &row.ours), (false, peer)]
        .map(|(is_klamm, side)| (is_klamm, side, repeats(&*side.run, plan.sample)));
    let mut samples = Samples::default();
    for _ in 0..plan.samples {
        for (is_klamm, side, repeats) in sides {
            samples.add(is_klamm, nanoseconds(&*side.run, repeats));
        }
        sides.reverse();
    }
    let [ours, theirs] = [&row.ours, peer].map(|side| {
        let ((), allocated) = klamm_bench_alloc::measure(|| (side.run)(1));
        format!("{} ({} bytes)", allocated.count, allocated.bytes)
    });
    let mut measured = samples.row(row.name(), Unit::Nanoseconds, target);
    let notes = format!(
        "{} bytes; allocations: klamm {ours}, peer {theirs} {}",
        row.len, peer.how
    );
    measured.notes = notes.trim_end().to_owned();
    measured
}

/// Runs klamm's side for a while.
pub(crate) fn spin(row: &Row, seconds: u64) {
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(seconds) {
        (row.ours.run)(10);
    }
}

fn fastest(sides: &[Side], plan: Plan) -> &Side {
    let best = |side: &Side| {
        let repeats = repeats(&*side.run, plan.sample);
        let samples = (0..plan.samples.div_ceil(4)).map(|_| nanoseconds(&*side.run, repeats));
        samples.fold(f64::INFINITY, f64::min)
    };
    let timed = sides.iter().map(|side| (best(side), side));
    let fastest_peer = timed.min_by(|(one, _), (other, _)| one.total_cmp(other));
    fastest_peer.expect("every row has a peer").1
}

/// Returns the number of iterations per sample. This also warms up `run`.
fn repeats(run: &dyn Fn(u64), sample: Duration) -> u64 {
    let mut repeats = 1;
    loop {
        let start = Instant::now();
        run(repeats);
        let taken = start.elapsed();
        if taken * 2 >= sample {
            let scale = sample.as_secs_f64() / taken.as_secs_f64();
            return ((repeats as f64 * scale) as u64).max(1);
        }
        repeats *= 2;
    }
}

fn nanoseconds(run: &dyn Fn(u64), repeats: u64) -> f64 {
    let start = Instant::now();
    run(repeats);
    start.elapsed().as_secs_f64() * 1e9 / repeats as f64
}
