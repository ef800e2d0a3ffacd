//! The stages of one replica on its way to the log directory that a run names.

use super::forecast::WriteRate;
use crate::replicas::reassignment::dir_move::{current_dir, find_dir};
use crate::{LogDir, PartitionId, ReassignmentState};

#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) path: String,
    pub(super) stage: Stage,
    /// Why the next step has to wait.
    pub(super) obstacle: Option<String>,
    pub(super) write_rate: WriteRate,
    /// The bytes that the move lacked when the broker last reported its directories.
    pub(super) remaining_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The broker has yet to get the replica, or the partition's other steps must come first.
    Absent,
    /// The replica is in another directory.
    Waiting,
    /// The move is about to be requested, or the request's effect has yet to be read.
    Starting,
    Running,
    /// One view has lacked the running move. The broker may have been replacing the log.
    Missing,
    /// The replica is moving to a third directory, and that move has to be cancelled.
    Diverted,
    /// The move has to be cancelled, for this reason.
    Cancelling(String),
    /// The replica is in its directory, and has no future log.
    Finished,
    /// Another command has cancelled the move.
    Overruled,
    /// The run has given the replica up, for this reason.
    Failed(String),
}

impl Target {
    pub(super) fn new(path: String) -> Self {
        Self {
            path,
            stage: Stage::Absent,
            obstacle: None,
            write_rate: WriteRate::default(),
            remaining_bytes: 0,
        }
    }

    /// Derives the stage from the broker's directories.
    pub(super) fn update(&mut self, dirs: &[LogDir], id: &PartitionId, is_copying: bool) {
        if !matches!(self.stage, Stage::Overruled | Stage::Failed(_)) {
            self.stage = self.stage_in(dirs, id, is_copying);
        }
    }

    fn stage_in(&self, dirs: &[LogDir], id: &PartitionId, is_copying: bool) -> Stage {
        let current = current_dir(dirs, id).map(|dir| &dir.path);
        let future = dirs.iter().find(|dir| dir.future_replicas.contains_key(id));

        if current == Some(&self.path) && future.is_none() {
            return Stage::Finished;
        }
        if current.is_some()
            && let Some(future) = future
        {
            return match &self.stage {
                Stage::Cancelling(_) => self.stage.clone(),
                _ if future.path == self.path => Stage::Running,
                Stage::Running | Stage::Missing => Stage::Overruled,
                _ => Stage::Diverted,
            };
        }

        // Kafka creates no future log while any directory is offline.
        if let Some(offline) = dirs.iter().find(|dir| dir.error.is_some())
            && (current.is_some() || self.stage != Stage::Absent)
        {
            return Stage::Failed(self.explain_offline(dirs, offline));
        }

        match &self.stage {
            Stage::Cancelling(cause) => Stage::Failed(cause.clone()),
            Stage::Running => Stage::Missing,
            Stage::Missing => Stage::Overruled,
            _ if current.is_none() || is_copying => Stage::Absent,
            _ => Stage::Waiting,
        }
    }

    fn explain_offline(&self, dirs: &[LogDir], offline: &LogDir) -> String {
        let failed_destination = find_dir(dirs, &self.path).filter(|dir| dir.error.is_some());
        match failed_destination {
            Some(dir) if self.may_be_moving() => format!(
                "log directory {} has gone offline during the move; repair it and restart its \
                 broker, which applies no retention to the replica until then",
                dir.path
            ),
            _ => format!("log directory {} is offline", offline.path),
        }
    }

    /// Whether the broker may have a future log in the named directory.
    pub(super) fn may_be_moving(&self) -> bool {
        matches!(
            self.stage,
            Stage::Starting | Stage::Running | Stage::Missing | Stage::Cancelling(_)
        )
    }

    pub(super) fn is_pending(&self) -> bool {
        matches!(self.stage, Stage::Absent | Stage::Waiting | Stage::Diverted)
    }

    /// Cancels the move if it may have started, and otherwise gives it up.
    pub(super) fn stop(&mut self, cause: &str) {
        if self.is_pending() {
            self.stage = Stage::Failed(cause.to_owned());
        } else if self.may_be_moving() && !matches!(self.stage, Stage::Cancelling(_)) {
            self.stage = Stage::Cancelling(cause.to_owned());
        }
    }

    pub(super) fn state(&self) -> ReassignmentState {
        match (&self.stage, &self.obstacle) {
            (Stage::Finished, _) => ReassignmentState::Completed,
            (Stage::Failed(cause), _) => ReassignmentState::Failed(cause.clone()),
            (Stage::Overruled, _) => ReassignmentState::Failed(
                "the move between log directories was cancelled or replaced".to_owned(),
            ),
            (_, Some(cause)) => ReassignmentState::Stuck(cause.clone().into()),
            _ if self.is_pending() => ReassignmentState::Waiting,
            _ => ReassignmentState::Running,
        }
    }
}
