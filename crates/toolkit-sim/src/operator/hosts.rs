//! Several hosts that take turns. They share only the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator, RETRY_DELAY};
use crate::checker::{Checker, Turn};
use crate::cluster::{Cluster, TICK};
use crate::fault::BadChange;
use crate::report::Milestone;
use crate::scenario::{Action, Damage, ElectSpec, Host, Restart, Scenario};

/// A restarted broker has applied its retention after this time.
const DELETION_TIME: Duration = Duration::from_secs(5);

/// What the operators know between their commands.
#[derive(Default)]
struct Situation {
    /// The damaged broker, until it is restored after its repair.
    incident: Option<Incident>,
    /// The brokers in maintenance.
    drained: BTreeSet<BrokerId>,
}

#[derive(Clone, Copy)]
struct Incident {
    broker: BrokerId,
    damage: Damage,
    is_repaired: bool,
}

impl Operator {
    pub(super) async fn run_hosts(&self) {
        let mut situation = Situation::default();
        self.reset_shares(&situation);

        for &action in &self.scenario.agenda {
            self.trace(format_args!("next: {action:?}"));
            Box::pin(self.act(action, &mut situation)).await;
            self.world.check(Checker::end_command);
            sleep(RETRY_DELAY).await;
        }
    }

    async fn act(&self, action: Action, situation: &mut Situation) {
        let exit = match action {
            Action::Timer(host) => self.run_timer(host).await,
            Action::Elect(host) => self.run_election(host).await,
            Action::Drain(host, broker) => {
                situation.drained.insert(broker);
                self.with_default_file(host, broker).drain_once().await
            }
            Action::DrainToFile(host, broker) => {
                situation.drained.insert(broker);
                self.with_drain_file(host, broker).drain_once().await
            }
            Action::Restore(host, broker) => {
                return self.end_absence(host, broker, situation).await;
            }
            Action::RestoreFile(host, broker) => {
                situation.drained.remove(&broker);
                self.with_drain_file(host, broker).restore_file().await
            }
            Action::Balance(host) => {
                let exit = self.run_balance(host).await;
                self.reset_shares(situation);
                exit
            }
            Action::CreateTopic(first) => return self.world.cluster().create_idle_topic(first),
            Action::Rebalance => return self.world.cluster().rebalance(),
            Action::Damage(broker, damage) => return self.damage(broker, damage, situation).await,
            Action::CorrectPolicy => return self.correct_policy(situation).await,
            Action::Repair => return self.repair(situation).await,
            Action::Verify => return self.verify().await,
        };

        // During an incident, any command may meet the damaged broker.
        if situation.incident.is_none() {
            self.require(&format!("{action:?}"), exit);
        }
    }

    /// Every broker is in sync, so the timer's `--wait` and `--skip-unavailable` change nothing.
    async fn run_timer(&self, host: Host) -> Exit {
        let mut timer = self.on_host(host, "timer.json");
        timer.scenario.strict = true;

        let spec = ElectSpec {
            runs: 1,
            has_plan: true,
        };
        timer.elect_once(spec).await
    }

    async fn run_election(&self, host: Host) -> Exit {
        let spec = ElectSpec {
            runs: 1,
            has_plan: false,
        };
        self.on_host(host, "unused.json").elect_once(spec).await
    }

    async fn run_balance(&self, host: Host) -> Exit {
        let name = format!("balance-{}.json", self.world.cluster().now.as_secs());
        self.on_host(host, &name).balance_once().await
    }

    /// Runs `restore ID`, which must succeed unless a broker is damaged.
    async fn end_absence(&self, host: Host, broker: BrokerId, situation: &mut Situation) {
        let repaired = situation
            .incident
            .take_if(|incident| incident.broker == broker && incident.is_repaired);
        let is_recopied = repaired.is_some_and(|incident| incident.damage == Damage::Compaction);
        situation.drained.remove(&broker);

        let operator = self.with_default_file(host, broker);
        let brokers = &operator.scenario.nodes;
        operator.name_broker(broker);
        operator.set_election_rules(BTreeSet::new());
        let restore =
            async |admin: &Admin| operator.restore_brokers(admin, brokers, is_recopied).await;
        let name = format!("restore {broker}");
        let mut exit = operator.execute(&name, &restore).await;

        // The restore also elects the preferred leaders of its partitions, and may refuse one.
        let is_other_damaged = situation
            .incident
            .is_some_and(|incident| incident.broker != broker);
        if exit.is_err() && is_other_damaged {
            exit = operator.repeat(operator.execute(&name, &restore)).await;
        }

        let is_other_absent = situation.incident.is_some() || !situation.drained.is_empty();
        if exit.is_ok() && operator.has_inferred_drain.get() && is_other_absent {
            self.world.checker().note_overlapping_restore();
        }
        if exit.is_ok() && repaired.is_some() {
            self.world.checker().end_demotion(broker, is_recopied);
        }
        let is_damaged = situation
            .incident
            .is_some_and(|incident| incident.broker == broker);
        if !is_damaged {
            self.require("restore", exit);
        }
    }

