use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::Process;

/// Three brokers and their controller in one `klamm up` process, which is shut down on drop.
#[derive(Debug)]
pub struct Up {
    /// The brokers' addresses, separated by commas.
    pub bootstrap: String,
    dir: PathBuf,
    process: Process,
}

impl Up {
    /// Starts `klamm up` on free ports with additional arguments, and waits until it is ready.
    ///
    /// # Panics
    /// If it fails to start.
    pub fn start(binary: &Path, args: &[&str]) -> Self {
        let mut command = Process::command(binary);
        command.args(["up", "--port", "0", "--output", "json"]);
        command.args(args);
        let mut process = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()));
        let stdout = process.0.stdout.take().expect("stdout is piped");
        let line = BufReader::new(stdout).lines().next().and_then(Result::ok);
        let ready = crate::java::parse(&line.expect("klamm up prints a line when it is ready"));
        let text = |name: &str| ready[name].as_str().expect(name).to_owned();
        Self {
            bootstrap: text("bootstrap_servers"),
            dir: text("dir").into(),
            process,
        }
    }

    /// Returns the directory of a partition, such as `orders-0`, on a broker.
    pub fn partition_dir(&self, broker: i32, partition: &str) -> PathBuf {
        self.dir.join(format!("broker-{broker}")).join(partition)
    }

    /// Returns the process id.
    pub fn process_id(&self) -> u32 {
        self.process.0.id()
    }

    /// Returns whether the process has not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.exit_status().is_none()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // A graceful shutdown removes the temporary data directory.
        if self.is_running() {
            self.process.signal("TERM");
            self.process.wait_for_exit();
        }
    }
}
