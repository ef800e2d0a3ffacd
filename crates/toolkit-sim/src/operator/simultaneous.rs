//! Lasting drains of several brokers at the same time, on hosts that share only the cluster.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use klamm_client::BrokerId;
use tokio::time::sleep;

use super::Operator;
use crate::checker::Check;
use crate::cluster::{Cluster, Partition};
use crate::scenario::{Command, Scenario};

/// The commands start within this many milliseconds of each other.
const MAX_OFFSET_MS: u64 = 600;

impl Operator {
    pub(super) async fn drain_simultaneously(&self) {
        let drained = &self.scenario.nodes;
        let mut hosts: Vec<_> = drained.iter().map(|&id| self.host_of(id)).collect();
        self.world.cluster().begin_overlap();

        join_all(hosts.iter().map(Self::drain_on_host)).await;
        let preferred = count(&self.world.cluster(), drained, |partition| {
            drained.contains(&partition.state.replicas()[0])
        });
        self.trace(format_args!("still preferred: {preferred}"));

        self.world.cluster().rng.shuffle(&mut hosts);
        let is_together = self.world.cluster().rng.bool();
        for group in hosts.chunks(if is_together { hosts.len() } else { 1 }) {
            join_all(group.iter().map(Self::restore_on_host)).await;
        }
        let changed = count(&self.world.cluster(), drained, |partition| {
            partition.state.replicas()[0] != partition.assignment[0]
        });
        self.trace(format_args!("other preferred leader: {changed}"));

        self.world.cluster().end_overlap();
        self.adopt_violations(&hosts);
    }

    /// Ends the last commands of the other `hosts`, and reports what their checkers have found.
    pub(super) fn adopt_violations(&self, hosts: &[Self]) {
        for host in hosts {
            host.world
                .check(|checker, cluster| checker.end_command(cluster));
            if let Some(violation) = host.world.checker().take_violation() {
                self.world.checker().record(violation);
            }
        }
    }

    /// Returns the operator on the host of `broker`, which has its own files.
    pub(super) fn host_of(&self, broker: BrokerId) -> Self {
        let scenario = Scenario {
            command: Command::DrainAndRestore,
            nodes: [broker].into(),
            ..self.scenario.clone()
        };
        let plan_file = self.plan_file.with_file_name(format!("host-{broker}.json"));
        Self::new(self.world.for_rival(), scenario, plan_file)
    }

    /// A drain may fail beside another one, but only if it has left its broker preferred.
    async fn drain_on_host(&self) {
        self.wait_for_turn().await;
        let exit = self.drain_once().await;

        let brokers = &self.scenario.nodes;
        self.world.check(|checker, cluster| {
            let is_left = |partition: &Partition| {
                let state = &partition.state;
                brokers.contains(&state.leader()) || brokers.contains(&state.replicas()[0])
            };
            let is_founded = exit.is_ok() || cluster.partitions.values().any(is_left);
            let detail = format_args!("the drain of {brokers:?} has failed: {exit:?}");
            checker.require(cluster, Check::Progress, is_founded, detail);
        });
    }

    async fn restore_on_host(&self) {
        self.wait_for_turn().await;
        let exit = self.restore_once().await;
        self.require("restore", exit);
    }

    async fn wait_for_turn(&self) {
        let offset = self.world.cluster().rng.u64(0..MAX_OFFSET_MS);
        sleep(Duration::from_millis(offset)).await;
    }
}

/// Counts the partitions that satisfy `counts`, except those whose replicas are all `drained`.
fn count(
    cluster: &Cluster,
    drained: &BTreeSet<BrokerId>,
    counts: impl Fn(&Partition) -> bool,
) -> usize {
    let has_other_replica =
        |partition: &&Partition| partition.assignment.iter().any(|id| !drained.contains(id));
    let partitions = cluster.partitions.values().filter(has_other_replica);
    partitions.filter(|partition| counts(partition)).count()
}

pub(super) async fn join_all(futures: impl Iterator<Item: Future<Output = ()>>) {
    let mut running: Vec<Pin<Box<_>>> = futures.map(Box::pin).collect();
    poll_fn(|context| {
        running.retain_mut(|future| future.as_mut().poll(context).is_pending());
        if running.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}
