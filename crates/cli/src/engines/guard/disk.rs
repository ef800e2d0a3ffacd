//! Probes a log directory.
//!
//! A child process makes every access, because a process with a thread that is blocked on a hung
//! disk cannot exit. It keeps no file open between probes, so the file system can be unmounted.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use klamm_guard::Directory;
use klamm_log::{DirLock, MetaProperties, OsDir};
use klamm_protocol::BrokerId;
use procfs_core::DiskStats;
use rustix::fs::{FallocateFlags, OFlags, fallocate, major, minor};
use rustix::process::{FlockType, Pid, fcntl_getlk};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::process;
use super::tasks::{Task, now, parent_socket, spawn_child};

/// The file that the probe writes.
const FILE_NAME: &str = ".klamm-guard";
/// The probe rotates through this many slots of its file, to reach each volume of a stripe.
const SLOTS: u64 = 64;
/// The smallest common stripe unit.
const SLOT_BYTES: u64 = 64 << 10;
/// The distance in slots between two probes. It changes the volume often for larger units too.
const STRIDE: u64 = 23;
/// One in this many probes verifies that the device counts it.
const VERIFY_EVERY: u64 = 120;
/// The kernel may count a write just after it has woken the writer.
const COUNTER_DELAY: Duration = Duration::from_millis(50);
/// The pause between two probes.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a probe takes before the disk is reported as slow.
const SLOW: Duration = Duration::from_secs(1);
/// The minimum interval between two reports of a slow disk.
const SLOW_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A log directory that is probed continuously.
pub(super) struct Disk {
    pub(super) path: PathBuf,
    task: Task<State>,
}

/// What a directory says about its broker.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Identity {
    pub(super) cluster_id: String,
    node_id: i32,
    directory_id: Option<String>,
    /// The device number of the file system.
    device: u64,
    /// The process that holds the lock, or 0 if it is in another PID namespace.
    holder: Option<i32>,
}

#[derive(Default)]
struct State {
    /// The latest result, and when its probe began.
    identity: Option<(Duration, Result<Identity, String>)>,
    pending_since: Option<Duration>,
    /// The latest probe's duration, or its error.
    write: Option<Result<Duration, String>>,
    /// Whether a probe has completed that no block device counted.
    is_uncounted: bool,
}

/// Writes the probe file, in the child process.
#[derive(Default)]
struct Writer {
    count: u64,
    /// As in [`State`].
    is_uncounted: bool,
}

/// Runs the child process. For each byte from the guard, it sends two lines of JSON: the
/// directory's identity, and the result of the write.
pub(crate) fn serve_probes(directory: &Path) -> io::Result<()> {
    let mut socket = parent_socket()?;
    let mut writer = Writer::default();
    while socket.read(&mut [0])? == 1 {
        let identity = identify(directory).map_err(|error| error.to_string());
        send(&socket, &identity)?;
        // A directory that no broker uses is left alone.
        let written = match identity.is_ok_and(|it| it.holder.is_some()) {
            true => writer.probe(directory).map_err(|error| error.to_string()),
            false => {
                // The next broker may find another disk mounted here.
                writer = Writer::default();
                Ok(false)
            }
        };
        send(&socket, &written)?;
    }
    Ok(())
}

/// The number of writes that each block device has completed. A file system such as NFS or ZFS has
/// no such device.
pub(super) fn device_writes(devices: &[Option<u64>]) -> io::Result<Vec<Option<u64>>> {
    let DiskStats(disks) = process::read("/proc/diskstats")?;
    let writes = |device: u64| {
        let number = (i64::from(major(device)), i64::from(minor(device)));
        let mut disks = disks.iter();
        let disk = disks.find(|it| (it.major.into(), it.minor.into()) == number)?;
        Some(disk.writes)
    };
    Ok(devices.iter().map(|it| it.and_then(writes)).collect())
}

impl Disk {
    pub(super) fn start(path: &Path, node: BrokerId) -> Self {
        let directory = path.to_owned();
        let task = Task::spawn(State::default(), |state| async move {
            loop {
                let Err(error) = probe(&directory, node, &state).await;
                let error = format!("the probe process failed: {error}");
                state.send_replace(State {
                    identity: Some((now(), Err(error))),
                    ..State::default()
                });
                sleep(INTERVAL).await;
            }
        });
        let path = path.to_owned();
        Self { path, task }
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        let state = self.task.state.borrow();
        state.identity.as_ref()?.1.as_ref().ok().cloned()
    }

    pub(super) fn device(&self) -> Option<u64> {
        let is_uncounted = self.task.state.borrow().is_uncounted;
        self.identity()
            .map(|it| it.device)
            .filter(|_| !is_uncounted)
    }

    /// The process that holds the directory's lock, if a probe since `time` has reported.
    pub(super) fn holder(&self, time: Duration) -> Option<Result<i32, String>> {
        let state = self.task.state.borrow();
        let (_, identity) = state.identity.as_ref().filter(|(at, _)| *at >= time)?;
        let path = self.path.display();
        Some(match identity.as_ref().map(|it| it.holder) {
            Ok(Some(0)) => Err(format!(
                "a process in another PID namespace holds the lock of {path}; \
                 run the guard in the broker's namespace"
            )),
            Ok(Some(pid)) => Ok(pid),
            Ok(None) => Err(format!("no process holds the lock of {path}")),
            Err(error) => Err(format!("{path}: {error}")),
        })
    }

    pub(super) fn observe(&self) -> Directory {
        let id = self.identity().and_then(|it| it.directory_id?.parse().ok());
        Directory {
            path: self.path.display().to_string(),
            id,
            pending_since: self.task.state.borrow().pending_since,
        }
    }

