//! Runs the commands under test.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use klamm_harness::Nodes;
use serde_json::Value;

use super::{BROKERS, Implementation, Options};

/// A `klamm` binary, and how it connects.
pub(super) struct Tool {
    binary: PathBuf,
    dir: PathBuf,
    connection: String,
    uses_zookeeper: bool,
}

/// A finished command.
pub(super) struct Run {
    arguments: String,
    status: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Tool {
    /// Bootstraps from one broker: as a super user, or over SASL as the user with limited ACLs.
    pub(super) fn new(options: &Options, nodes: &Nodes, broker: u32, is_limited: bool) -> Self {
        let binary = options.tool.as_deref();
        let binary = binary.unwrap_or(klamm_harness::binary()).canonicalize();
        let connection = match is_limited {
            true => format!("{} --command-config client.properties", nodes.sasl(broker)),
            false => nodes.broker(broker),
        };
        Self {
            binary: binary.expect("the tool exists"),
            dir: nodes.dir().to_owned(),
            connection: format!("--bootstrap-server {connection}"),
            uses_zookeeper: options.nodes == Implementation::ZooKeeper,
        }
    }

    /// Returns the arguments of a recovery. In ZooKeeper mode, klamm can verify no broker's stop.
    pub(super) fn recover(&self, arguments: &str) -> String {
        let mut command = format!("recover {arguments}");
        if self.uses_zookeeper {
            for id in BROKERS {
                command += &format!(" --force-broker {id}");
            }
        }
        command
    }

    /// Runs a command with JSON output, and kills it after five minutes.
    pub(super) fn run(&self, arguments: &str) -> Run {
        let arguments = format!("{arguments} --output json {}", self.connection);
        let mut command = Command::new("timeout");
        command.args(["--signal=KILL", "300"]).arg(&self.binary);
        command.args(arguments.split(' ')).current_dir(&self.dir);
        // The journal of `recover` belongs with the cluster's files.
        command.env("XDG_STATE_HOME", &self.dir);
        let output = command.output().expect("failed to run the tool");
        Run {
            arguments,
            status: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

impl Run {
    pub(super) fn succeeded(&self) -> bool {
        self.status == Some(0)
    }

    /// Whether the command panicked, hung or rejected its arguments.
    pub(super) fn crashed(&self) -> bool {
        !matches!(self.status, Some(0 | 1))
    }

    /// Returns the report, if the command printed one.
    pub(super) fn json(&self) -> Option<Value> {
        serde_json::from_str(&self.stdout).ok()
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stdout, stderr) = (self.stdout.trim(), self.stderr.trim());
        write!(f, "`klamm {}` exited with ", self.arguments)?;
        match self.status {
            Some(status) => write!(f, "{status}: {stdout} {stderr}"),
            None => write!(f, "a signal: {stdout} {stderr}"),
        }
    }
}
