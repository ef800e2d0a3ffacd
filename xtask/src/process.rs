//! Child processes whose failure fails the task.

use std::process::{Command, Stdio};

/// Runs a command that shows its progress on this process's terminal.
pub(crate) fn execute(command: &mut Command) -> Result<(), String> {
    output(command.stdout(Stdio::inherit()).stderr(Stdio::inherit())).map(drop)
}

/// Runs a command and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().display().to_string();
    let output = command
        .output()
        .map_err(|error| format!("cannot run {name}: {error}"))?;
    if !output.status.success() {
        return Err(match String::from_utf8_lossy(&output.stderr).trim() {
            "" => format!("{name} failed ({})", output.status),
            reason => format!("{name} failed: {reason}"),
        });
    }
    String::from_utf8(output.stdout).map_err(|_| format!("{name} does not print UTF-8"))
}