    /// The duration of the latest probe, or of the pending one if that is longer.
    pub(super) fn latency(&self) -> Option<Duration> {
        let state = self.task.state.borrow();
        let pending = state.pending_since.map(|since| now().saturating_sub(since));
        pending.max(state.write.clone().and_then(Result::ok))
    }

    pub(super) fn has_completed_a_probe(&self) -> bool {
        self.task.state.borrow().write.is_some()
    }

    /// Why the guard could not detect that this disk hangs.
    pub(super) fn write_error(&self) -> Option<String> {
        let state = self.task.state.borrow();
        let path = self.path.display();
        match (&state.identity, &state.write) {
            (Some((_, Err(error))), _) => Some(format!("{path}: {error}")),
            (_, Some(Err(error))) => Some(format!("failed to write {path}/{FILE_NAME}: {error}")),
            _ => None,
        }
    }
}

impl Writer {
    /// Makes one synced write, and returns `is_uncounted`. Some devices count no writes, such as
    /// multipath NVMe on older kernels, and would always look idle.
    fn probe(&mut self, directory: &Path) -> io::Result<bool> {
        let file = open(directory)?;
        let offset = self.count * STRIDE % SLOTS * SLOT_BYTES;
        // A partial page would have to be read first.
        let write = || {
            file.write_all_at(&[b'\n'; 4096], offset)
                .and_then(|()| file.sync_data())
        };
        if self.count.is_multiple_of(VERIFY_EVERY) {
            // Without this, the slots may not be contiguous. Some file systems do not support it.
            let _ = fallocate(&file, FallocateFlags::empty(), 0, SLOTS * SLOT_BYTES);
            let device = Some(file.metadata()?.dev());
            let before = device_writes(&[device])?;
            write()?;
            if before != [None] && device_writes(&[device])? == before {
                std::thread::sleep(COUNTER_DELAY);
            }
            self.is_uncounted = device_writes(&[device])? == before;
        } else {
            write()?;
        }
        self.count += 1;
        Ok(self.is_uncounted)
    }
}

/// Starts the child process, and has it probe until it fails.
async fn probe(directory: &Path, node: BrokerId, state: &watch::Sender<State>) -> io::Result<!> {
    let socket = spawn_child("--child-probe", directory.as_os_str(), Stdio::null())?;
    let mut socket = BufReader::new(UnixStream::from_std(socket)?);
    let mut logged_at = None;
    loop {
        let since = now();
        state.send_modify(|state| state.pending_since = Some(since));
        socket.write_u8(0).await?;
        let mut round = std::pin::pin!(async {
            let identity: Result<Identity, String> = receive(&mut socket).await?;
            let identity = identity.and_then(|it| match it.node_id {
                id if id == node.0 => Ok(it),
                id => Err(format!("the directory belongs to node {id}, not to {node}")),
            });
            state.send_modify(|state| state.identity = Some((since, identity)));
            receive::<Result<bool, String>>(&mut socket).await
        });
        let written = match timeout(SLOW, &mut round).await {
            Ok(written) => written?,
            Err(_) => {
                if logged_at.is_none_or(|at| since > at + SLOW_LOG_INTERVAL) {
                    logged_at = Some(since);
                    tracing::warn!(dir = %directory.display(), pending = ?SLOW, "slow disk");
                }
                round.await?
            }
        };
        state.send_modify(|state| {
            state.pending_since = None;
            state.is_uncounted = *written.as_ref().unwrap_or(&state.is_uncounted);
            state.write = Some(written.map(|_| now() - since));
        });
        sleep(INTERVAL).await;
    }
}

async fn receive<T: DeserializeOwned>(socket: &mut BufReader<UnixStream>) -> io::Result<T> {
    let mut line = String::new();
    match socket.read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(serde_json::from_str(&line)?),
    }
}

fn send(mut socket: impl Write, message: &impl Serialize) -> io::Result<()> {
    socket.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

fn identify(directory: &Path) -> io::Result<Identity> {
    let meta = MetaProperties::read(&*OsDir::open(directory)?).map_err(io::Error::other)?;
    let meta = meta.ok_or(io::Error::other("the directory is not formatted"))?;
    let holder = match File::open(directory.join(DirLock::FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        file => fcntl_getlk(file?, &FlockType::WriteLock.into())?,
    };
    Ok(Identity {
        cluster_id: meta.cluster_id,
        node_id: meta.node_id.0,
        directory_id: meta.directory_id.map(|id| id.to_string()),
        device: fs::metadata(directory)?.dev(),
        holder: holder.map(|lock| Pid::as_raw(lock.pid)),
    })
}

fn open(directory: &Path) -> io::Result<File> {
    let path = directory.join(FILE_NAME);
    let mut options = OpenOptions::new();
    options
        .write(true)
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    match options.open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let file = options.create_new(true).open(&path)?;
            // After a check by root, the broker's user must still be able to write the file.
            let owner = fs::metadata(directory)?;
            let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
            Ok(file)
        }
        file => file,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn probe_reaches_every_volume_of_a_stripe() {
        let (dir, mut writer) = (tempfile::tempdir().unwrap(), Writer::default());
        for _ in 0..12 {
            writer.probe(dir.path()).unwrap();
        }
        let bytes = fs::read(dir.path().join(FILE_NAME)).unwrap();
        let written = (0..bytes.len()).step_by(4096).filter(|at| bytes[*at] != 0);
        for unit in [64 << 10, 128 << 10, 256 << 10, 512 << 10] {
            for volumes in 2..=4 {
                let reached = BTreeSet::from_iter(written.clone().map(|at| at / unit % volumes));
                assert_eq!(reached.len(), volumes, "a stripe unit of {unit} bytes");
            }
        }
    }
}
