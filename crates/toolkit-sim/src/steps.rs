//! Lists the steps of a command, and kills it after one of them.
//!
//! The toolkit has no hook for this. A save shows as new content of a file, which is looked for in
//! each tick and before every other step, so nothing can take effect between a save and its kill.

use std::path::PathBuf;
use std::time::Duration;

use klamm_protocol::BrokerId;
use tokio::sync::oneshot;

use crate::cluster::Cluster;

/// A point at which a command changes something, or begins to rely on what it has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) kind: StepKind,
    pub(crate) at: Duration,
    /// The node that the step elects, promotes, restarts or verifies.
    pub(crate) node: Option<BrokerId>,
    /// The ticks since the previous step in which klamm has read offsets, configs or log
    /// directories.
    pub(crate) reads: Vec<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StepKind {
    Start,
    /// The command has shown its plan, and waits for the operator.
    Prompt,
    Save,
    Election,
    Reorder,
    Configs,
    /// An AlterReplicaLogDirs.
    LogDirs,
    Restart,
    Verification,
}

/// Follows the klamm processes of one operator.
#[derive(Default)]
pub(crate) struct Steps {
    pub(crate) taken: Vec<Step>,
    /// The index of the step after which the process is killed.
    pub(crate) fatal_step: Option<usize>,
    /// The watched files, and their last known content.
    files: Vec<(PathBuf, Option<Vec<u8>>)>,
    process: Option<Process>,
    /// The [`Step::reads`] of the next step.
    reads: Vec<Duration>,
}

struct Process {
    /// The process is killed after this many requests in the run.
    fatal_request: u64,
    /// Dropping this kills the process.
    _life: oneshot::Sender<()>,
}

impl Steps {
    pub(crate) fn watch(&mut self, file: PathBuf) {
        self.files.push((file, None));
    }

    /// Registers a new process. The result resolves when it is killed.
    pub(crate) fn spawn(&mut self, cluster: &Cluster, fatal_request: u64) -> oneshot::Receiver<()> {
        let (sender, killed) = oneshot::channel();
        self.read_files();
        self.process = Some(Process {
            fatal_request,
            _life: sender,
        });
        self.take(cluster, StepKind::Start, None);
        killed
    }

    pub(crate) fn exit(&mut self) {
        self.process = None;
    }

    pub(crate) fn take(&mut self, cluster: &Cluster, kind: StepKind, node: Option<BrokerId>) {
        if self.fatal_step == Some(self.taken.len()) {
            self.exit();
        }
        self.taken.push(Step {
            kind,
            at: cluster.now,
            node,
            reads: std::mem::take(&mut self.reads),
        });
    }

    pub(crate) fn note_read(&mut self, cluster: &Cluster) {
        if self.reads.last() != Some(&cluster.now) {
            self.reads.push(cluster.now);
        }
    }

    /// Takes the step of a save, if there has been one. Returns whether the process still runs.
    pub(crate) fn survives_save(&mut self, cluster: &Cluster) -> bool {
        if self.process.is_some() && self.read_files() {
            self.take(cluster, StepKind::Save, None);
        }
        self.process.is_some()
    }

    pub(crate) fn count_requests(&mut self, served: u64) {
        self.process.take_if(|it| it.fatal_request <= served);
    }

    /// Returns whether a file has changed.
    fn read_files(&mut self) -> bool {
        let mut has_changed = false;
        for (path, known) in &mut self.files {
            let content = std::fs::read(path).ok();
            has_changed |= content != *known;
            *known = content;
        }
        has_changed
    }
}
