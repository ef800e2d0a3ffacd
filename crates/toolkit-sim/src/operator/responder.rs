//! Executes the steps that `klamm check` prints, and makes no choice of its own.
//!
//! Each condition is answered from the model's true state. A repair ends only the faults that its
//! step names, and is slow: it completes when a check has no other new step. Every drain, stop and
//! transfer is therefore tested while the fault lasts.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::PartitionId;
use klamm_client::leadership::plan::advice::{Action, Condition, Shutdown, Step, Suspect};
use klamm_client::{Admin, BrokerId};

use super::{Exit, Operator};
use crate::cluster::{Cluster, Link};
use crate::fault::Fault;
use crate::report::Milestone;
use crate::scenario::Restart;

pub(super) struct Responder<'a> {
    operator: &'a Operator,
    admin: &'a Admin,
    /// The faults that the operator has found, and is repairing.
    repairs: BTreeSet<(BrokerId, Fault)>,
    /// The brokers that the operator has stopped since the last repairs.
    stopped: BTreeSet<BrokerId>,
    /// The other steps since the last repairs.
    taken: Vec<Step>,
}

impl<'a> Responder<'a> {
    pub(super) fn new(operator: &'a Operator, admin: &'a Admin) -> Self {
        Self {
            operator,
            admin,
            repairs: BTreeSet::new(),
            stopped: BTreeSet::new(),
            taken: Vec::new(),
        }
    }

    /// Follows the steps of one check.
    pub(super) async fn follow(&mut self, mut steps: Vec<Step>) {
        steps.retain_mut(|step| self.narrow(step));

        let taken_before = self.taken.len();
        for step in steps {
            let Step { action, nodes, .. } = &step;
            self.operator
                .trace(format_args!("klamm advises {action:?} for {nodes:?}"));

            let found = suspected_faults(&self.operator.world.cluster(), &step);
            if let Some(faults) = found {
                self.repairs.extend(faults);
                continue;
            }

            // The next check shows what a command has left undone.
            if let Err(error) = self.take(&step).await {
                self.operator.trace(format_args!("the step fails: {error}"));
            }
            if !self.taken.contains(&step) {
                self.taken.push(step);
            }
        }

        if self.taken.len() == taken_before {
            self.complete_repairs();
        }
    }

    /// Keeps the nodes for which the condition holds. Returns whether the step applies.
    fn narrow(&self, step: &mut Step) -> bool {
        let Some(condition) = step.condition else {
            return true;
        };

        match condition {
            // A start needs no condition, and an earlier step may stop the broker.
            Condition::Exited if step.action == Action::Start => true,
            Condition::Persists | Condition::NotCreatingPartitions => true,
            _ => {
                step.nodes.retain(|&id| self.holds(condition, id));
                !step.nodes.is_empty()
            }
        }
    }

    fn holds(&self, condition: Condition, id: BrokerId) -> bool {
        let cluster = self.operator.world.cluster();
        let node = &cluster.nodes[id];

        match condition {
            Condition::Exited => node.is_down(),
            Condition::Running | Condition::RunningUnguarded => !node.is_down(),
            Condition::NotUnderRepair => !self.stopped.contains(&id),
            Condition::MayHaveLostData => node.has(Fault::PowerLoss),
            Condition::Intact => !node.has(Fault::PowerLoss),
            Condition::FailsApplications => !node.accepts_applications(),
            Condition::FailsLocally => !node.is_serving(),
            Condition::NoFetcherErrors => node.has(Fault::Stall),
            Condition::RestartRepairs => node.has(Fault::Stall),
            Condition::Persists | Condition::NotCreatingPartitions => true,
            // The model has none of these.
            Condition::CannotStart
            | Condition::Lost
            | Condition::DiskReplaced
            | Condition::Upgraded
            | Condition::UncleanElectionEnabled
            | Condition::WritesCannotWait
            | Condition::HostAtFault
            | Condition::Interrupted
            | Condition::Drained
            | Condition::NoMaintenance
            | Condition::OneControllerFailed
            | Condition::OtherTopicsMatter => false,
        }
    }

    async fn take(&mut self, step: &Step) -> Exit {
        let operator = self.operator;

        match &step.action {
            Action::StartQuorum { is_gradual, .. } => self.start_quorum(*is_gradual),
            Action::Recover => {
                self.begin_command("recover");
                operator.recover_once(self.admin, &[]).await?;
            }
            Action::RecoverUnlessBehind => {
                let spared = better_logs(&operator.world.cluster(), &step.nodes);
                if !spared.is_empty() {
                    operator.reach(Milestone::Cure("keep the stopped log"));
                }

                self.begin_command("recover");
                operator.recover_once(self.admin, &spared).await?;
            }
            Action::MoveCoordinators(leaders) | Action::BypassLinks(leaders) => {
                for (partition, &leader) in leaders {
                    self.begin_command("transfer");
                    operator.transfer(self.admin, partition, leader).await?;
                }
            }
            action => {
                for &id in &step.nodes {
                    self.take_on_node(action, id).await?;
                }
            }
        }
        Ok(())
    }

