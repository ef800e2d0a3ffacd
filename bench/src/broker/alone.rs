//! Measures one cluster at a time, which shares the machine only with the producer. The other
//! implementation's brokers would use a third of a core even when idle, and write to the same disk.

use std::time::Instant;

use tokio::runtime::Runtime;

use super::figures::{Costs, Figures};
use super::load::Load;
use super::machine::Machine;
use super::{PARTITIONS, SOME, SURE_SHARE, Size, machine};
use crate::cluster::Cluster;
use crate::{Client, Result, topics};

/// The cluster under test.
pub(crate) struct SingleCluster<'a> {
    pub(crate) cluster: Cluster,
    pub(crate) machine: &'a Machine,
    pub(crate) runtime: &'a Runtime,
    pub(crate) size: Size,
}

impl SingleCluster<'_> {
    pub(crate) fn measure(&self, figures: &mut Figures) -> Result<()> {
        let is_klamm = self.cluster.is_klamm();
        figures.memory.add(is_klamm, self.cluster.resident_mib()?);
        let Size { small, large, .. } = self.size;
        self.produce("100 B", small, is_klamm, &mut figures.small)?;
        self.produce("1 KB", large, is_klamm, &mut figures.large)?;
        self.consume(large, &mut figures.consume)?;
        self.idle(figures)?;
        // Apache Kafka's brokers do not finish the load with 12,000 replicas on one small machine.
        if is_klamm {
            self.with_idle_partitions(&mut figures.with_idle_partitions)?;
        }
        Ok(())
    }

    fn produce(&self, name: &str, load: Load, is_klamm: bool, costs: &mut Costs) -> Result<()> {
        self.report_progress(&format!("produce, {name}"));
        for _ in 0..self.size.samples {
            self.create("written", PARTITIONS)?;
            self.machine.warm_up()?;
            costs.add(is_klamm, load.produce(&self.cluster, "written")?);
            self.delete("written")?;
        }
        Ok(())
    }

    fn consume(&self, load: Load, costs: &mut Costs) -> Result<()> {
        self.report_progress("consume");
        self.create("read", PARTITIONS)?;
        self.machine.warm_up()?;
        load.produce(&self.cluster, "read")?;
        machine::sync()?;
        let load = Load {
            records: load.records / SURE_SHARE,
            ..load
        };
        for _ in 0..self.size.samples {
            let cost = load.consume(&self.cluster, "read")?;
            costs.add(self.cluster.is_klamm(), cost);
        }
        self.delete("read")
    }

    /// Measures memory and CPU time with idle partitions.
    fn idle(&self, figures: &mut Figures) -> Result<()> {
        self.report_progress("idle");
        self.create("some", SOME)?;
        std::thread::sleep(self.size.settle);
        let is_klamm = self.cluster.is_klamm();
        let before = (Instant::now(), self.cluster.cpu_time()?);
        std::thread::sleep(self.size.idle);
        let used = self.cluster.cpu_time()? - before.1;
        let share = used.as_secs_f64() / before.0.elapsed().as_secs_f64();
        figures.cpu_with_some.add(is_klamm, share * 100.0);
        let memory = self.cluster.resident_mib()?;
        figures.memory_with_some.add(is_klamm, memory);
        self.delete("some")
    }

    /// Measures the cost of idle partitions. The baseline is the same load without them.
    fn with_idle_partitions(&self, costs: &mut Costs) -> Result<()> {
        let Size { large, many, .. } = self.size;
        self.produce("1 KB", large, false, costs)?;
        self.create("many", many)?;
        std::thread::sleep(self.size.settle);
        self.produce(&format!("1 KB, {many} idle partitions"), large, true, costs)
    }

    fn create(&self, topic: &str, partitions: usize) -> Result<()> {
        self.act(async |client| topics::create(client, topic, partitions).await)
    }

    fn delete(&self, topic: &str) -> Result<()> {
        self.act(async |client| topics::delete(client, topic).await)
    }

    fn act(&self, act: impl AsyncFn(&Client) -> Result<()>) -> Result<()> {
        let acted = self.runtime.block_on(async {
            let client = self.cluster.connect().await?;
            act(&client).await
        });
        acted.map_err(|error| format!("{error}\n{}", self.cluster.tail()).into())
    }

    fn report_progress(&self, what: &str) {
        let whose = match self.cluster.is_klamm() {
            true => "klamm",
            false => "Apache Kafka",
        };
        eprintln!("{whose}: {what}");
    }
}
