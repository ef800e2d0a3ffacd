//! The programs that a release build needs, checked before the long compilation starts.

use std::path::Path;
use std::process::Command;

use super::target::Target;
use crate::process::output;

const PIP: &str = "pip install -r release/requirements.txt";

/// A tool's name, a command that succeeds if it is installed, and the command that installs it.
type Tool = (&'static str, &'static [&'static str], &'static str);

const LINUX_TOOLS: &[Tool] = &[
    ("maturin", &["maturin", "--version"], PIP),
    ("Zig", &["python3", "-m", "ziglang", "version"], PIP),
    // For OpenSSL. A minimal Perl lacks FindBin.
    ("Perl", &["perl", "-MFindBin", "-e1"], "apt install perl"),
    ("make", &["make", "--version"], "apt install make"),
    ("JDK", &["jar", "--version"], "install JDK 25"),
    ("Maven", &["mvn", "--version"], "install Maven 3.10"),
    ("tar", &["tar", "--version"], "apt install tar"),
    ("gzip", &["gzip", "--version"], "apt install gzip"),
    (
        "sha256sum",
        &["sha256sum", "--version"],
        "apt install coreutils",
    ),
];

/// macOS itself has Perl and gzip. Its own tar cannot set the modes of an archive's files.
const MACOS_TOOLS: &[Tool] = &[
    ("maturin", &["maturin", "--version"], PIP),
    ("make", &["make", "--version"], "xcode-select --install"),
    (
        "GNU tar",
        &["tar", "--mode=go=rX", "--version"],
        "brew install gnu-tar, and add its gnubin directory to PATH",
    ),
    (
        "sha256sum",
        &["sha256sum", "/dev/null"],
        "brew install coreutils",
    ),
];

/// Fails if a target needs another operating system, or with a list of all missing tools.
pub(super) fn check(targets: &[Target]) -> Result<(), String> {
    let buildable = Target::buildable();
    if let Some(target) = targets.iter().find(|it| !buildable.contains(it)) {
        return Err(format!("{target} must be built on {}", target.os()));
    }
    let tools = if targets.contains(&Target::MacOs) {
        MACOS_TOOLS
    } else {
        LINUX_TOOLS
    };
    let mut missing = Vec::new();
    for (name, probe, install) in tools {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_of_another_operating_system_is_rejected() {
        let mut targets = [Target::X86_64, Target::MacOs].into_iter();
        let foreign = targets.find(|it| !Target::buildable().contains(it));
        let error = check(&[foreign.unwrap()]).unwrap_err();
        assert!(error.contains(" must be built on "), "{error}");
    }
}
