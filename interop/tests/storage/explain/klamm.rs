//! `klamm explain` on a file or a directory.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use klamm_harness::java::{Value, parse};

/// The objects that `--output json` prints.
///
/// # Panics
///
/// If klamm reports a problem.
pub(crate) fn explain(path: &Path, args: &[&str]) -> Vec<Value> {
    let mut command = Command::new(klamm_harness::binary());
    let command = command
        .args(["explain", "--output", "json", "--show-secrets", "--file"])
        .arg(path)
        .args(args);
    run(command)
}

/// The id of a record type, according to the list that klamm prints.
///
/// # Panics
///
/// If the type is not listed.
pub(crate) fn code(kind: &str) -> i64 {
    static LIST: OnceLock<Vec<Value>> = OnceLock::new();
    let list = LIST.get_or_init(|| {
        let mut command = Command::new(klamm_harness::binary());
        run(command.args(["explain", "--list", "--records", "--output", "json"]))
    });
    let found = list.iter().find(|line| line["name"] == kind);
    found.and_then(|line| line["type"].as_i64()).unwrap()
}

fn run(command: &mut Command) -> Vec<Value> {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && errors.is_empty(),
        "{command:?}: {}\n{errors}{text}",
        output.status
    );
    text.lines().map(parse).collect()
}

/// The objects of a kind.
pub(crate) fn of_kind<'a>(lines: &'a [Value], kind: &str) -> Vec<&'a Value> {
    lines.iter().filter(|line| line["kind"] == kind).collect()
}
