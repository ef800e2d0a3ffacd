use std::time::Duration;

use klamm_protocol::{BrokerId, Offset};
use klamm_raft::Diagnostic;

use super::Cluster;
use super::events::Event;
use super::setup::voter_ids;

/// The longest disk stall; several times as long as Raft takes to detect one.
const MAX_STALL: Duration = Duration::from_secs(12);

impl Cluster {
    pub(super) fn crash_one(&mut self) {
        self.again(self.plan.crash_every, Event::Crash);
        let up: Vec<BrokerId> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.raft.is_some())
            .map(|(id, _)| *id)
            .collect();
        if !up.is_empty() && !self.healed {
            let index = self.rng.usize(..up.len());
            self.crash(up[index]);
        }
    }

    pub(super) fn crash(&mut self, id: BrokerId) {
        self.log(Some(id), "crashes");
        self.report.crashes += 1;
        self.broker_crashes(id);
        self.commits.retain(|(node, _)| *node != id);
        // A killed process closes its connections; a machine that loses power does not.
        if self.rng.bool() {
            for request in std::mem::take(&mut self.node(id).open).into_values() {
                self.refuse(id, &request);
            }
        }
        let mut rng = self.rng.fork();
        let forgetful = self.plan.forgetful;
        let node = self.node(id);
        node.crash();
        if forgetful {
            node.disk.forget();
        }
        node.disk.crash(&mut rng);
        let down = match self.rng.u8(..3) {
            0 => Duration::ZERO,
            _ => self.up_to(Duration::from_secs(5)),
        };
        self.queue.push(self.now + down, Event::Start(id));
    }

    /// Shuts a node down gracefully and schedules its restart.
    pub(super) fn stop(&mut self, id: BrokerId) {
        let node = self.node(id);
        node.crash();
        node.disk.flush_all();
        self.commits.retain(|(node, _)| *node != id);
        let down = self.up_to(Duration::from_secs(3));
        self.queue.push(self.now + down, Event::Start(id));
    }

    pub(super) fn partition(&mut self) {
        self.again(self.plan.partition_every, Event::Partition);
        if !self.healed {
            let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
            self.network.part(&ids, &mut self.rng);
            self.network
                .break_links(&ids[..self.plan.voters], &mut self.rng);
            let what = format!("--- {:?}", self.network);
            self.log(None, &what);
        }
    }

    pub(super) fn resign_leader(&mut self) {
        let leader = self.nodes.iter().find_map(|(id, node)| {
            let raft = node.raft.as_ref()?;
            raft.is_leader()
                .then_some((*id, node.generation, raft.epoch()))
        });
        if let Some((id, generation, epoch)) = leader
            && !self.healed
        {
            self.with_raft(id, generation, |raft, now| raft.resign(epoch, now));
        }
    }

    /// Stalls the disk of the leader, of a random voter, or of every voter.
    pub(super) fn stall_disks(&mut self) {
        if self.healed {
            return;
        }
        self.again(self.plan.stall_every(), Event::Stall);
        let until = self.now + self.up_to(MAX_STALL);
        let (kind, random) = (self.rng.u8(..4), self.rng.usize(..self.plan.voters));
        for (index, id) in voter_ids(&self.plan).enumerate() {
            let node = self.node(id);
            let stalls = match kind {
                0 => true,
                1 => index == random,
                _ => node.raft.as_ref().is_some_and(|raft| raft.is_leader()),
            };
            if stalls {
                node.stalled_until = node.stalled_until.max(until);
                self.log(Some(id), &format!("disk stalls until {until:?}"));
            }
        }
    }

    /// Fails if a node blames a disk that works.
    pub(super) fn check_diagnostic(
        &self,
        id: BrokerId,
        diagnostic: &Diagnostic,
    ) -> Result<(), String> {
        match diagnostic {
            Diagnostic::DiskStalled { waited }
                if self.now > self.nodes[&id].stalled_until + self.plan.flush
                    && *waited > self.plan.flush =>
            {
                Err(format!("{id} has a working disk: {diagnostic}"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn again(&mut self, every: Option<Duration>, event: Event) {
        if let Some(every) = every {
            let wait = self.up_to(every * 2);
            self.queue.push(self.now + wait, event);
        }
    }

    /// Takes a metadata snapshot on a random running node, unless that node runs a controller.
    pub(super) fn snapshot_one(&mut self) {
        if self.healed {
            // Deleting snapshots faster than followers fetch them would prevent recovery.
            return;
        }
        self.again(self.plan.snapshot_every, Event::Snapshot);
        let up: Vec<BrokerId> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.raft.is_some())
            .map(|(id, _)| *id)
            .collect();
        if up.is_empty() {
            return;
        }
        let id = up[self.rng.usize(..up.len())];
        // On a controller, the runtime decides when to take a snapshot.
        if !self.controllers.contains_key(&id)
            && let Some(raft) = &self.nodes[&id].raft
            && let Some(end) = raft.high_watermark()
            && end > raft.log().start()
            && raft
                .log()
                .latest_snapshot()
                .is_none_or(|id| id.offset < end)
        {
            let result = self.write_snapshot(id, end);
            self.fail_with(result);
        }
    }

    /// Writes a snapshot, and sometimes deletes the log before it.
    pub(super) fn write_snapshot(&mut self, id: BrokerId, end: Offset) -> Result<(), String> {
        let trims = self.rng.bool() && !self.healed;
        let node = self.node(id);
        if let Some(raft) = &mut node.raft
            && let Some((snapshot, len)) = node.disk.snapshot(end)
        {
            let rejected = |error| format!("{id}: {error}");
            raft.snapshot_made(snapshot, len).map_err(rejected)?;
            if trims {
                raft.trim(snapshot).map_err(rejected)?;
                node.disk.trim(snapshot);
            }
        }
        Ok(())
    }
}
