use std::ffi::OsString;
use std::fmt;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

pub(crate) use rustix::process::Signal;

const KLAMM: &str = env!("CARGO_BIN_EXE_klamm");

/// The exit code and output of a klamm process.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    /// Returns stdout, stderr and the exit code for a snapshot, with the port replaced.
    pub(crate) fn shown(&self, port: u16) -> String {
        self.to_string().replace(&format!(":{port}"), ":PORT")
    }
}

impl fmt::Display for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self
            .code
            .map_or("a signal".to_owned(), |code| code.to_string());
        write!(
            f,
            "{}--- stderr\n{}--- exit {code}\n",
            self.stdout, self.stderr
        )
    }
}

/// Starts klamm without a terminal.
pub(crate) fn start(words: &str) -> Child {
    start_in(words, &std::env::temp_dir())
}

/// Like [`start`], with `TMPDIR` set to `temporary`.
pub(crate) fn start_in(words: &str, temporary: &Path) -> Child {
    let mut command = isolated(KLAMM);
    command.env("TMPDIR", temporary);
    spawn(&mut command, words)
}

/// Like [`start`], under a `ulimit` such as `-n 256`. A write beyond the `-f` limit fails, which
/// simulates a full disk.
pub(crate) fn start_within(limit: &str, words: &str) -> Child {
    let limited = format!("trap '' XFSZ; ulimit {limit} && exec \"$0\" \"$@\"");
    let mut shell = isolated("sh");
    shell.args(["-c", &limited, KLAMM]);
    spawn(&mut shell, words)
}

/// Starts klamm in a working directory, with `NAME=VALUE` environment variables.
pub(crate) fn start_with_env(words: &str, directory: &Path, variables: &[String]) -> Child {
    let mut env = isolated("env");
    env.current_dir(directory).args(variables).arg(KLAMM);
    spawn(&mut env, words)
}

/// The variables that klamm inherits from the tests. Others could change its output or its cluster.
pub(super) fn inherited_variables() -> impl Iterator<Item = (OsString, OsString)> {
    const PREFIXES: [&str; 7] = [
        "DYLD_",
        "FAKETIME",
        "LD_",
        "OPENSSL_",
        "PATH",
        "RUST_BACKTRACE",
        "TMPDIR",
    ];
    let inherited = std::env::vars_os().filter(|(name, _)| {
        let name = name.to_string_lossy();
        PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    });

    // klamm keeps plans and journals in the home directory.
    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join("home");
    inherited.chain([("HOME".into(), home.into())])
}

fn isolated(program: &str) -> Command {
    // Parallel tests hold the pipes of many processes.
    klamm_server::raise_limit();

    let mut command = Command::new(program);
    command.env_clear().envs(inherited_variables());
    command
}

/// Splits `words` at whitespace, so they must not contain the checkout's path, which may have some.
fn spawn(command: &mut Command, words: &str) -> Child {
    command
        .args(words.split_whitespace())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("failed to start klamm")
}

/// Runs klamm until it exits.
pub(crate) async fn klamm(words: &str) -> Finished {
    klamm_with_input(words, "").await
}

/// Runs klamm with `input` on stdin until it exits.
pub(crate) async fn klamm_with_input(words: &str, input: &str) -> Finished {
    let mut child = start(words);
    let mut stdin = child.stdin.take().expect("stdin should be piped");
    // A command that does not read stdin may already have exited.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    finish(child).await
}

pub(crate) async fn finish(child: Child) -> Finished {
    let output = child.wait_with_output().await.expect("klamm should exit");
    Finished {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).expect("klamm's stdout should be UTF-8"),
        stderr: String::from_utf8(output.stderr).expect("klamm's stderr should be UTF-8"),
    }
}

/// Sends SIGINT, like Ctrl-C.
pub(crate) fn interrupt(child: &Child) {
    signal(child, Signal::INT);
}

/// Sends a signal directly, because some machines have no `kill` command.
pub(crate) fn signal(child: &Child, signal: Signal) {
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    let id = id
        .and_then(Pid::from_raw)
        .expect("klamm process should still be running");
    kill_process(id, signal).expect("failed to send the signal to klamm");
}

/// The path of a file that is deleted when this is dropped.
pub(crate) struct TempFile {
    path: PathBuf,
    dir: TempDir,
}

impl TempFile {
    /// Replaces the file's directory with `DIR`, for a snapshot.
    pub(crate) fn hide_dir(&self, text: &str) -> String {
        text.replace(&*self.dir.path().to_string_lossy(), "DIR")
    }
}

impl Deref for TempFile {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// Writes a file in a new temporary directory.
pub(crate) fn file(name: &str, text: &str) -> TempFile {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let path = dir.path().join(name);
    std::fs::write(&path, text).expect("failed to write the temporary file");
    TempFile { path, dir }
}
