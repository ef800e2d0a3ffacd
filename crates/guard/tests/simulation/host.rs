//! A model of a broker process, and of the driver that observes it.

use std::time::Duration;

use klamm_guard::{
    BlockedThread, Decision, Directory, Event, Guard, IoSample, LEASE, Observation, ProcessState,
    Responsiveness, SendSample, Settings,
};
use klamm_protocol::Offset;

use crate::controller::{Controller, directory_id};
use crate::{TIMEOUT, ms};

/// The time between two samples of a silent broker's sockets.
const SENDS_INTERVAL: Duration = Duration::from_millis(400);

/// A broker and its guard. Each fault is in progress until the time in its field.
pub(crate) struct Host {
    pub(crate) settings: Settings,
    pub(crate) guard: Guard,
    pub(crate) seen: Observation,
    pub(crate) decision: Decision,
    pub(crate) events: Vec<Event>,

    /// The process's broker epoch, once it has registered.
    pub(crate) epoch: Option<i64>,
    pub(crate) has_exited: bool,
    pub(crate) has_pending_sigterm: bool,
    pub(crate) frozen_until: Duration,
    pub(crate) hung_until: [Duration; 2],
    /// The page cache absorbs the appends to a hung disk, so no request thread blocks.
    pub(crate) buffers_appends: bool,
    /// Probes are unanswered, but the process sends data.
    pub(crate) overloaded_until: Duration,
    /// The probe write is pending, and this is the only sign of a hung disk that is missing.
    pub(crate) slow_disk: (Duration, Progress),
    /// The broker applies no further metadata, although its log directories work.
    pub(crate) metadata_stalled_until: Duration,
    /// The broker closes the probe's connections.
    pub(crate) rejects_probe_until: Duration,
    /// The guard does not run.
    pub(crate) guard_stalled_until: Duration,
    pub(crate) paused_until: Duration,
    pub(crate) sent_at: Duration,
    /// When the broker last appended to its copy of the metadata log.
    pub(crate) appended_at: Duration,
    /// The guard's heartbeats since the broker last had no fault.
    pub(crate) heartbeats: usize,
    /// When the current freeze or hang began.
    pub(crate) failed_at: Option<Duration>,
    /// When the latest fault ended that had outlasted the timeout.
    pub(crate) recovered_at: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Progress {
    Device,
    Thread,
    /// Only a background thread is blocked.
    NoBlockedHandler,
}

impl Host {
    pub(crate) fn new(settings: Settings, now: Duration) -> Self {
        let id = settings.broker.0 as usize;
        let directory = |index| Directory {
            path: format!("/data/{index}"),
            id: Some(directory_id(id, index)),
            pending_since: None,
        };
        Self {
            guard: Guard::new(settings.clone(), now),
            settings,
            seen: Observation {
                directories: vec![directory(0), directory(1)],
                ..Observation::default()
            },
            decision: Decision::default(),
            events: Vec::new(),
            epoch: None,
            has_exited: false,
            has_pending_sigterm: false,
            frozen_until: now,
            hung_until: [now; 2],
            buffers_appends: false,
            overloaded_until: now,
            slow_disk: (now, Progress::Device),
            metadata_stalled_until: now,
            rejects_probe_until: now,
            guard_stalled_until: now,
            paused_until: now,
            sent_at: now,
            appended_at: now,
            heartbeats: 0,
            failed_at: None,
            recovered_at: None,
        }
    }

    pub(crate) fn is_running(&self, now: Duration) -> bool {
        !self.has_exited && now >= self.frozen_until.max(self.paused_until)
    }

    pub(crate) fn responds(&self, now: Duration) -> bool {
        self.is_running(now) && self.epoch.is_some() && now >= self.overloaded_until
    }

    /// Whether the current freeze or hang has outlasted the timeout.
    pub(crate) fn has_lasting_fault(&self, now: Duration) -> bool {
        self.failed_at.is_some_and(|at| now >= at + TIMEOUT)
    }

    /// Whether such a fault has just ended, but neither a response nor a sample can show that yet.
    pub(crate) fn has_unseen_recovery(&self, now: Duration) -> bool {
        let is_recent = |at| now <= at + SENDS_INTERVAL;
        self.recovered_at.is_some_and(is_recent) && !self.responds(now)
    }

    pub(crate) fn is_hung(&self, now: Duration) -> bool {
        self.hung_until.iter().any(|until| now < *until)
    }

    /// Runs the probes and the samples that the last decision asked for, and steps the guard.
    pub(crate) fn step(&mut self, now: Duration) {
        self.observe(now);
        let was_pausing = self.decision.pause;
        self.decision = self.guard.step(&self.seen);
        self.events.append(&mut self.decision.events);
        // A renewal does not stop a process that has been resumed.
        let is_pausing = self.decision.pause && (!was_pausing || now < self.paused_until);
        self.paused_until = if is_pausing { now + LEASE } else { now };
    }

    fn observe(&mut self, now: Duration) {
        let rejects = self.has_exited || self.epoch.is_none() || now < self.rejects_probe_until;
        let responds = self.responds(now) && !rejects;
        let is_slow = now < self.slow_disk.0;
        let has = |progress| is_slow && self.slow_disk.1 == progress;
        let is_blocked = self.is_hung(now) && !self.buffers_appends
            || is_slow && !has(Progress::NoBlockedHandler);
        for (directory, hung_until) in self.seen.directories.iter_mut().zip(self.hung_until) {
            let is_pending = is_slow || now < hung_until;
            directory.pending_since = directory.pending_since.or(Some(now)).filter(|_| is_pending);
        }
        self.seen.now = now;
        let process = &mut self.seen.process;
        process.state = match now < self.paused_until {
            _ if self.has_exited => ProcessState::Exited,
            true if self.has_pending_sigterm => ProcessState::Terminating,
            true => ProcessState::Stopped,
            false => ProcessState::Running,
        };
        process.probe = match process.probe {
            _ if responds => Responsiveness::Responding,
            _ if rejects => Responsiveness::Rejected,
            pending @ Responsiveness::PendingSince(_) => pending,
            _ => Responsiveness::PendingSince(now),
        };
        process.responded_at = responds.then_some(now).or(process.responded_at);
        if responds {
            process.metadata_offset = Some(Offset(Controller::offset(self.appended_at)));
        }
        let resets = self.decision.reset && process.reset_error.is_none();
        process.reset_at = resets.then(|| now - ms(1));
        if self.decision.sample_sends {
            let silence = now - self.sent_at;
            process.sends = Some(SendSample { at: now, silence });
        }
        if self.decision.sample_io {
            let count = |progress| u64::from(has(progress)) * now.as_millis() as u64;
            let thread = BlockedThread {
                id: 7,
                name: "data-plane-kafk".to_owned(),
                syscalls: count(Progress::Thread),
            };
            process.io = Some(IoSample {
                at: now,
                blocked: is_blocked.then_some(thread).into_iter().collect(),
                device_writes: vec![Some(count(Progress::Device)); 2],
            });
        }
    }
}