    async fn restore_file(&self) -> Exit {
        let broker = *self.scenario.nodes.first().expect("a broker is selected");
        self.name_broker(broker);
        self.set_election_rules(BTreeSet::new());

        let restore = async |admin: &Admin| self.restore_stored(admin).await;
        self.execute("restore FILE", restore).await
    }

    async fn damage(&self, broker: BrokerId, damage: Damage, situation: &mut Situation) {
        self.reach(Milestone::Damage(damage));
        situation.incident = Some(Incident {
            broker,
            damage,
            is_repaired: false,
        });

        let defect = match damage {
            Damage::HarmfulSetting | Damage::Gap => BadChange::ShortensRetention,
            Damage::Compaction => BadChange::Compacts,
            Damage::FailedTrial => BadChange::RejectsWrites,
        };
        self.world.cluster().spec.defect = Some((broker, defect));
        self.restart_broker(broker, Some(defect)).await;

        if damage == Damage::Gap {
            self.world.cluster().spec.corrected = Some(broker);
            self.restart_broker(broker, None).await;
        }
    }

    /// A compaction that no command has witnessed would be lost for all hosts.
    async fn correct_policy(&self, situation: &Situation) {
        let broker = situation.incident.expect("a broker is damaged").broker;
        if self.world.checker().is_demoted(broker) {
            self.restart_broker(broker, None).await;
        }
    }

    async fn repair(&self, situation: &mut Situation) {
        let incident = situation.incident.as_mut().expect("a broker is damaged");
        incident.is_repaired = true;

        self.world.cluster().recopy_all(incident.broker);
        self.await_restart().await;
    }

    async fn restart_broker(&self, broker: BrokerId, defect: Option<BadChange>) {
        self.world
            .cluster()
            .restart(broker, Restart::Graceful, defect);
        self.await_restart().await;
    }

    async fn await_restart(&self) {
        sleep(TICK).await;
        self.world.wait_until(Cluster::is_healthy).await;
        sleep(DELETION_TIME).await;
    }

    async fn verify(&self) {
        for host in Host::ALL {
            let exit = self.run_timer(host).await;
            self.world.check(Checker::check_shares);
            self.require(&format!("the timer of host {host:?}"), exit);
            self.world.check(Checker::end_command);

            let exit = self.run_election(host).await;
            self.world.check(Checker::check_shares);
            self.require(&format!("elect on host {host:?}"), exit);
            self.world.check(Checker::end_command);
        }
        self.world.check(Checker::check_even);
    }

    fn reset_shares(&self, situation: &Situation) {
        let mut absent = situation.drained.clone();
        absent.extend(situation.incident.map(|incident| incident.broker));
        self.world
            .check(|checker, cluster| checker.reset_shares(cluster, &absent));
    }

    fn with_default_file(&self, host: Host, broker: BrokerId) -> Self {
        let mut operator = self.with_drain_file(host, broker);
        operator.uses_default_file = true;
        operator
    }

    fn with_drain_file(&self, host: Host, broker: BrokerId) -> Self {
        let mut operator = self.on_host(host, &format!("drain-{broker}.json"));
        operator.scenario.nodes = [broker].into();
        operator
    }

    /// Returns an operator whose next command runs on `host`, with the plan file `name`.
    fn on_host(&self, host: Host, name: &str) -> Self {
        let home = self.plan_file.with_file_name(format!("host-{host:?}"));
        let state_directory = home.join("state");
        std::fs::create_dir_all(&state_directory).expect("the scratch directory is writable");
        self.world.checker().turn = Some(Turn { host, named: None });

        let scenario = Scenario {
            agenda: Vec::new(),
            ..self.scenario.clone()
        };
        Self {
            state_directory,
            ..Self::new(self.world.clone(), scenario, home.join(name))
        }
    }

    fn name_broker(&self, broker: BrokerId) {
        if let Some(turn) = &mut self.world.checker().turn {
            turn.named = Some(broker);
        }
    }
}
