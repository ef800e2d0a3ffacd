//! Connects Raft and the controller runtime to a simulated disk, and checks every operation.

use std::ops::Range;

use klamm_controller::runtime::MetadataStorage;
use klamm_metadata::{Loader, Record};
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::{
    Append, ControlRecords, ElectionState, KRaftVersion, Now, OffsetAndEpoch, SnapshotPart,
    Storage, VoterSet,
};
use thiserror::Error;

use super::Cluster;
use super::events::Event;
use crate::controller::bootstrap_records;
use crate::records::replay;

/// Why a simulated node stops processing the outputs of its Raft and controller state machines.
#[derive(Debug, Error)]
pub(super) enum Halt {
    #[error("simulated crash")]
    Crash,
    #[error("{0}")]
    Violation(String),
}

impl From<String> for Halt {
    fn from(violation: String) -> Self {
        Self::Violation(violation)
    }
}

pub(super) struct NodeStorage<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) id: BrokerId,
}

impl NodeStorage<'_> {
    /// Starts a disk write and records it in the event trace. Fails if the node is scheduled to
    /// crash before this write.
    fn begin(&mut self, write: std::fmt::Arguments<'_>) -> Result<(), Halt> {
        self.cluster.node(self.id).step()?;
        if self.cluster.trace.is_some() {
            self.cluster.log(Some(self.id), &write.to_string());
        }
        Ok(())
    }

    fn check_committed_records_remain(&self) -> Result<(), String> {
        let Cluster { nodes, checker, .. } = &*self.cluster;
        checker.kept(self.id, |key| nodes[&key.id].disk_of(key))
    }

    /// Fails if a controller replays metadata records that it already applied as a standby. The
    /// check is skipped if the node may have been the only voter. Such a node has to replay,
    /// because it keeps no metadata checkpoint to resume from.
    fn check_incremental(&self, from: Offset) -> Result<(), String> {
        let (id, applied) = (self.id, self.cluster.controllers[&self.id].applied);
        let plan = &self.cluster.plan;
        if plan.voters > 1 && plan.change_voters_every().is_none() && from < applied {
            return Err(format!("{id} reloads from {from} after applying {applied}"));
        }
        Ok(())
    }
}

impl Storage for NodeStorage<'_> {
    type Error = Halt;

    fn persist(&mut self, state: ElectionState, _: KRaftVersion, _: &VoterSet) -> Result<(), Halt> {
        self.begin(format_args!("Persist({state:?})"))?;
        self.cluster.checker.persisted(self.id, state)?;
        self.cluster.node(self.id).disk.persist(state);
        Ok(())
    }

    fn append(&mut self, append: Append, now: Now) -> Result<(), Halt> {
        self.begin(format_args!("Append({}..{})", append.base, append.end))?;
        let node = self.cluster.node(self.id);
        let voters_before = node.disk.voters().len();
        node.disk.append(&append)?;
        let voters = node.disk.voters().len();
        let flushed = Event::Flushed {
            node: self.id,
            generation: node.generation,
            append: append.id,
        };
        if voters != voters_before {
            let change = format!("goes from {voters_before} to {voters} voters");
            self.cluster.log(Some(self.id), &change);
        }
        let at = now.elapsed + self.cluster.up_to(self.cluster.plan.flush);
        self.cluster.queue.push(at, flushed);
        Ok(self
            .cluster
            .trace_records(self.id, append.base..append.end)?)
    }

    fn truncate(&mut self, end: Offset) -> Result<(), Halt> {
        self.begin(format_args!("Truncate({end})"))?;
        self.cluster.node(self.id).disk.truncate(end);
        self.cluster.report.truncations += 1;
        Ok(self.check_committed_records_remain()?)
    }

    fn write_snapshot(&mut self, part: &SnapshotPart) -> Result<(), Halt> {
        self.begin(format_args!("WriteSnapshot({})", part.position))?;
        Ok(self.cluster.node(self.id).disk.write_snapshot(part)?)
    }

    fn install_snapshot(&mut self, id: OffsetAndEpoch) -> Result<(u64, ControlRecords), Halt> {
        self.begin(format_args!("InstallSnapshot({id})"))?;
        let installed = self.cluster.node(self.id).disk.install(id)?;
        let disk = &self.cluster.nodes[&self.id].disk;
        self.cluster.checker.installed(self.id, disk)?;
        self.cluster.report.installs += 1;
        self.check_committed_records_remain()?;
        if let Some(controller) = self.cluster.controllers.get_mut(&self.id) {
            controller.applied = Offset(0);
        }
        Ok(installed)
    }
}

impl MetadataStorage for NodeStorage<'_> {
    fn load_snapshot(&mut self, id: OffsetAndEpoch) -> Result<Loader, Halt> {
        // A simulated snapshot is a copy of the log.
        let mut loader = Loader::default();
        self.replay(Offset(0)..id.offset, &mut loader)?;
        Ok(loader)
    }

    fn replay(&mut self, range: Range<Offset>, loader: &mut Loader) -> Result<u64, Halt> {
        self.check_incremental(range.start)?;
        Ok(replay(&self.cluster.nodes[&self.id].disk, range, loader)?)
    }

    fn bootstrap_records(&mut self) -> Result<Vec<Record>, Halt> {
        Ok(bootstrap_records(self.cluster.broker_plan()))
    }
}
