//! The effects of a roll's restart command.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{Cluster, Disconnect, Process};
use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Access, Change, Restart};

/// How long the service manager waits for a controlled shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of [`BadChange::SuspendsBroker`], which exceeds the session timeout.
const SUSPENSION: Duration = Duration::from_secs(12);
/// The exchanges of messages from a controlled shutdown until the broker is in sync again.
const RESTART_ROUNDS: usize = 12;

/// A restart command that has returned, but not acted yet.
pub(super) struct PendingRestart {
    due: Duration,
    node: BrokerId,
    how: Restart,
    change: Option<BadChange>,
}

impl Cluster {
    /// Restarts a node. Most bad changes affect only the nodes with one role.
    pub(crate) fn restart(&mut self, id: BrokerId, how: Restart, change: Option<BadChange>) {
        let change = change.filter(|it| match it {
            BadChange::ClosesControllerPort => self.nodes[id].is_voter,
            BadChange::AddsSetting => true,
            // Only a broker must have an expected setting, but every node the expected release.
            BadChange::MissesSetting if self.spec.change == Change::Release => true,
            _ => self.nodes[id].is_broker,
        });
        self.reach(change.map_or(Milestone::Restart(how), Milestone::BadChange));
        match change {
            Some(BadChange::MissesBroker) if self.spec.access == Access::Proxies => {
                self.inject(Fault::ProxyRestart, id, Duration::from_secs(1));
            }
            Some(BadChange::MissesBroker) => {}
            Some(BadChange::SuspendsBroker) => {
                self.inject(Fault::ClosedPort, id, SUSPENSION);
                self.inject(Fault::ControllerCut, id, SUSPENSION);
            }
            _ => {
                self.nodes[id].installed = change;
                self.stop(id, how);
            }
        }
    }

    pub(crate) fn restart_after(
        &mut self,
        delay: Duration,
        node: BrokerId,
        how: Restart,
        change: Option<BadChange>,
    ) {
        let due = self.now + delay;
        self.pending_restarts.push(PendingRestart {
            due,
            node,
            how,
            change,
        });
        self.run_due_restarts();
    }

    /// Whether a restart has been requested, and its new process does not serve yet.
    pub(crate) fn is_restarting(&self, id: BrokerId) -> bool {
        self.nodes[id].is_restarting || self.pending_restarts.iter().any(|it| it.node == id)
    }

    pub(super) fn run_due_restarts(&mut self) {
        while let Some(index) = self
            .pending_restarts
            .iter()
            .position(|it| it.due <= self.now)
        {
            let pending = self.pending_restarts.remove(index);
            self.restart(pending.node, pending.how, pending.change);
        }
    }

    pub(super) fn bounce(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id];
        if node.is_broker && node.process == Process::Running {
            node.last_crashed = Some(node.unavailable_at..self.now);
            node.process = Process::Stopping {
                deadline: self.now + STOP_TIMEOUT,
            };
            self.skip_waits(id);
        }
    }

    fn stop(&mut self, id: BrokerId, how: Restart) {
        let node = &mut self.nodes[id];
        node.is_restarting = true;
        match (how, node.process) {
            (_, Process::Down { .. })
            | (Restart::Graceful | Restart::Instant, Process::Stopping { .. }) => {}
            (Restart::Graceful | Restart::Instant, Process::Running) if node.is_broker => {
                node.process = Process::Stopping {
                    deadline: self.now + STOP_TIMEOUT,
                };
                if how == Restart::Instant {
                    self.skip_waits(id);
                }
            }
            (Restart::ReplacePod, _) => {
                node.is_gone = true;
                node.disconnect(Disconnect::Silence);
                self.exit(id);
            }
            _ => self.exit(id),
        }
    }

    /// Takes a stopping broker through its restart while the clock stands still.
    fn skip_waits(&mut self, id: BrokerId) {
        for _ in 0..RESTART_ROUNDS {
            for broker in (1..=self.spec.brokers).map(BrokerId) {
                self.nodes[broker].memory.next_heartbeat = self.now;
            }
            if let Process::Down { until } | Process::Starting { until } =
                &mut self.nodes[id].process
            {
                *until = self.now;
            }
            self.exchange_messages();
        }
    }
}
