use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Returns a Python interpreter with confluent-kafka (librdkafka), kafka-python and aiokafka, and
/// installs them if they are missing.
///
/// # Panics
/// If the installation fails, so that a suite that cannot run fails.
pub fn python() -> &'static Path {
    static PYTHON: OnceLock<PathBuf> = OnceLock::new();
    PYTHON.get_or_init(|| {
        prepared(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../clients/python/prepare"
        ))
    })
}

/// Runs a setup script, and returns the path that it prints.
///
/// # Panics
/// If the script fails, so that a suite that cannot run fails.
pub fn prepared(script: &str) -> PathBuf {
    let output = Command::new(script)
        .stderr(Stdio::inherit())
        .output()
        .unwrap_or_else(|error| panic!("cannot run {script}: {error}"));
    assert!(output.status.success(), "{script}: {}", output.status);
    let path = String::from_utf8(output.stdout).expect("the script prints a path");
    PathBuf::from(path.trim())
}
