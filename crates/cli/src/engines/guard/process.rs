//! The broker's process, through a pidfd and `/proc`. None of these reads waits for a disk.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::{fs, io};

use klamm_guard::{BlockedThread, ProcessState};
use procfs_core::FromRead;
use procfs_core::process::{FDTarget, Io, Stat, Status};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The beginnings of the names of the threads that serve or replicate records: Apache Kafka's
/// request handlers, network threads, replica fetchers and group coordinator, and klamm's.
const REQUEST_THREADS: [&str; 4] = [
    "data-plane-",
    "ReplicaFetcher",
    "group-coordinat",
    "klamm-broker",
];
/// Programs that start a container's main process, and exit when it does.
const WRAPPERS: [&str; 13] = [
    "ash",
    "bash",
    "catatonit",
    "dash",
    "docker-init",
    "dumb-init",
    "podman-init",
    "runuser",
    "sh",
    "su",
    "sudo",
    "tini",
    "tini-static",
];
/// Programs that stop themselves when their child stops, and do not continue with it. They run as
/// root, so the guard may not resume them.
const STOPPING_PARENTS: [&str; 3] = ["runuser", "su", "sudo"];

/// A process. Signals go through the pidfd, so they cannot reach a later process with the same id.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: i32,
    pidfd: OwnedFd,
}

impl Process {
    pub(super) fn open(pid: i32) -> io::Result<Self> {
        let id = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self::from_pidfd(pid, pidfd_open(id, PidfdFlags::empty())?))
    }

    pub(super) fn from_pidfd(pid: i32, pidfd: OwnedFd) -> Self {
        Self { pid, pidfd }
    }

    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.pidfd, signal)?)
    }

    /// The state of a process that has not exited.
    ///
    /// Once one thread has stopped, the kernel lets no other return to user space. So the main
    /// thread's state confirms a pause, even while other threads are blocked in I/O.
    pub(super) fn state(&self) -> ProcessState {
        let shutdown = [Signal::TERM, Signal::INT, Signal::HUP];
        match self.stopped_status() {
            None => ProcessState::Running,
            Some(status) if shutdown.iter().any(|it| is_pending(&status, *it)) => {
                ProcessState::Terminating
            }
            Some(_) => ProcessState::Stopped,
        }
    }

    /// Whether the process has received another SIGSTOP since it stopped.
    pub(super) fn is_stopped_twice(&self) -> bool {
        self.stopped_status()
            .is_some_and(|it| is_pending(&it, Signal::STOP))
    }

    /// The start time in clock ticks, which tells apart processes with the same id.
    pub(super) fn start_time(&self) -> io::Result<u64> {
        Ok(read::<Stat>(self.path("stat"))?.starttime)
    }

    /// Whether the process is PID 1 of the guard's namespace, or runs below it with only wrappers
    /// in between. When PID 1 exits, the kernel kills every other process in the namespace.
    pub(super) fn sustains_namespace(&self) -> bool {
        let stat = |pid: i32| read::<Stat>(format!("/proc/{pid}/stat")).ok();
        // A shell that runs a script has the script's name, so only its command line shows it.
        let is_wrapper = |it: &Stat| {
            let line = fs::read_to_string(format!("/proc/{}/cmdline", it.pid)).unwrap_or_default();
            let program = Path::new(line.split('\0').next().unwrap_or_default());
            WRAPPERS.iter().any(|name| program.ends_with(name))
        };
        let parent = |child: &Stat| stat(child.ppid).filter(is_wrapper);
        std::iter::successors(stat(self.pid), parent).any(|it| it.pid == 1)
    }

    /// The name of the parent, if a pause of this process would leave it stopped.
    pub(super) fn stopping_parent(&self) -> Option<&'static str> {
        let own: Stat = read(self.path("stat")).ok()?;
        let parent: Stat = read(format!("/proc/{}/stat", own.ppid)).ok()?;
        STOPPING_PARENTS.into_iter().find(|it| *it == parent.comm)
    }

    /// The process's descriptors of sockets, by inode.
    pub(super) fn sockets(&self) -> io::Result<BTreeMap<u64, RawFd>> {
        // After SIGKILL, only the threads that are blocked in I/O still have the descriptors.
        let mut result = Ok(BTreeMap::new());
        for thread in fs::read_dir(self.path("task"))? {
            result = sockets_in(&thread?.path().join("fd"));
            match &result {
                Ok(sockets) if !sockets.is_empty() => break,
                _ => {}
            }
        }
        result
    }

    /// The request threads that are in uninterruptible sleep.
    pub(super) fn blocked_threads(&self) -> io::Result<Vec<BlockedThread>> {
        let blocked = self.request_threads()?.filter(|(_, it)| it.state == 'D');
        let blocked = blocked.filter_map(|(path, stat)| {
            Some(BlockedThread {
                id: stat.pid,
                name: stat.comm,
                syscalls: syscalls(&path).ok()?,
            })
        });
        Ok(blocked.collect())
    }

    /// Whether a request thread runs or waits for a CPU, which none does in a frozen process.
    pub(super) fn has_runnable_thread(&self) -> io::Result<bool> {
        Ok(self.request_threads()?.any(|(_, it)| it.state == 'R'))
    }

    /// Checks that [`Process::blocked_threads`] would find a blocked thread.
    pub(super) fn check_threads(&self) -> io::Result<()> {
        let thread = self.request_threads()?.next();
        let (path, _) = thread.ok_or(io::Error::other("no thread is a request handler"))?;
        syscalls(&path).map(drop)
    }

    fn request_threads(&self) -> io::Result<impl Iterator<Item = (PathBuf, Stat)>> {
        // A thread may exit at any time.
        let threads = fs::read_dir(self.path("task"))?.flatten();
        Ok(threads.filter_map(|thread| {
            let stat: Stat = read(thread.path().join("stat")).ok()?;
            let serves = REQUEST_THREADS.iter().any(|it| stat.comm.starts_with(it));
            serves.then(|| (thread.path(), stat))
        }))
    }

    fn stopped_status(&self) -> Option<Status> {
        let status = read::<Status>(self.path("status")).ok();
        status.filter(|status| status.state.starts_with(['T', 't']))
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }
}

impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }
}

/// Reads and parses a file in `/proc`.
pub(super) fn read<T: FromRead>(path: impl AsRef<Path>) -> io::Result<T> {
    T::from_read(fs::File::open(path)?).map_err(io::Error::other)
}

fn sockets_in(descriptors: &Path) -> io::Result<BTreeMap<u64, RawFd>> {
    let mut sockets = BTreeMap::new();
    for entry in fs::read_dir(descriptors)?.flatten() {
        let target = match fs::read_link(entry.path()) {
            // The process has just closed this descriptor.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            target => target?,
        };
        if let Some(Ok(FDTarget::Socket(inode))) = target.to_str().map(str::parse)
            && let Some(Ok(descriptor)) = entry.file_name().to_str().map(str::parse)
        {
            sockets.insert(inode, descriptor);
        }
    }
    Ok(sockets)
}

fn syscalls(thread: &Path) -> io::Result<u64> {
    let io: Io = read(thread.join("io"))?;
    Ok(io.syscr.wrapping_add(io.syscw))
}

fn is_pending(status: &Status, signal: Signal) -> bool {
    (status.shdpnd | status.sigpnd) & (1 << (signal.as_raw() - 1)) != 0
}
