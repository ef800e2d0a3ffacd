//! The shutdown and start-up hooks of several brokers, which share only the cluster.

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

/// The hooks start within this many milliseconds of each other.
const MAX_OFFSET_MS: u64 = 600;

impl Operator {
    pub(super) async fn run_hooks(&self) {
        let drained = &self.scenario.nodes;
        let mut hooks: Vec<_> = drained.iter().map(|&id| self.hook_of(id)).collect();
        self.world.cluster().begin_overlap();

        join_all(hooks.iter().map(Self::drain_in_hook)).await;
        let preferred = count(&self.world.cluster(), drained, |partition| {
            drained.contains(&partition.state.replicas()[0])
        });
        self.trace(format_args!("still preferred: {preferred}"));

        self.world.cluster().rng.shuffle(&mut hooks);
        let is_together = self.world.cluster().rng.bool();
        for group in hooks.chunks(if is_together { hooks.len() } else { 1 }) {
            join_all(group.iter().map(Self::restore_in_hook)).await;
        }
        let changed = count(&self.world.cluster(), drained, |partition| {
            partition.state.replicas()[0] != partition.assignment[0]
        });
        self.trace(format_args!("other preferred leader: {changed}"));

        self.world.cluster().end_overlap();
        for hook in &hooks {
            hook.world
                .check(|checker, cluster| checker.end_command(cluster));
            if let Some(violation) = hook.world.checker().take_violation() {
                self.world.checker().record(violation);
            }
        }
    }

    fn hook_of(&self, broker: BrokerId) -> Self {
        let scenario = Scenario {
            command: Command::DrainAndRestore,
            nodes: [broker].into(),
            ..self.scenario.clone()
        };
        let plan_file = self.plan_file.with_file_name(format!("hook-{broker}.json"));
        Self::new(self.world.for_rival(), scenario, plan_file)
    }

    /// A drain may fail beside another one, but only if it has left its broker preferred.
    async fn drain_in_hook(&self) {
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

    async fn restore_in_hook(&self) {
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

async fn join_all(futures: impl Iterator<Item: Future<Output = ()>>) {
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
