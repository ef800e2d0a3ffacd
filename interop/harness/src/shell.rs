//! Runs command lines as an operator does, on a host without earlier files.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use tempfile::TempDir;

use crate::java::Java;
use crate::{Nodes, Process, binary};

const WRITABLE: &str = "the temporary directory is writable";
const TOOLS: [(&str, &str); 3] = [
    ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
    (
        "kafka-delete-records.sh",
        "org.apache.kafka.tools.DeleteRecordsCommand",
    ),
    (
        "kafka-reassign-partitions.sh",
        "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    ),
];

/// A shell that has klamm and Apache Kafka's tools on its path. It logs each command's output.
#[derive(Debug)]
pub struct Shell {
    bootstrap: String,
    /// The working directory, which also has the programs.
    dir: TempDir,
}

impl Shell {
    /// Creates a working directory for the commands against `nodes`.
    pub fn new(nodes: &Nodes) -> Self {
        let dir = TempDir::new().expect(WRITABLE);
        let klamm = binary().canonicalize().expect("klamm has been built");
        symlink(klamm, dir.path().join("klamm")).expect(WRITABLE);

        let classpath = Java::prepared().classpath();
        for (name, class) in TOOLS {
            let script = dir.path().join(name);
            let text = format!("#!/bin/sh\nexec java -cp '{classpath}' {class} \"$@\"\n");
            fs::write(&script, text).expect(WRITABLE);
            fs::set_permissions(script, Permissions::from_mode(0o755)).expect(WRITABLE);
        }

        Self {
            bootstrap: nodes.bootstrap(),
            dir,
        }
    }

    /// Returns the working directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs a command line, and returns its output.
    ///
    /// # Panics
    /// If it exits with another `status`.
    pub fn run(&self, line: &str, status: i32) -> String {
        self.run_with(line, Some(status), |_| {})
    }

    /// Like [`Self::run`], and passes each line of the output to `on_output` at once. Without a
    /// `status`, the command may end in any way.
    ///
    /// # Panics
    /// If it exits with another `status`.
    #[allow(clippy::print_stdout, reason = "the log of a test shows its commands")]
    pub fn run_with(
        &self,
        line: &str,
        status: Option<i32>,
        mut on_output: impl FnMut(&str),
    ) -> String {
        println!("$ {line}");
        let path = std::env::var("PATH").expect("PATH is set");
        let mut command = Process::command("sh");
        command
            .args(["-c", &format!("exec 2>&1; exec {line}")])
            .current_dir(self.dir())
            .env("PATH", format!("{}:{path}", self.dir().display()))
            .env("XDG_STATE_HOME", self.dir().join("state"))
            .env("KLAMM_BOOTSTRAP_SERVER", &self.bootstrap)
            .stdin(Stdio::null())
            .stdout(Stdio::piped());

        let started = Instant::now();
        let mut process = Process::spawn(&mut command);
        let stdout = process.0.stdout.take().expect("stdout is piped");
        let mut text = String::new();
        for output in BufReader::new(stdout).lines() {
            let output = output.expect("the output is UTF-8");
            println!("  {output}");
            on_output(&output);
            text += &output;
            text.push('\n');
        }

        let exit = process.0.wait().expect("the shell has started");
        println!("  ({exit} after {:.1?})", started.elapsed());
        assert!(status.is_none() || exit.code() == status, "{line}\n{text}");
        text
    }
}

/// Returns the first command in `output` that begins with `start`.
///
/// # Panics
/// If there is none.
pub fn printed<'a>(output: &'a str, start: &str) -> &'a str {
    let mut lines = output.lines().map(str::trim);
    let line = lines.find(|line| line.starts_with(start));
    line.unwrap_or_else(|| panic!("no command begins with {start:?}\n{output}"))
}
