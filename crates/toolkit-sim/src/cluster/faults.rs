//! Begins and ends the scheduled faults, and those that a bad change causes.

use std::collections::BTreeSet;

use klamm_controller::{MAX_ELECTIONS_PER_ROUND, rebalance};
use klamm_protocol::BrokerId;

use super::{Cluster, Disconnect};
use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Access, TopicSpec};
use crate::traffic::Traffic;

impl Cluster {
    /// Ends the scheduled faults, and cancels those that have not begun.
    pub(crate) fn end_faults(&mut self) {
        self.schedule.clear();
    }

    /// Iterates over the scheduled faults that have begun since the last [`Self::end_faults`].
    pub(crate) fn injected_faults(&self) -> impl Iterator<Item = Fault> {
        let begun = self
            .schedule
            .iter()
            .filter(|it| it.period.start <= self.now);
        begun.map(|it| it.fault)
    }

    pub(super) fn follow_schedule(&mut self) {
        for id in (1..=self.spec.nodes()).map(BrokerId) {
            let due = self.due_faults(id);
            if due.is_empty() && self.nodes[id].faults.is_empty() {
                continue;
            }
            let active = self.nodes[id].faults.keys();
            for fault in BTreeSet::from_iter(active.chain(&due).copied()) {
                match (self.nodes[id].has(fault), due.contains(&fault)) {
                    (false, true) => self.begin(id, fault),
                    (true, false) => self.end(id, fault),
                    _ => {}
                }
            }
        }
    }

    fn due_faults(&self, id: BrokerId) -> Vec<Fault> {
        let permanent = self.nodes[id].memory.defect.and_then(BadChange::fault);
        let scheduled = self
            .schedule
            .iter()
            .filter(|it| it.node == id && it.period.contains(&self.now));
        scheduled.map(|it| it.fault).chain(permanent).collect()
    }

    fn begin(&mut self, id: BrokerId, fault: Fault) {
        self.trace(format_args!("fault {fault:?} begins on node {id}"));
        self.reach(Milestone::Fault(fault));
        let (node, has_controller) = (&mut self.nodes[id], self.quorum.leader.is_some());
        node.faults.insert(fault, self.now);
        match fault {
            Fault::Crash if !node.is_down() => self.exit(id),
            Fault::Reset | Fault::ProxyRestart | Fault::ClosedPort | Fault::ReusedAddress => {
                node.disconnect(Disconnect::Close);
            }
            Fault::Vanish | Fault::ClientCut => node.disconnect(Disconnect::Silence),
            Fault::FullSessionCache => node.memory.fetch_sessions.clear(),
            Fault::TemporaryTopic if has_controller => {
                self.create_topic(&temporary_topic(id), None)
            }
            Fault::Rebalance if has_controller => {
                self.commit(rebalance(&self.controller.view(), MAX_ELECTIONS_PER_ROUND));
            }
            _ => {}
        }
    }

    fn end(&mut self, id: BrokerId, fault: Fault) {
        self.trace(format_args!("fault {fault:?} ends on node {id}"));
        self.nodes[id].faults.remove(&fault);
        if fault.impairs_leader() {
            self.nodes[id].recovered_at = self.now;
        }
        // The model has one name for each broker. A corrected host would get new connections.
        if fault == Fault::ReusedAddress
            && self.nodes[id].is_restarting
            && self.spec.access != Access::Tunnel
        {
            self.nodes[self.spec.broker_after(id, 1)].disconnect(Disconnect::Close);
        }
        if fault == Fault::TemporaryTopic {
            self.delete_topic(&temporary_topic(id).name);
        }
    }
}

fn temporary_topic(first_broker: BrokerId) -> TopicSpec {
    TopicSpec {
        name: format!("temporary{first_broker}"),
        partitions: 1,
        replication_factor: 3,
        min_isr: 2,
        traffic: Traffic::Steady,
        first_broker,
        is_imbalanced: false,
    }
}
