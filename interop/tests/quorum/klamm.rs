//! Runs the `klamm` binary as a user would.

use std::process::{Command, Stdio};

/// Runs `klamm`, which must succeed, and returns its output.
pub(crate) fn klamm(args: &[&str]) -> String {
    let output = Command::new(klamm_harness::binary())
        .args(args)
        .env("NO_COLOR", "1")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let (stdout, stderr) = (text(output.stdout), text(output.stderr));
    assert!(
        output.status.success(),
        "klamm {args:?} failed: {}\n{stdout}{stderr}",
        output.status
    );
    stdout
}
