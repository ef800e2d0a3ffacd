//! The shipped shutdown and start-up hooks, on hosts that share only the cluster.

use klamm_client::{Admin, BrokerId};

use super::simultaneous::join_all;
use super::{Exit, Operator};
use crate::checker::{Check, Checker, ElectionRules};
use crate::cluster::Cluster;
use crate::fault::BadChange;
use crate::scenario::Restart;

impl Operator {
    /// Restarts the scenario's nodes at the same time. The first one starts with the `defect`.
    pub(super) async fn run_hooks(&self, defect: Option<BadChange>) {
        if self.scenario.fatal_step.is_some() {
            self.world.steps().watch(self.hook_file());
        }

        let nodes = &self.scenario.nodes;
        let first = *nodes.first().expect("a node is selected");
        let others: Vec<_> = nodes.iter().skip(1).map(|&id| self.host_of(id)).collect();

        let restarts = others
            .iter()
            .zip(nodes.iter().skip(1))
            .map(|(host, &broker)| host.restart_with_hooks(broker, None));
        tokio::join!(biased; self.restart_with_hooks(first, defect), join_all(restarts));
        self.adopt_violations(&others);

        self.world.check(|checker, cluster| {
            checker.check_replica_order(cluster);
            checker.check_elected(cluster, |_, id| nodes.contains(&id));
        });
    }

    async fn restart_with_hooks(&self, broker: BrokerId, defect: Option<BadChange>) {
        // A handover tests no broker, because Kafka's own shutdown would not either.
        self.world.checker().election_rules = ElectionRules {
            drained: [broker].into(),
            ..Default::default()
        };
        let hand_over = async |admin: &Admin| self.hand_over(admin, broker).await;
        let exit = self.execute("drain --deadline", hand_over).await;
        self.require("drain --deadline", exit);
        self.world.check(Checker::end_command);

        self.restart_host(broker, defect).await;

        self.set_election_rules([].into());
        let restore = async |admin: &Admin| self.hand_back(admin).await;
        let mut exit = self.execute("restore", &restore).await;
        if defect.is_some() {
            self.world.check(|checker, cluster| {
                let detail = format_args!("the restore has accepted broker {broker}");
                checker.require(cluster, Check::BadChange, exit.is_err(), detail);
            });
            self.heal().await;
            exit = self.execute("restore", &restore).await;
        }
        self.require("restore", exit);
        self.world.check(Checker::end_command);
    }

    async fn hand_over(&self, admin: &Admin, broker: BrokerId) -> Exit {
        self.drain_hook(admin, broker).await?.into_result()?;
        Ok(())
    }

    /// The restore unit starts only if the drain unit has left its file.
    async fn hand_back(&self, admin: &Admin) -> Exit {
        if self.hook_file().exists() {
            self.restore_hook(admin).await?.into_result()?;
        }
        Ok(())
    }

    /// Stops a broker, and waits until its new process has started.
    async fn restart_host(&self, broker: BrokerId, defect: Option<BadChange>) {
        if let Some(defect) = defect {
            self.world.cluster().spec.defect = Some((broker, defect));
        }

        let old = self.world.cluster().nodes[broker].incarnation;
        self.world
            .cluster()
            .restart(broker, Restart::Graceful, defect);

        let has_started = |cluster: &Cluster| cluster.nodes[broker].incarnation > old;
        self.world.wait_until(has_started).await;
    }
}
