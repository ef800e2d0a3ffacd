//! Two operators who run a command each, one after the other. They share only the cluster.

use std::collections::BTreeMap;

use klamm_client::BrokerId;
use klamm_metadata::{Place, Replicas};
use tokio::time::sleep;

use super::{Operator, RETRY_DELAY};
use crate::checker::Checker;
use crate::scenario::{ElectSpec, RollSpec, SAMPLE, Scenario, Task};

const ELECTION: ElectSpec = ElectSpec {
    runs: 1,
    has_plan: true,
};
const ROLL: RollSpec = RollSpec {
    expects: true,
    ..RollSpec::GOOD
};

type Orders = BTreeMap<Place, Replicas>;

/// The replica orders before and after the drain that a [`Task::Restore`] undoes.
#[derive(Default)]
struct EarlierDrain {
    before: Orders,
    after: Orders,
}

impl Operator {
    pub(super) async fn run_pair(&self, [first, second]: [Task; 2]) {
        let nodes = &self.scenario.nodes;
        let (first_node, last_node) = nodes.first().zip(nodes.last()).expect("a node is selected");
        let one = self.colleague(first, *first_node, "first.json");
        let other = self.colleague(second, *last_node, "second.json");

        let first_drain = one.prepare(first).await;
        let second_drain = other.prepare(second).await;
        one.perform(first, &first_drain).await;
        other.perform(second, &second_drain).await;
    }

    fn colleague(&self, task: Task, node: BrokerId, file_name: &str) -> Self {
        let scenario = Scenario {
            nodes: [node].into(),
            sample: (task == Task::WeightedBalance).then_some(SAMPLE),
            ..self.scenario.clone()
        };
        let plan_file = self.plan_file.with_file_name(file_name);
        Self::new(self.world.clone(), scenario, plan_file)
    }

    async fn prepare(&self, task: Task) -> EarlierDrain {
        if task != Task::Restore {
            return EarlierDrain::default();
        }

        let before = self.orders();
        self.perform(Task::Drain, &EarlierDrain::default()).await;
        let after = self.orders();
        EarlierDrain { before, after }
    }

    /// Runs one command, which must succeed unless a broker has a defect, or the other operator has
    /// reordered a partition that it is to restore.
    async fn perform(&self, task: Task, drain: &EarlierDrain) {
        let is_overtaken = self.adopt_orders(drain);
        let exit = match task {
            Task::Drain => self.drain_once().await,
            Task::Restore => self.restore_once().await,
            Task::Balance | Task::WeightedBalance => self.balance_once().await,
            Task::Elect => self.elect_once(ELECTION).await,
            Task::Roll => self.roll_once(ROLL).await,
        };

        if self.world.cluster().defective_broker().is_none() {
            if !is_overtaken {
                self.require(&format!("{task:?}"), exit);
            }
            if matches!(task, Task::Restore | Task::Elect | Task::Roll) {
                self.world.check(Checker::check_replica_order);
            }
        }
        self.world.check(Checker::end_command);
        sleep(RETRY_DELAY).await;
    }

    /// Makes the present orders those that the next command must keep or return to, except where
    /// it can undo its own `drain`. Returns whether a change of that drain was overwritten.
    fn adopt_orders(&self, drain: &EarlierDrain) -> bool {
        let drained = *self.scenario.nodes.first().expect("a node is selected");
        let cluster = &mut *self.world.cluster();

        // A restore returns only as many leaders as its broker lacks.
        let has_other_leaders = drain.before.iter().any(|(place, before)| {
            before[0] != drained && cluster.partitions[place].state.replicas()[0] == drained
        });

        let mut is_overtaken = false;
        for (place, partition) in &mut cluster.partitions {
            let was_preferred = drain
                .before
                .get(place)
                .is_some_and(|before| before[0] == drained);
            if has_other_leaders && was_preferred {
                partition.reassigned_at = Some(cluster.now);
            }

            let present = partition.state.replicas();
            partition.assignment = match drain.before.get(place).zip(drain.after.get(place)) {
                Some((before, after)) if after == present => before.clone(),
                Some((before, after)) if before != after => {
                    is_overtaken = true;
                    returned(drained, before, after[0], present)
                }
                _ => present.clone(),
            };
        }
        is_overtaken
    }

    fn orders(&self) -> Orders {
        let cluster = self.world.cluster();
        let partitions = cluster.partitions.iter();
        partitions
            .map(|(&place, partition)| (place, partition.state.replicas().clone()))
            .collect()
    }
}

/// Returns the `present` list with the `drained` broker at its position in `before`. It goes second
/// if another operator has replaced its `successor` without draining that too.
fn returned(
    drained: BrokerId,
    before: &[BrokerId],
    successor: BrokerId,
    present: &[BrokerId],
) -> Replicas {
    let position = |list: &[BrokerId], id| list.iter().position(|&it| it == id);
    let old = position(present, drained).expect("the drain has reordered it");
    let was_replaced = position(&present[..old], successor).is_some_and(|index| index > 0);
    let new = position(before, drained).max(Some(usize::from(was_replaced)));

    let mut order = present.to_vec();
    order[new.unwrap_or(old).min(old)..=old].rotate_right(1);
    order.into_iter().collect()
}
