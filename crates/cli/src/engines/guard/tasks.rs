//! The guard's clock, and the ways in which it works in the background.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rustix::mm::{MlockAllFlags, mlockall};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// A task that publishes its state, and is cancelled when this is dropped.
pub(super) struct Task<T> {
    pub(super) state: watch::Receiver<T>,
    handle: JoinHandle<()>,
}

/// A blocking function that runs at most once at a time.
pub(super) struct Job<T>(Option<oneshot::Receiver<T>>);

/// The monotonic time. It begins at one hour, so that events before the guard's start have a time.
pub(super) fn now() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    Duration::from_secs(3600) + ORIGIN.elapsed()
}

/// Locks the program and its libraries in memory. Otherwise the broker's traffic evicts the code
/// that handles a fault, and the guard may have to read it from the disk that hangs.
///
/// Call this before starting a thread, whose stack would be locked too.
pub(crate) fn lock_memory() -> Result<(), String> {
    mlockall(MlockAllFlags::CURRENT).map_err(|error| {
        format!(
            "the guard failed to lock its code in memory, and could hang with the disk: {error}; \
             grant it CAP_IPC_LOCK"
        )
    })
}

/// Starts `klamm guard FLAG=VALUE`, and returns a socket whose other end is the child's standard
/// input. The child exits when that socket is closed.
pub(super) fn spawn_child(flag: &str, value: &OsStr, stdout: Stdio) -> io::Result<UnixStream> {
    let (socket, child_socket) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;
    // This path still names the running version after an upgrade has replaced the file.
    let mut child = Command::new("/proc/self/exe")
        .arg0("klamm")
        .arg("guard")
        .arg([flag.as_ref(), value].join("=".as_ref()))
        .stdin(OwnedFd::from(child_socket))
        .stdout(stdout)
        .stderr(Stdio::null())
        // A signal to the guard's process group must not reach the child.
        .process_group(0)
        .spawn()?;
    std::thread::Builder::new().spawn(move || child.wait())?;
    Ok(socket)
}

/// In a child process, the socket to the guard.
pub(super) fn parent_socket() -> io::Result<UnixStream> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

impl<T> Task<T> {
    pub(super) fn spawn<F>(initial: T, run: impl FnOnce(watch::Sender<T>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, state) = watch::channel(initial);
        let handle = tokio::spawn(run(sender));
        Self { state, handle }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl<T: Send + 'static> Job<T> {
    pub(super) const IDLE: Self = Self(None);

    /// Runs `work` on another thread, unless a result is still outstanding.
    pub(super) fn start(&mut self, work: impl FnOnce() -> T + Send + 'static) {
        self.0.get_or_insert_with(|| {
            let (sender, receiver) = oneshot::channel();
            tokio::task::spawn_blocking(|| drop(sender.send(work())));
            receiver
        });
    }

    /// Takes the result, if it is ready.
    pub(super) fn take(&mut self) -> Option<T> {
        let result = self.0.as_mut()?.try_recv().ok()?;
        self.0 = None;
        Some(result)
    }
}
