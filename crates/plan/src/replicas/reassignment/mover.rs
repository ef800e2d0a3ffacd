//! Moves the replicas of one broker into the log directories that a run names.
//!
//! A directory that fills goes offline with all its replicas, and a move can fill its source as
//! well as its destination. These rules prevent that:
//!
//! - Both directories are predicted before each request and in each round (`forecast`). A move that
//!   would fill one does not start, or is cancelled. So is one that has stopped gaining.
//! - Kafka suspends the retention from the request on, and the moves share one rate. So only one
//!   runs at a time, or as many as take a few seconds together, and the smallest go first. This
//!   also bounds what Kafka does unwatched after the process is killed.
//! - The broker deletes an old log only after a delay. A move that needs that space waits. So does
//!   the end of the run, or the next plan would take the old logs for other files.
//!
//! Each stage follows from the latest view, so a repeated run needs no record of the moves.

mod forecast;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

use self::forecast::{Forecast, Need, WriteRate};
use self::target::{Stage, Target};
use super::dir_move::{DirMove, current_dir};
use super::room::Room;
use super::{STALL, TemporaryConfig};
use crate::{BrokerStatus, LogSize, PartitionId, ReassignmentState, View};

/// The time that several moves may take together.
const WINDOW: Duration = Duration::from_secs(10);
const MAX_MOVES: usize = 100;
/// Kafka's default `log.segment.delete.delay.ms`.
const DEFAULT_DELETION_DELAY: Duration = Duration::from_secs(60);
/// The time that the deletion itself may take.
const DELETION_TIME: Duration = Duration::from_secs(2);
const MEGABYTE: f64 = 1_000_000.0;

#[derive(Clone, Debug)]
pub(super) struct Mover {
    broker: BrokerId,
    targets: BTreeMap<PartitionId, Target>,
    throttle: u64,
    /// The rate that another tool has set on the broker, and that applies instead of the throttle.
    pub(super) foreign_rate: Option<u64>,
    /// The reserve of each directory when the running moves began. It must not shrink with the
    /// free space.
    reserves: BTreeMap<String, u64>,
    /// The number of running moves of any tool, and the fewest bytes that they have lacked together.
    best_progress: Option<(usize, u64)>,
    gained_at: Duration,
    /// When the broker will have deleted the logs that the moves have replaced or abandoned.
    deleted_at: Duration,
    /// Whether a move waits only for its turn, or for the measurement of its writes.
    is_queued: bool,
    /// The size of the logs whose moves have finished.
    moved_bytes: u64,
    now: Duration,
}

impl Mover {
    pub(super) fn new(broker: BrokerId, throttle: u64) -> Self {
        Self {
            broker,
            targets: BTreeMap::new(),
            throttle,
            foreign_rate: None,
            reserves: BTreeMap::new(),
            best_progress: None,
            gained_at: Duration::ZERO,
            deleted_at: Duration::ZERO,
            is_queued: false,
            moved_bytes: 0,
            now: Duration::ZERO,
        }
    }

    pub(super) fn add(&mut self, id: PartitionId, path: String) {
        self.targets.insert(id, Target::new(path));
    }

    pub(super) fn path_of(&self, id: &PartitionId) -> Option<&str> {
        self.targets.get(id).map(|target| target.path.as_str())
    }

    /// Adopts a view, in which the partitions that satisfy `is_current` have just been read.
    pub(super) fn update(
        &mut self,
        view: &View,
        now: Duration,
        is_current: impl Fn(&PartitionId) -> bool,
    ) {
        self.now = now;
        let was_moving = self.is_moving();
        let dirs = view.reported_dirs(self.broker);

        for (id, target) in &mut self.targets {
            // Kafka resumes a move after a restart.
            if dirs.is_empty() {
                let cause = format!("broker {} does not report its log directories", self.broker);
                target.obstacle = Some(cause);
                // The write rate must span the outage, or the catch-up would look like writes.
                continue;
            }
            if !is_current(id) {
                target.write_rate = WriteRate::default();
                continue;
            }

            let running = view.reassignments.get(id);
            let is_copying = running.is_some_and(|running| running.adding.contains(&self.broker));
            let was_requested = target.may_be_moving();
            target.update(dirs, id, is_copying);
            let dir_move = DirMove::new(self.broker, dirs, id, &target.path);
            let is_elsewhere = dir_move
                .source
                .as_ref()
                .is_some_and(|source| *source != target.path);
            target.remaining_bytes = if is_elsewhere {
                dir_move.remaining_bytes()
            } else {
                0
            };
            // `start_moves` decides the obstacle of a waiting replica.
            if target.stage != Stage::Waiting {
                target.obstacle = None;
            }

            if let Some(dir) = current_dir(dirs, id).filter(|_| !is_copying) {
                target.write_rate.sample(now, dir.replicas[id]);
                if was_requested && target.stage == Stage::Finished {
                    self.moved_bytes = self.moved_bytes.saturating_add(dir.replicas[id]);
                }
            }
        }

        let is_diverted = self.in_stage(&Stage::Diverted).next().is_some();
        if was_moving || is_diverted {
            self.expect_deletion(view);
        }
    }

