//! The programs that a release build needs, checked before the long compilation starts.

use std::path::Path;
use std::process::Command;

use super::target::Target;
use crate::process::output;

const PIP: &str = "pip install -r release/requirements.txt";

/// Each tool's name, a command that succeeds if it is installed, and the command that installs it.
const TOOLS: &[(&str, &[&str], &str)] = &[
    ("maturin", &["maturin", "--version"], PIP),
    ("Zig", &["python3", "-m", "ziglang", "version"], PIP),
    // For OpenSSL. A minimal Perl lacks FindBin.
    ("Perl", &["perl", "-MFindBin", "-e1"], "apt install perl"),
    ("make", &["make", "--version"], "apt install make"),
    (
        "JDK",
        &["jar", "--version"],
        "apt install default-jdk-headless",
    ),
    ("Maven", &["mvn", "--version"], "apt install maven"),
    ("tar", &["tar", "--version"], "apt install tar"),
    ("gzip", &["gzip", "--version"], "apt install gzip"),
    (
        "sha256sum",
        &["sha256sum", "--version"],
        "apt install coreutils",
    ),
];

/// Fails with a list of all missing tools.
pub(super) fn check(targets: &[Target]) -> Result<(), String> {
    let mut missing = Vec::new();
    for (name, probe, install) in TOOLS {
        if output(Command::new(probe[0]).args(&probe[1..])).is_err() {
            missing.push(format!("{name}: {install}"));
        }
    }
    for target in targets {
        let arguments = ["--print", "target-libdir", "--target", target.triple()];
        if !Path::new(output(Command::new("rustc").args(arguments))?.trim()).is_dir() {
            missing.push(format!(
                "Rust's standard library: rustup target add {target}"
            ));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let list = missing.join("\n  ");
    Err(format!("install the missing tools first\n  {list}"))
}
