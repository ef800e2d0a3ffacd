use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use crate::poll;

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Returns a command whose process is killed when the thread that spawned it exits, so that it
    /// cannot outlive a test that is killed itself.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command
    }

    /// Spawns the command in a process group of its own.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn spawn(command: &mut Command) -> Self {
        let child = command.process_group(0).spawn();
        Self(child.unwrap_or_else(|error| panic!("failed to start {command:?}: {error}")))
    }

    /// Sends a signal, such as `TERM`, without waiting for its effect.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn signal(&self, signal: &str) {
        let id = self.0.id().to_string();
        let sent = Command::new("kill").args(["-s", signal, &id]).status();
        let is_sent = sent.is_ok_and(|status| status.success());
        assert!(is_sent, "failed to send {signal} to process {id}");
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Returns whether the process exits in time. Apache Kafka gives up on a controlled shutdown
    /// well before that.
    pub(crate) fn wait_for_exit(&mut self) -> bool {
        let poll = poll(Duration::from_secs(120));
        poll.until_blocking("an exit", || self.exit_status())
            .is_ok()
    }

    pub(crate) fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
