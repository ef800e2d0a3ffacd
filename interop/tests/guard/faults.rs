//! Faults of a node, and their repair.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::thread;

use klamm_harness::Process;

use crate::cluster::Cluster;
use crate::sandbox;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Sigstop,
    /// The JVM stays at a safepoint, as in a long garbage collection.
    Safepoint,
    FrozenFileSystem,
    HungDevice,
    /// The process stops, and no packet reaches its host.
    LostHost,
}

/// The faults in progress.
#[derive(Default)]
pub(crate) struct Faults {
    active: Vec<(u32, Fault)>,
    /// The pipe that a heap dump waits for, and the `jcmd` that requested it.
    heap_dump: Option<(File, Process)>,
}

impl Faults {
    pub(crate) fn inject(&mut self, cluster: &mut Cluster, fault: Fault, nodes: &[u32]) {
        self.active.extend(nodes.iter().map(|&id| (id, fault)));
        for &id in nodes {
            match fault {
                Fault::Kill => cluster.node(id).kill(),
                Fault::Sigstop => sandbox::signal(cluster.pid(id), "STOP"),
                Fault::Safepoint => self.heap_dump = Some(start_heap_dump(cluster, id)),
                Fault::LostHost => {
                    sandbox::set_reachable(id, false);
                    cluster.node(id).signal("STOP");
                }
                Fault::FrozenFileSystem | Fault::HungDevice => {}
            }
        }
        let mounts = nodes.iter().filter_map(|&id| match fault {
            Fault::FrozenFileSystem => Some(&cluster.disk(id).file_system),
            Fault::HungDevice => Some(&cluster.disk(id).device),
            _ => None,
        });
        // Freezing takes a while, and the disks must stall together.
        thread::scope(|scope| {
            for mount in mounts {
                scope.spawn(|| mount.freeze());
            }
        });
    }

    /// Ends a node's faults. It does not resume a broker that a guard has paused.
    pub(crate) fn repair(&mut self, cluster: &mut Cluster, node: u32) {
        for (id, fault) in self.active.extract_if(.., |(id, _)| *id == node) {
            match fault {
                Fault::Kill => cluster.node(id).start(),
                Fault::Sigstop if cluster.node(id).process_id().is_none() => {}
                Fault::Sigstop => sandbox::signal(cluster.pid(id), "CONT"),
                Fault::Safepoint => self.heap_dump = None,
                Fault::FrozenFileSystem | Fault::HungDevice => cluster.disk(id).thaw(),
                Fault::LostHost => {
                    sandbox::set_reachable(id, true);
                    cluster.node(id).signal("CONT");
                }
            }
        }
    }

    pub(crate) fn repair_all(&mut self, cluster: &mut Cluster) {
        while let Some(&(id, _)) = self.active.first() {
            self.repair(cluster, id);
        }
    }
}

/// The JVM writes a heap dump at a safepoint, so a pipe that is never read keeps it there.
fn start_heap_dump(cluster: &mut Cluster, id: u32) -> (File, Process) {
    let (pid, path) = (cluster.pid(id), cluster.node_dir(id).join("heap-dump"));
    if !path.exists() {
        sandbox::output(Command::new("mkfifo").arg("--mode=666").arg(&path));
    }
    let pipe = File::options().read(true).write(true).open(&path).unwrap();
    let mut jcmd = Command::new("jcmd");
    jcmd.args([&pid.to_string(), "GC.heap_dump", "-all", "-overwrite"]);
    let jcmd = Process::spawn(jcmd.arg(&path).stdout(Stdio::null()));
    cluster.wait("the heap dump", |_| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        files.any(|file| file.path().read_link().is_ok_and(|target| target == path))
    });
    // A JVM that is killed leaves its attach socket behind.
    fs::remove_file(format!("/tmp/.java_pid{pid}")).unwrap();
    (pipe, jcmd)
}
