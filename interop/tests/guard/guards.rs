//! The guards, which run as the brokers' user with the capabilities of their systemd unit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use klamm_harness::Process;

use crate::cluster::Cluster;
use crate::sandbox::{self, SUITE_DIR, USER, host};

/// The default of `--timeout`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// The log messages of the three actions.
pub(crate) const FENCE: &str = "fencing the broker";
pub(crate) const RESET: &str = "resetting the broker's connections";
pub(crate) const PAUSE: &str = "paused the broker";

const METRICS_PORT: u16 = 9102;
/// Those of a container's default capabilities that matter, and those that the guide adds.
const SIDECAR_CAPABILITIES: &str = "+chown,+dac_override,+kill,+net_admin,+ipc_lock,+sys_ptrace";

#[derive(Default)]
pub(crate) struct Guards {
    running: BTreeMap<u32, Guard>,
    pub(crate) placement: Placement,
}

/// How the guards are started.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Placement {
    #[default]
    Unit,
    /// The unit with `User=root`.
    RootUnit,
    /// The unit, with the binary on the broker's disk.
    OnDisk,
    /// In the broker's own PID namespace.
    InContainer,
    /// The container of the guide, in a PID namespace that outlives the broker.
    Sidecar,
}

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
            if !self.running.contains_key(&id) {
                self.start(cluster, id, &cluster.node_dir(id));
            }
        }
        for id in cluster.running_brokers() {
            let (guard, pid) = (self.running.get_mut(&id).unwrap(), cluster.pid(id));
            let pid = if self.placement == Placement::InContainer {
                1
            } else {
                pid
            };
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
        let mut command = self.placement.command(cluster, id);
        command.arg(format!("--metrics-address={}:{METRICS_PORT}", host(id)));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let guard = Guard {
            process: Process::spawn(command.stderr(File::create(&log).unwrap())),
            log,
            taken: 0,
        };
        self.running.insert(id, guard);
    }

    /// Stops a guard with SIGTERM, if it is running.
    pub(crate) fn stop(&mut self, cluster: &mut Cluster, id: u32) {
        if let Some(mut guard) = self.running.remove(&id) {
            match self.placement {
                Placement::InContainer => {
                    sandbox::signal(sandbox::only_child(guard.process.0.id()), "TERM")
                }
                _ => guard.process.signal("TERM"),
            }
            let status = cluster.wait("a guard's exit", |_| guard.process.0.try_wait().unwrap());
            assert!(status.success(), "{status}:\n{}", guard.read_log());
        }
    }

    /// Sends SIGKILL to a guard, but not to its child processes.
    pub(crate) fn kill(&mut self, id: u32) -> Process {
        let mut process = self.running.remove(&id).unwrap().process;
        process.0.kill().unwrap();
        process
    }

    pub(crate) fn process(&self, id: u32) -> &Process {
        &self.running[&id].process
    }

    /// Returns the lines that the guards have logged since the last call.
    pub(crate) fn take_log(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, guard) in &mut self.running {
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

impl Placement {
    /// The command line of a broker's guard.
    pub(crate) fn command(self, cluster: &Cluster, id: u32) -> Command {
        let [ambient, bounding] =
            ["ambientcapabilities=", "capabilityboundingset="].map(capabilities);
        let root = format!(
            "setpriv --no-new-privs --bounding-set=-all,{bounding} \
             --inh-caps=-all,{ambient} --ambient-caps=-all,{ambient}"
        );
        let user = format!("{root} --reuid={USER} --regid={USER} --clear-groups");
        let line = match self {
            Self::Unit | Self::OnDisk => user,
            Self::RootUnit => root,
            Self::InContainer => format!("nsenter --pid --mount -t {} {user}", cluster.pid(id)),
            Self::Sidecar => {
                format!("unshare --mount setpriv --bounding-set=-all,{SIDECAR_CAPABILITIES}")
            }
        };
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap());
        command.args(words).arg(match self {
            Self::OnDisk => cluster.disk(id).path().join("klamm"),
            _ => sandbox::share(klamm_harness::binary()),
        });
        command.args(["guard", "--config"]);
        command.arg(cluster.node_dir(id).join("server.properties"));
        command
    }
}

/// The metrics of a broker's guard.
pub(crate) fn metrics(id: u32) -> String {
    let mut stream = TcpStream::connect((host(id), METRICS_PORT)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    read_to_string(stream).unwrap()
}

/// A setting of the shipped unit, in the syntax of `setpriv`.
fn capabilities(prefix: &str) -> String {
    let unit = format!("{SUITE_DIR}/../../../release/klamm-guard.service");
    let unit = fs::read_to_string(unit).unwrap().to_lowercase();
    let names = unit.lines().find_map(|line| line.strip_prefix(prefix));
    names.unwrap().replace("cap_", "+").replace(' ', ",")
}
