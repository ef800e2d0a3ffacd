//! The guards, which run as the brokers' user with the capabilities of their systemd unit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use klamm_harness::Process;

use crate::cluster::Cluster;
use crate::sandbox::{self, SUITE_DIR, USER};

/// The default of `--timeout`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// The log messages of the three actions.
pub(crate) const FENCE: &str = "fencing the broker";
pub(crate) const RESET: &str = "resetting the broker's connections";
pub(crate) const PAUSE: &str = "paused the broker";

#[derive(Default)]
pub(crate) struct Guards(BTreeMap<u32, Guard>);

struct Guard {
    process: Process,
    log: PathBuf,
    /// The length of the log at the last [`Guards::take_log`].
    taken: usize,
}

impl Guards {
    /// Starts the missing guards, and waits until those of the running brokers are armed.
    pub(crate) fn arm(&mut self, cluster: &mut Cluster) {
        for id in cluster.brokers() {
            if !self.0.contains_key(&id) {
                self.start(cluster, id, &cluster.node_dir(id));
            }
        }
        for id in cluster.running_brokers() {
            let (guard, pid) = (self.0.get_mut(&id).unwrap(), cluster.pid(id));
            cluster.wait(&format!("guard {id} to arm"), |_| {
                let (log, exit) = (guard.read_log(), guard.process.0.try_wait().unwrap());
                assert_eq!(exit, None, "guard {id} has exited:\n{log}");
                let mut armed = log.lines().filter(|line| line.contains(": armed "));
                let is_armed = armed.any(|line| line.contains(&format!("pid={pid} ")));
                is_armed.then_some(()).ok_or(log)
            });
        }
    }

    pub(crate) fn start(&mut self, cluster: &Cluster, id: u32, log_dir: &Path) {
        let log = log_dir.join("guard.log");
        let mut command = unprivileged(&sandbox::share(klamm_harness::binary()));
        command.args(["guard", "--config"]);
        command.arg(cluster.node_dir(id).join("server.properties"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let guard = Guard {
            process: Process::spawn(command.stderr(File::create(&log).unwrap())),
            log,
            taken: 0,
        };
        self.0.insert(id, guard);
    }

    /// Stops a guard with SIGTERM, if it is running.
    pub(crate) fn stop(&mut self, cluster: &mut Cluster, id: u32) {
        if let Some(mut guard) = self.0.remove(&id) {
            guard.process.signal("TERM");
            let status = cluster.wait("a guard's exit", |_| guard.process.0.try_wait().unwrap());
            assert!(status.success(), "{status}:\n{}", guard.read_log());
        }
    }

    /// Sends SIGKILL to a guard, but not to its child processes.
    pub(crate) fn kill(&mut self, id: u32) -> Process {
        let mut process = self.0.remove(&id).unwrap().process;
        process.0.kill().unwrap();
        process
    }

    pub(crate) fn process(&self, id: u32) -> &Process {
        &self.0[&id].process
    }

    /// Returns the lines that the guards have logged since the last call.
    pub(crate) fn take_log(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, guard) in &mut self.0 {
            let log = guard.read_log();
            let new = log[guard.taken..].lines();
            lines.extend(new.map(|line| format!("guard {id}: {line}")));
            guard.taken = log.len();
        }
        lines
    }
}

impl Guard {
    fn read_log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

fn unprivileged(program: &Path) -> Command {
    let unit = format!("{SUITE_DIR}/../../../release/klamm-guard.service");
    let unit = fs::read_to_string(unit).unwrap().to_lowercase();
    let mut lines = unit.lines();
    let names = lines.find_map(|line| line.strip_prefix("ambientcapabilities="));
    let names = names.unwrap().replace("cap_", "+").replace(' ', ",");
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "--regid"].map(|flag| format!("{flag}={USER}")));
    let sets = ["--inh-caps", "--ambient-caps", "--bounding-set"];
    command.args(sets.map(|flag| format!("{flag}=-all,{names}")));
    command.args(["--clear-groups", "--no-new-privs"]);
    command.arg(program);
    command
}
