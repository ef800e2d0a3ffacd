//! Faults of a node, and their repair.

use std::thread;

use crate::cluster::Cluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Sigstop,
    FrozenFileSystem,
    HungDevice,
}

/// The faults in progress.
#[derive(Default)]
pub(crate) struct Faults {
    active: Vec<(u32, Fault)>,
}

impl Faults {
    pub(crate) fn inject(&mut self, cluster: &mut Cluster, fault: Fault, nodes: &[u32]) {
        self.active.extend(nodes.iter().map(|&id| (id, fault)));
        for &id in nodes {
            match fault {
                Fault::Kill => cluster.node(id).kill(),
                Fault::Sigstop => cluster.node(id).signal("STOP"),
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
                Fault::Sigstop => cluster.node(id).signal("CONT"),
                Fault::FrozenFileSystem | Fault::HungDevice => cluster.disk(id).thaw(),
            }
        }
    }

    pub(crate) fn repair_all(&mut self, cluster: &mut Cluster) {
        while let Some(&(id, _)) = self.active.first() {
            self.repair(cluster, id);
        }
    }
}
