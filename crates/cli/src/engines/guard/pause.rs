//! Pauses the broker, in a way that cannot outlast the guard.
//!
//! A child process sends both signals. It resumes the broker when the guard closes their socket or
//! stops renewing the lease. The lease is needed because a killed guard keeps its sockets while one
//! of its threads is blocked, for example on its own log.
//!
//! The child can be killed too. Then the guard resumes the broker, or the next guard does: a file
//! in the broker's own `/dev/shm` tells a guard's pause from anyone else's.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_guard::{LEASE, ProcessState};
use rustix::process::{Signal, geteuid};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::process::Process;
use super::tasks::{parent_socket, spawn_child};
use crate::ui::interrupt::Interrupt;

// The messages to the child. A late `RENEW` does not begin another pause.
const PAUSE: u8 = b'p';
const RENEW: u8 = b'l';
const RESUME: u8 = b'r';

/// The guard's handle on the child process. Dropping it ends a pause.
pub(super) struct Pauser {
    process: Arc<Process>,
    socket: UnixStream,
    is_paused: bool,
}

/// A pause, which lasts until this is dropped.
struct Pause<'a>(&'a Process);

/// Runs the child process, whose standard output is the broker's pidfd.
pub(crate) async fn serve_pauses(pid: i32) -> io::Result<()> {
    let process = Process::from_pidfd(pid, io::stdout().as_fd().try_clone_to_owned()?);
    let socket = parent_socket()?;
    socket.set_nonblocking(true)?;
    let mut socket = tokio::net::UnixStream::from_std(socket)?;
    let serve = async {
        let mut pause = None;
        loop {
            let message = match pause {
                Some(_) => timeout(LEASE, socket.read_u8()).await.unwrap_or(Ok(RESUME)),
                None => socket.read_u8().await,
            };
            match message {
                Ok(PAUSE) if pause.is_none() => pause = Pause::begin(&process),
                Ok(PAUSE | RENEW) => {}
                Ok(_) => pause = None,
                Err(_) => return,
            }
        }
    };
    // A service manager sends SIGTERM to every process of the service.
    let _ = Interrupt::new().race(serve).await;
    Ok(())
}

/// Resumes a process that a guard has left paused.
pub(super) fn recover(process: &Process) {
    let marker = marker(process).and_then(fs::symlink_metadata);
    if marker.is_ok_and(|it| it.uid() == geteuid().as_raw()) {
        drop(Pause(process));
        tracing::warn!(reason = "a guard process was killed", "resumed the broker");
    }
}

impl Pauser {
    pub(super) fn start(process: &Arc<Process>) -> io::Result<Self> {
        let pidfd = process.as_fd().try_clone_to_owned()?;
        let pid = process.pid.to_string();
        Ok(Self {
            socket: spawn_child("--child-pause", pid.as_ref(), pidfd.into())?,
            process: Arc::clone(process),
            is_paused: false,
        })
    }

    /// Begins, renews or ends the pause. After an error, the broker is not paused.
    pub(super) fn set(&mut self, is_paused: bool) -> io::Result<()> {
        let sent = match (self.is_paused, is_paused) {
            (false, false) => Ok(()),
            (false, true) => self.send(PAUSE),
            (true, true) => self.send(RENEW),
            (true, false) => self.send(RESUME),
        };
        self.is_paused = is_paused && sent.is_ok();
        sent
    }

    /// Checks that the child process is alive.
    pub(super) fn check(&mut self) -> io::Result<()> {
        self.send(RENEW)
    }

    fn send(&mut self, message: u8) -> io::Result<()> {
        let sent = self.socket.write_all(&[message]);
        if sent.is_err() && self.is_paused {
            drop(Pause(&self.process));
        }
        sent
    }
}

impl<'a> Pause<'a> {
    /// Stops the process, unless something else already has.
    fn begin(process: &'a Process) -> Option<Self> {
        if process.state() != ProcessState::Running {
            return None;
        }
        // Without the marker, only the last fallback is lost.
        let _ = marker(process).and_then(File::create_new);
        let pause = Self(process);
        process.signal(Signal::STOP).ok().map(|()| pause)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        if !self.0.is_stopped_twice() {
            // The process may have exited.
            let _ = self.0.signal(Signal::CONT);
        }
        let _ = marker(self.0).and_then(fs::remove_file);
    }
}

fn marker(process: &Process) -> io::Result<PathBuf> {
    let (pid, start_time) = (process.pid, process.start_time()?);
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    Ok(root.join(format!("dev/shm/klamm-guard-{pid}-{start_time}")))
}
