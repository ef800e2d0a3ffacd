//! Runs three of klamm's brokers and then three of Apache Kafka's, under the load of Apache's own
//! tools.
//!
//! `bench/run broker` is how it is meant to be started; docs/benchmarks.md says how to read it.

mod alone;
mod figures;
mod load;
mod machine;
mod rejoin;

use std::process::ExitCode;
use std::time::Duration;

use bench_broker::{cluster, topics};
use bench_common::{Options, Row};

use alone::Alone;
use cluster::Cluster;
use figures::Figures;
use load::Load;
use machine::Machine;

const USAGE: &str = "\
Usage: bench-broker [--quick] [--json] [--check] --klamm FILE

  --klamm FILE     the klamm command
  --quick          klamm alone, with less to write, each once; of the targets memory's alone
  --json           the rows as JSON
  --check          exit with 1 if a target is missed";

/// Partitions that are written to.
const PARTITIONS: usize = 6;
/// Partitions with which an idle cluster is looked at.
const SOME: usize = 1_000;

/// How much is done.
#[derive(Clone, Copy, Debug)]
struct Size {
    samples: usize,
    small: Load,
    large: Load,
    /// How long new replicas may keep a cluster busy, and how long it is looked at then.
    settle: Duration,
    idle: Duration,
    /// Partitions that nobody writes to, while others are.
    many: usize,
}

impl Size {
    const FULL: Self = Self {
        samples: 3,
        small: Load {
            records: 3_000_000,
            record_bytes: 100,
        },
        large: Load {
            records: 600_000,
            record_bytes: 1_000,
        },
        settle: Duration::from_secs(60),
        idle: Duration::from_secs(10),
        many: 4_000,
    };
    const QUICK: Self = Self {
        samples: 1,
        small: Load {
            records: 300_000,
            ..Self::FULL.small
        },
        large: Load {
            records: 60_000,
            ..Self::FULL.large
        },
        settle: Duration::from_secs(5),
        idle: Duration::from_secs(3),
        many: 500,
    };
}

/// Of the records of all partitions, what one has at least.
const SURE_SHARE: usize = 10;

fn main() -> ExitCode {
    bench_common::main("bench-broker", USAGE, run)
}

/// Whether every target is met.
fn run(options: &Options) -> Result<bool, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let size = match options.quick {
        true => Size::QUICK,
        false => Size::FULL,
    };
    // klamm, and Apache Kafka where it is wanted.
    let programs = [Some(options.klamm.as_path()), None];
    let programs = &programs[..if options.quick { 1 } else { 2 }];
    let machine = Machine::new()?;
    let mut figures = Figures::default();
    for program in programs {
        let (cluster, took) = Cluster::start(*program)?;
        figures.ready.add_time(cluster.is_klamm(), took);
        let alone = Alone {
            cluster,
            machine: &machine,
            runtime: &runtime,
            size,
        };
        alone.measure(&mut figures)?;
    }
    for program in programs {
        for took in rejoin::measure(&runtime, *program, SOME, size.samples)? {
            figures.rejoin.add_time(program.is_some(), took);
        }
    }

    let rows = figures.rows(size);
    options.print(&rows)?;
    let counts = |row: &&Row| !options.quick || row.is_steady();
    Ok(rows.iter().filter(counts).all(Row::is_met))
}
