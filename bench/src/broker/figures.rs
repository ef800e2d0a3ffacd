//! The measurements of both broker implementations, and their report rows.

use super::load::Cost;
use super::{SOME, Size};
use crate::{Row, Samples, Target, Unit};

/// The target ratio of Apache Kafka's CPU time to klamm's.
const CPU_TIME: f64 = 4.0;
/// The target ratio of klamm's producer throughput to Apache Kafka's.
const SPEED: f64 = 2.5;
/// The minimum ratio at which two runs of the same load count as equal.
const UNCHANGED: f64 = 0.8;

/// The CPU cost and throughput of a load.
#[derive(Debug, Default)]
pub(crate) struct Costs {
    cpu: Samples,
    speed: Samples,
}

impl Costs {
    pub(crate) fn add(&mut self, is_klamm: bool, cost: Cost) {
        self.cpu.add(is_klamm, cost.cpu_seconds_per_gb);
        self.speed.add(is_klamm, cost.mb_per_second);
    }

    fn rows(self, name: &str, cpu: f64, speed: Option<f64>) -> [Row; 2] {
        let row = format!("{name}: CPU of the brokers");
        let unit = Unit::CpuSecondsPerGb;
        let target = speed.map_or_else(Target::default, Target::ratio);
        [
            self.cpu.row(row, unit, Target::ratio(cpu)),
            self.speed.row(name, Unit::MbPerSecond, target),
        ]
    }
}

#[derive(Debug, Default)]
pub(crate) struct Figures {
    pub(crate) ready: Samples,
    pub(crate) memory: Samples,
    pub(crate) small: Costs,
    pub(crate) large: Costs,
    pub(crate) consume: Costs,
    pub(crate) memory_with_some: Samples,
    pub(crate) cpu_with_some: Samples,
    /// klamm with many idle partitions; the baseline is klamm without them.
    pub(crate) with_idle_partitions: Costs,
    pub(crate) rejoin: Samples,
}

impl Figures {
    pub(crate) fn rows(self, size: Size) -> Vec<Row> {
        let ready = "three brokers and their controller ready";
        let idle = "memory of all of them, idle";
        let with_some = format!("memory with {SOME} partitions, after the load");
        let idle_cpu = format!("CPU with {SOME} partitions, idle");
        let many = size.many;
        let beside = format!("produce, 1 KB, beside {many} idle partitions (peer: klamm without)");
        let rejoin = format!("start after kill -9 until {SOME} ISRs are whole");
        let at_most = |mb| Target::most(mib(mb));
        let time = Unit::Milliseconds;

        let mut rows = vec![
            self.ready.row(ready, time, Target::most(500.0)),
            self.memory.row(idle, Unit::MiB, at_most(25.0)),
        ];
        rows.extend(self.small.rows("produce, 100 B", CPU_TIME, Some(SPEED)));
        rows.extend(self.large.rows("produce, 1 KB", CPU_TIME, Some(SPEED)));
        rows.extend(self.consume.rows("consume, 1 KB", CPU_TIME, None));
        rows.push(
            self.memory_with_some
                .row(with_some, Unit::MiB, at_most(60.0)),
        );
        rows.push(
            self.cpu_with_some
                .row(idle_cpu, Unit::Percent, Target::most(3.0)),
        );
        rows.extend(
            self.with_idle_partitions
                .rows(&beside, UNCHANGED, Some(UNCHANGED)),
        );
        rows.push(self.rejoin.row(rejoin, time, Target::most(2_000.0)));
        rows
    }
}

/// Converts MB (10^6 bytes) to MiB.
fn mib(mb: f64) -> f64 {
    mb * 1e6 / f64::from(1 << 20)
}
