//! Runs the user's restart command.

use std::process::{Command, Stdio};

use klamm_plan::RollNode;

const SHELL: [&str; 2] = if cfg!(windows) {
    ["cmd", "/C"]
} else {
    ["sh", "-c"]
};

/// Ctrl-C and a lost terminal signal the whole process group. A group of its own would keep the
/// command from prompting for a password.
const PREAMBLE: &str = if cfg!(windows) {
    ""
} else {
    "trap '' INT HUP; "
};

/// Starts `command` for a node, and returns its result.
///
/// The node is passed in the environment, because hosts and racks are text from the cluster. The
/// command's output goes to standard error, which keeps the report alone on standard output. It is
/// never killed: a restart that stops halfway would leave the node down.
pub(super) fn restart(
    command: &str,
    node: &RollNode,
) -> impl Future<Output = Result<(), String>> + use<> {
    let child = Command::new(SHELL[0])
        .args([SHELL[1], &format!("{PREAMBLE}{command}")])
        .env("KLAMM_NODE_ID", node.id.to_string())
        .env("KLAMM_NODE_HOST", node.host.as_deref().unwrap_or_default())
        .env("KLAMM_NODE_RACK", node.rack.as_deref().unwrap_or_default())
        .env("KLAMM_NODE_ROLES", node.roles())
        .stdin(Stdio::null())
        .stdout(std::io::stderr())
        .spawn();
    async move {
        let status = tokio::task::spawn_blocking(|| child?.wait()).await;
        match status.unwrap_or_else(|error| Err(error.into())) {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("the restart command failed ({status})")),
            Err(error) => Err(format!("failed to run the restart command: {error}")),
        }
    }
}