    async fn take_on_node(&mut self, action: &Action, id: BrokerId) -> Exit {
        let operator = self.operator;

        match action {
            Action::Start | Action::StartVoter => self.start(id),
            Action::StartReplica => {
                self.start(id);
                let is_up = |cluster: &Cluster| cluster.nodes[id].is_listening();
                operator.world.wait_until(is_up).await;
            }
            Action::Drain => {
                self.begin_command("drain");
                operator.drain_brokers(self.admin, &[id].into()).await?;
            }
            Action::StopIfSafe(shutdown) => {
                if operator.check(self.admin, &[id].into(), None).await?.passed {
                    self.shut_down(id, *shutdown).await;
                }
            }
            Action::StopLeader | Action::StopLastLeader => self.shut_down(id, Shutdown::Stop).await,
            Action::RestartLastReplica => self.shut_down(id, Shutdown::Restart).await,
            Action::KillFenced => self.shut_down(id, Shutdown::Kill).await,
            Action::Wait | Action::AwaitFencing | Action::CompareLogs => {}
            _ => return Err("the model has no such action".into()),
        }
        Ok(())
    }

    /// Each command has a plan file of its own.
    fn begin_command(&self, name: &'static str) {
        self.operator.reach(Milestone::Cure(name));
        let _ = std::fs::remove_file(&self.operator.plan_file);
    }

    fn start(&self, id: BrokerId) {
        self.operator.reach(Milestone::Cure("start"));
        self.operator.world.cluster().end_fault(Fault::Crash, id);
    }

    fn start_quorum(&self, is_gradual: bool) {
        let cluster = self.operator.world.cluster();
        let intact_first: BTreeSet<_> = cluster
            .nodes
            .voters()
            .filter(|node| node.is_down())
            .map(|node| (node.has(Fault::PowerLoss), node.id))
            .collect();
        drop(cluster);

        let count = if is_gradual { 1 } else { intact_first.len() };
        for (_, id) in intact_first.into_iter().take(count) {
            self.start(id);
        }
    }

    async fn shut_down(&mut self, id: BrokerId, shutdown: Shutdown) {
        let world = &self.operator.world;
        let (name, how) = match shutdown {
            Shutdown::Kill => ("kill", Restart::Kill),
            Shutdown::Stop | Shutdown::Restart => ("stop", Restart::Graceful),
        };
        self.operator.reach(Milestone::Cure(name));

        world.cluster().restart(id, how, None);
        world
            .wait_until(|cluster| cluster.nodes[id].is_down())
            .await;

        // These faults end with the process.
        world.cluster().end_fault(Fault::Pause, id);
        world.cluster().end_fault(Fault::Stall, id);
        if shutdown != Shutdown::Restart {
            world.cluster().inject(Fault::Crash, id, Duration::MAX);
            self.stopped.insert(id);
        }
    }

    fn complete_repairs(&mut self) {
        for (id, fault) in std::mem::take(&mut self.repairs) {
            self.operator.reach(Milestone::Cure("repair"));
            self.operator.world.cluster().end_fault(fault, id);
        }

        self.stopped.clear();
        self.taken.clear();
    }
}

/// Returns the partitions for which a `damaged` broker has a better log than any running one.
fn better_logs(cluster: &Cluster, damaged: &BTreeSet<BrokerId>) -> Vec<PartitionId> {
    let mut better = Vec::new();
    for partition in cluster.partitions.values() {
        let best_of = |is_chosen: &dyn Fn(BrokerId) -> bool| {
            partition
                .replicas
                .iter()
                .filter(|replica| is_chosen(replica.broker))
                .map(|replica| (replica.log.last_epoch(), replica.log.end()))
                .max()
        };

        if best_of(&|id| damaged.contains(&id)) > best_of(&|id| !cluster.nodes[id].is_down()) {
            better.push((partition.topic.clone().into(), partition.index));
        }
    }
    better
}

/// If `step` is a repair, returns the faults that an operator finds where it says to look.
fn suspected_faults(cluster: &Cluster, step: &Step) -> Option<Vec<(BrokerId, Fault)>> {
    let suspect = match &step.action {
        Action::Repair(suspect)
        | Action::RepairLeading(suspect)
        | Action::RepairRunning(suspect, _) => *suspect,
        Action::RepairLinks(links) => {
            let is_named = |link: Link| {
                links.contains(&(link.leader, Some(link.follower)))
                    || links.contains(&(link.leader, None))
            };
            return Some(cluster.faults_of_links(is_named));
        }
        _ => return None,
    };

    let nodes = match suspect {
        Suspect::Quorum => cluster.nodes.voters().map(|node| node.id).collect(),
        _ => step.nodes.clone(),
    };
    let mut faults = cluster.faults_of_links(|link| match suspect {
        Suspect::Replication => nodes.contains(&link.leader) || nodes.contains(&link.follower),
        Suspect::Fetchers => nodes.contains(&link.follower),
        _ => false,
    });
    for id in nodes {
        faults.extend(node_faults(suspect).iter().map(|&fault| (id, fault)));
    }

    faults.retain(|&(id, fault)| cluster.nodes[id].has(fault));
    Some(faults)
}

fn node_faults(suspect: Suspect) -> &'static [Fault] {
    use Fault::{ClosedPort, ControllerCut, LateMetadata, Pause, ReusedAddress, Stall};

    match suspect {
        Suspect::Quorum | Suspect::Voter => &[Pause, ControllerCut],
        Suspect::Host | Suspect::LastReplica | Suspect::Transition => {
            &[Pause, ControllerCut, LateMetadata, Stall]
        }
        Suspect::Fencing => &[Fault::SlowStart],
        Suspect::IsrUpdates => &[ControllerCut],
        Suspect::Address | Suspect::ConnectionLimit => {
            &[ClosedPort, ReusedAddress, Fault::ClientCut]
        }
        Suspect::Load => &[Fault::Lag],
        Suspect::Groups => &[Fault::LoadFailure],
        _ => &[],
    }
}