    /// Keeps the selected partitions from starting their moves. Their writes are measured only
    /// afterwards, which also gives the broker the time to apply their last change.
    pub(super) fn hold(&mut self, is_selected: impl Fn(&PartitionId) -> bool) {
        for (id, target) in &mut self.targets {
            if target.stage == Stage::Waiting && is_selected(id) {
                target.stage = Stage::Absent;
                target.obstacle = None;
                target.write_rate = WriteRate::default();
            }
        }
    }

    /// Lets the broker delete a log that it has given up by now.
    pub(super) fn expect_deletion(&mut self, view: &View) {
        let state = view.brokers.get(&self.broker);
        let delay = state.and_then(|state| state.deletion_delay);
        self.deleted_at = self
            .now
            .saturating_add(delay.unwrap_or(DEFAULT_DELETION_DELAY))
            .saturating_add(DELETION_TIME);
    }

    /// Marks the running moves for cancellation if they would fill a directory, or do not gain.
    pub(super) fn watch(&mut self, view: &View, room: &Room<'_>) {
        if room.disks.is_empty() || !self.is_moving() {
            self.best_progress = None;
            self.reserves.clear();
            return;
        }

        for disk in &room.disks {
            let path = disk.dir.path.clone();
            self.reserves.entry(path).or_insert(disk.reserve());
        }
        let forecast = self.forecast(view);
        self.record_progress(&forecast);

        let is_stalled = self.now >= self.gained_at + STALL;
        let stall = is_stalled.then(|| {
            let remedy = self.remedy(2.0 * self.rate() as f64);
            format!("the move has not gained on the writes for a minute; {remedy}")
        });
        let Some(cause) = self.hazard(&forecast, room).or(stall) else {
            return;
        };
        for target in self.targets.values_mut() {
            if target.may_be_moving() {
                target.stop(&cause);
            }
        }
    }

    /// Returns the moves to request next, of which at most `limit` may run at once.
    pub(super) fn start_moves(
        &mut self,
        view: &View,
        room: &mut Room<'_>,
        limit: usize,
    ) -> Vec<DirMove> {
        let mut forecast = self.forecast(view);
        let window = self.rate().saturating_mul(WINDOW.as_secs());
        let mut started = Vec::new();
        self.is_queued = false;

        for dir_move in self.waiting_moves(view) {
            let id = &dir_move.partition;
            let write_rate = self.targets[id].write_rate;
            let mut extended = forecast.clone();
            extended.add_own(dir_move.clone(), &write_rate);

            let is_alone = forecast.remaining_bytes == 0 && forecast.own_count() == 0;
            let fits_window =
                extended.remaining_bytes <= window && extended.own_count() <= limit.min(MAX_MOVES);
            if !write_rate.is_measured() || !(is_alone || fits_window) {
                self.is_queued = true;
                break;
            }

            let obstacle = self.start_obstacle(view, &dir_move, &extended, room);
            let Some(target) = self.targets.get_mut(id) else {
                continue;
            };
            target.obstacle = obstacle;
            if target.obstacle.is_none() {
                target.stage = Stage::Starting;
                self.best_progress = None;
                room.charge_move(&dir_move);
                forecast = extended;
                started.push(dir_move);
            }
        }
        started
    }

    /// Adds the growth of the moving logs to `room`.
    pub(super) fn charge_growth(&self, view: &View, room: &mut Room<'_>) {
        self.forecast(view).charge_growth(room, self.rate());
    }

    /// Gives up the replicas that cannot start their moves, unless the broker may just be
    /// restarting.
    pub(super) fn give_up_blocked(&mut self, view: &View) {
        if !self.is_responding(view) {
            return;
        }
        for target in self.targets.values_mut() {
            if target.stage == Stage::Waiting
                && let Some(cause) = target.obstacle.take()
            {
                target.stage = Stage::Failed(cause);
            }
        }
    }

    /// Cancels or gives up the moves of the selected partitions.
    pub(super) fn stop(&mut self, cause: &str, is_selected: impl Fn(&PartitionId) -> bool) {
        for (id, target) in &mut self.targets {
            if is_selected(id) {
                target.stop(cause);
            }
        }
    }

