//! Runs klamm's controller and Apache Kafka's alternately, on the same requests of the same driver.

mod failover;
mod replicas;
mod scale;
mod scripted;
mod server;

use crate::{Comparison, Report, Result, Samples, Target, Unit};
use failover::Failover;
use scripted::Size;

/// Partitions of the topic whose leaders are killed.
const FAILOVER_PARTITIONS: usize = 300;
/// The number of broker kills.
const FAILOVER_SAMPLES: usize = 5;

pub(crate) fn run(comparison: Comparison, report: &mut Report) -> Result<()> {
    report.checks_only_memory = comparison.quick;
    // The driver's brokers keep running while the main thread waits for a process.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let programs = comparison.programs();
    let size = if comparison.quick {
        Size::QUICK
    } else {
        Size::FULL
    };
    let scale_only = std::env::var_os("KLAMM_SCALE_ONLY").is_some();
    if !scale_only {
        runtime.block_on(scripted::measure(&programs, size, report))?;
    }
    if scale_only || !comparison.quick {
        runtime.block_on(scale::measure(&programs[0], report))?;
    }
    if !scale_only && !comparison.quick {
        let mut samples = Samples::default();
        for program in &programs {
            eprintln!("starting three Apache Kafka brokers");
            let failover = Failover::start(program, FAILOVER_PARTITIONS)?;
            for nth in 0..FAILOVER_SAMPLES {
                samples.add_time(program.is_klamm(), failover.sample(&runtime, nth)?);
            }
        }
        let target = Target {
            most: Some(200.0),
            ratio: Some(40.0),
        };
        let name = "from kill -9 of a broker until others lead";
        report.add(samples.row(name, Unit::Milliseconds, target));
    }
    Ok(())
}
