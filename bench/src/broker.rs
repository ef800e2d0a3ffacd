//! Runs three of klamm's brokers and then three of Apache Kafka's, under the load of Apache's own
//! tools. On a small machine, Kafka's `ProducerPerformance` bounds the throughput.

mod alone;
mod figures;
mod load;
mod machine;
mod rejoin;

use std::time::Duration;

use crate::cluster::Cluster;
use crate::{Comparison, Report, Result};
use alone::SingleCluster;
use figures::Figures;
use load::Load;
use machine::Machine;

/// Partitions that are written to.
const PARTITIONS: usize = 6;
/// The number of partitions with which an idle cluster is measured.
const SOME: usize = 1_000;

/// The size of the workload.
#[derive(Clone, Copy, Debug)]
struct Size {
    samples: usize,
    small: Load,
    large: Load,
    /// How long new replicas may keep a cluster busy. It is then measured for `idle`.
    settle: Duration,
    idle: Duration,
    /// The number of idle partitions that exist during a produce load.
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

/// Any one partition is assumed to hold at least `1 / SURE_SHARE` of all records.
const SURE_SHARE: usize = 10;

pub(crate) fn run(comparison: Comparison, report: &mut Report) -> Result<()> {
    let runtime = crate::runtime()?;
    let size = if comparison.quick {
        Size::QUICK
    } else {
        Size::FULL
    };
    report.checks_only_memory = comparison.quick;
    let programs = &comparison.programs();
    let machine = Machine::new()?;
    let mut figures = Figures::default();
    for program in programs {
        let (cluster, took) = Cluster::start(program)?;
        figures.ready.add_time(cluster.is_klamm(), took);
        let single = SingleCluster {
            cluster,
            machine: &machine,
            runtime: &runtime,
            size,
        };
        single.measure(&mut figures)?;
    }
    for program in programs {
        for took in rejoin::measure(&runtime, program, SOME, size.samples)? {
            figures.rejoin.add_time(program.is_klamm(), took);
        }
    }
    report.extend(figures.rows(size));
    Ok(())
}