    /// Lets the moves that the run has cancelled on its way out wait for a repeated run.
    pub(super) fn requeue(&mut self, id: &PartitionId) {
        if let Some(target) = self.targets.get_mut(id)
            && !matches!(target.stage, Stage::Cancelling(_))
        {
            target.stage = Stage::Waiting;
            target.obstacle = Some(
                "the move between log directories was cancelled at the end of the run, and will \
                 start from the beginning; allow a longer --wait, or a higher --throttle"
                    .to_owned(),
            );
        }
    }

    pub(super) fn reject(&mut self, id: &PartitionId, cause: String) {
        if let Some(target) = self.targets.get_mut(id) {
            target.stage = Stage::Failed(cause);
        }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&PartitionId) -> bool) {
        self.targets.retain(|id, _| is_kept(id));
    }

    /// Whether a replica's running move has to be cancelled.
    pub(super) fn must_cancel(&self, id: &PartitionId) -> bool {
        let stage = self.targets.get(id).map(|target| &target.stage);
        matches!(stage, Some(Stage::Diverted | Stage::Cancelling(_)))
    }

    /// Iterates over the moves that may have been requested, and have not been seen to end.
    pub(super) fn active_moves(&self, view: &View) -> impl Iterator<Item = DirMove> {
        self.moves_where(view, Target::may_be_moving)
    }

    /// Iterates over the moves that are running, or that have yet to start.
    pub(super) fn unfinished_moves(&self, view: &View) -> impl Iterator<Item = DirMove> {
        let is_unfinished = |target: &Target| target.may_be_moving() || target.is_pending();
        self.moves_where(view, is_unfinished).filter(|dir_move| {
            let source = dir_move.source.as_ref();
            source.is_some_and(|source| *source != dir_move.destination)
        })
    }

    /// Returns the partitions that a round must read: those that move, and those that are next.
    pub(super) fn focus(&self, view: &View) -> BTreeSet<PartitionId> {
        let is_changing =
            |target: &Target| target.may_be_moving() || target.stage == Stage::Diverted;
        let mut next = self.waiting_moves(view);
        next.retain(|dir_move| self.targets[&dir_move.partition].obstacle.is_none());
        next.truncate(MAX_MOVES);

        let moves = self.moves_where(view, is_changing).chain(next);
        moves.map(|dir_move| dir_move.partition).collect()
    }

    /// Iterates over the state of each replica.
    pub(super) fn states(&self) -> impl Iterator<Item = (&PartitionId, ReassignmentState)> {
        self.targets.iter().map(|(id, target)| (id, target.state()))
    }

    /// Iterates over the partitions whose moves have yet to start.
    pub(super) fn pending(&self) -> impl Iterator<Item = &PartitionId> {
        let pending = self
            .targets
            .iter()
            .filter(|(_, target)| target.is_pending());
        pending.map(|(id, _)| id)
    }

    /// Counts the running moves, and the pending ones that satisfy `may_start`.
    pub(super) fn open_count(&self, may_start: impl Fn(&PartitionId) -> bool) -> usize {
        let moving = self
            .targets
            .values()
            .filter(|target| target.may_be_moving());
        moving.count() + self.pending().filter(|id| may_start(id)).count()
    }

    pub(super) fn is_open(&self) -> bool {
        self.open_count(|_| true) > 0
    }

    /// Returns the bytes that the unfinished moves lack, even while the broker is down.
    pub(super) fn remaining_bytes(&self) -> u64 {
        self.targets
            .values()
            .filter(|target| target.may_be_moving() || target.is_pending())
            .map(|target| target.remaining_bytes)
            .fold(0, u64::saturating_add)
    }

    pub(super) fn moved_bytes(&self) -> u64 {
        self.moved_bytes
    }

    pub(super) fn is_moving(&self) -> bool {
        self.targets.values().any(Target::may_be_moving)
    }

    /// Whether the broker may still have the old logs of finished or cancelled moves.
    pub(super) fn is_deleting(&self) -> bool {
        self.now < self.deleted_at
    }

    /// Whether the broker's free space may still change without any help.
    pub(super) fn is_busy(&self) -> bool {
        self.is_queued || self.is_moving() || self.is_deleting()
    }

    pub(super) fn is_overruled(&self) -> bool {
        self.in_stage(&Stage::Overruled).next().is_some()
    }

    fn rate(&self) -> u64 {
        self.foreign_rate.unwrap_or(self.throttle)
    }

    fn is_responding(&self, view: &View) -> bool {
        view.status(self.broker) == Some(BrokerStatus::Responding)
            && !view.reported_dirs(self.broker).is_empty()
    }

    fn in_stage<'a>(&'a self, stage: &'a Stage) -> impl Iterator<Item = &'a Target> {
        let targets = self.targets.values();
        targets.filter(move |target| target.stage == *stage)
    }

    fn moves_where(
        &self,
        view: &View,
        is_selected: impl Fn(&Target) -> bool,
    ) -> impl Iterator<Item = DirMove> {
        let dirs = view.reported_dirs(self.broker);
        self.targets
            .iter()
            .filter(move |(_, target)| is_selected(target))
            .map(move |(id, target)| DirMove::new(self.broker, dirs, id, &target.path))
    }

    /// Returns the moves that have yet to start, the smallest first. The blocked ones go last, so
    /// that they hold up no other.
    fn waiting_moves(&self, view: &View) -> Vec<DirMove> {
        let mut moves: Vec<_> = self
            .moves_where(view, |target| target.stage == Stage::Waiting)
            .collect();
        moves.sort_by_cached_key(|dir_move| {
            let is_blocked = self.targets[&dir_move.partition].obstacle.is_some();
            (is_blocked, dir_move.bytes)
        });
        moves
    }

    fn forecast(&self, view: &View) -> Forecast {
        let mut forecast = Forecast::default();
        for dir_move in self.active_moves(view) {
            let target = &self.targets[&dir_move.partition];
            forecast.add_own(dir_move, &target.write_rate);
        }

        for dir_move in DirMove::running(self.broker, view.reported_dirs(self.broker)) {
            let target = self.targets.get(&dir_move.partition);
            if !target.is_some_and(Target::may_be_moving) {
                forecast.add_foreign(&dir_move);
            }
        }
        forecast
    }

    fn record_progress(&mut self, forecast: &Forecast) {
        let count = forecast.count;
        let remaining = forecast.remaining_bytes;
        let has_gained = self
            .best_progress
            .is_none_or(|(earlier_count, least)| count != earlier_count || remaining < least);
        if has_gained {
            self.best_progress = Some((count, remaining));
            self.gained_at = self.now;
        }
    }

    /// Explains why a move must not start, given the `forecast` that includes it.
    fn start_obstacle(
        &self,
        view: &View,
        dir_move: &DirMove,
        forecast: &Forecast,
        room: &Room<'_>,
    ) -> Option<String> {
        let Self { broker, .. } = self;
        let path = &dir_move.destination;
        if !self.is_responding(view) {
            return Some(format!("broker {broker} is down or faulty"));
        }

        let Some(disk) = room.disk(path).filter(|disk| !disk.dir.is_cordoned) else {
            return Some(format!(
                "log directory {path} of broker {broker} is cordoned or gone"
            ));
        };
        let fit = disk.fit(LogSize::Known(dir_move.bytes));
        if let Err(cause) = fit.require(*broker, || lacks_space(*broker, path)) {
            return Some(cause.to_string());
        }

        let mut room = room.clone();
        room.charge_move(dir_move);
        self.hazard(forecast, &room)
    }

    /// Says which directory the moves would fill, if any, and what to do.
    fn hazard(&self, forecast: &Forecast, room: &Room<'_>) -> Option<String> {
        let need = forecast.highest_need(room, &self.reserves)?;
        if need.rate <= self.rate() as f64 {
            return None;
        }

        let Need { path, rate } = need;
        if rate.is_infinite() {
            return Some(lacks_space(self.broker, path));
        }
        // The writes may increase, and a cancelled move starts again from the beginning.
        let mut repeated = forecast.clone();
        repeated.remaining_bytes = forecast.total_bytes();
        let repetition = repeated.highest_need(room, &self.reserves)?;
        Some(format!(
            "the move would fill log directory {path} of broker {}, because Kafka suspends the \
             retention of a moving replica; {}",
            self.broker,
            self.remedy(2.0 * repetition.rate.max(rate))
        ))
    }

    fn remedy(&self, rate: f64) -> String {
        // A round number stays the same from one view to the next.
        let megabytes = (rate / MEGABYTE).log2().ceil().max(0.0).exp2();
        if self.foreign_rate.is_none() {
            return format!("repeat the command with --throttle {megabytes}MB");
        }
        let config = TemporaryConfig::DirRate(self.broker.0);
        format!("raise {config} to {}", megabytes * MEGABYTE)
    }
}

pub(super) fn lacks_space(broker: BrokerId, path: &str) -> String {
    format!("log directory {path} of broker {broker} has too little free space")
}
