//! Runs the user's restart and verification commands.
//!
//! A restart that stops halfway would leave the node down. Its command is therefore never killed,
//! ignores the terminal's signals, and writes to a process that outlives the terminal and klamm.

use std::io;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use klamm_client::leadership::RestartError;
use klamm_plan::RollNode;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::terminal::Terminal;

const SHELL: [&str; 2] = if cfg!(windows) {
    ["cmd", "/C"]
} else {
    ["sh", "-c"]
};

/// Ctrl-C and a lost terminal signal the whole process group. A group of its own would keep the
/// command from prompting for a password.
const IGNORE_SIGNALS: &str = if cfg!(windows) {
    ""
} else {
    "trap '' INT QUIT HUP; "
};

/// Copies a command's output, and discards it once a write has failed.
const RELAY: &str = "trap '' INT QUIT HUP TERM; cat || exec cat >/dev/null";

/// How long the last output may take. A daemon that the command has started can hold the pipe open.
const RELAY_TIMEOUT: Duration = Duration::from_millis(200);

/// The exit status of ssh after a connection error.
const SSH_ERROR: i32 = 255;

/// Starts commands for nodes.
pub(super) struct Shell {
    terminal: Option<Terminal>,
}

impl Shell {
    /// The commands may read the terminal only if they run `one_at_a_time`.
    pub(super) fn new(one_at_a_time: bool) -> Self {
        let terminal = one_at_a_time.then(Terminal::save).flatten();
        Self { terminal }
    }

    pub(super) fn restart(
        &self,
        command: &str,
        node: &RollNode,
    ) -> impl Future<Output = Result<(), RestartError>> + use<> {
        let status = self.start(&format!("{IGNORE_SIGNALS}{command}"), node);
        async {
            let status = status.await;
            outcome("restart", &status).map_err(match status {
                Ok(status) if status.code() == Some(SSH_ERROR) => RestartError::Disconnected,
                _ => RestartError::Failed,
            })
        }
    }

    pub(super) fn verify(
        &self,
        command: Option<&str>,
        node: &RollNode,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let status = command.map(|command| self.start(command, node));
        async {
            match status {
                Some(status) => outcome("--verify", &status.await),
                None => Ok(()),
            }
        }
    }

    /// The node is passed in the environment, because hosts and racks are text from the cluster.
    fn start(
        &self,
        script: &str,
        node: &RollNode,
    ) -> impl Future<Output = io::Result<ExitStatus>> + use<> {
        let may_prompt = self.terminal.as_ref().is_some_and(Terminal::is_foreground);
        let mut command = shell(script);
        command
            .env("KLAMM_NODE_ID", node.id.to_string())
            .env("KLAMM_NODE_HOST", node.host.as_deref().unwrap_or_default())
            .env("KLAMM_NODE_RACK", node.rack.as_deref().unwrap_or_default())
            .env("KLAMM_NODE_ROLES", node.roles())
            .stdin(if may_prompt {
                Stdio::inherit()
            } else {
                Stdio::null()
            });
        let relay = cfg!(unix).then(|| {
            let (reader, writer) = io::pipe()?;
            command.stdout(writer.try_clone()?).stderr(writer);
            shell(RELAY).stdin(reader).spawn()
        });
        let children = relay
            .transpose()
            .and_then(|relay| Ok((command.spawn()?, relay)));
        async {
            let (mut child, relay) = children?;
            let status = spawn_blocking(move || child.wait()).await?;
            let _ = timeout(
                RELAY_TIMEOUT,
                spawn_blocking(|| relay.map(|mut it| it.wait())),
            )
            .await;
            status
        }
    }
}

/// The output goes to standard error, which keeps the report alone on standard output.
fn shell(script: &str) -> Command {
    let mut command = Command::new(SHELL[0]);
    command.args([SHELL[1], script]).stdout(io::stderr());
    command
}

fn outcome(kind: &str, status: &io::Result<ExitStatus>) -> Result<(), String> {
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the {kind} command failed ({status})")),
        Err(error) => Err(format!("failed to run the {kind} command: {error}")),
    }
}
