//! Slow and hung disks, simulated by a library that klamm's and Apache Kafka's nodes preload.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::{Nodes, Spec};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/stall.c");
const LIBRARY: &str = "libstall.so";
const FSYNC_ONLY: &str = "KLAMM_STALL_FSYNC_ONLY";
const READS_OF: &str = "KLAMM_STALL_READS_OF";

impl Spec {
    /// Enables [`Nodes::stall_disk`] and [`Nodes::slow_disk`]. This needs a C compiler, and adds a
    /// system call to each write.
    #[must_use]
    pub fn stallable_disks(mut self) -> Self {
        self.stallable_disks = true;
        self
    }

    /// Like [`Spec::stallable_disks`], but only fsyncs wait, as on a disk behind a page cache.
    #[must_use]
    pub fn stallable_fsyncs(mut self) -> Self {
        self.environment.push((FSYNC_ONLY, "1".into()));
        self.stallable_disks()
    }

    /// Like [`Spec::stallable_disks`], but only Apache Kafka's reads of this topic wait.
    #[must_use]
    pub fn stallable_reads_of(mut self, topic: &str) -> Self {
        self.environment.push((READS_OF, topic.into()));
        self.stallable_disks()
    }
}

impl Nodes {
    /// Blocks every write and fsync to a node's log directories.
    ///
    /// # Panics
    /// If the cluster was started without [`Spec::stallable_disks`].
    pub fn stall_disk(&self, id: u32) {
        assert!(self.spec.stallable_disks, "use Spec::stallable_disks");
        std::fs::write(flag(self.dir(), id), "").expect("the temporary directory is writable");
    }

    /// Delays every write and fsync to a node's log directories.
    ///
    /// # Panics
    /// If the cluster was started without [`Spec::stallable_disks`].
    pub fn slow_disk(&self, id: u32, delay: Duration) {
        assert!(self.spec.stallable_disks, "use Spec::stallable_disks");
        set_delay(self.dir(), id, delay);
    }

    /// Lets a stalled or slow disk work normally again.
    ///
    /// # Panics
    /// If the disk is neither stalled nor slow.
    pub fn resume_disk(&self, id: u32) {
        std::fs::remove_file(flag(self.dir(), id)).expect("the disk is stalled or slow");
    }
}

/// Compiles the library into the cluster's directory.
pub(crate) fn compile(cluster_dir: &Path) {
    let output = Command::new("cc")
        .args(["-std=c23", "-shared", "-fPIC", SOURCE, "-ldl", "-o"])
        .arg(cluster_dir.join(LIBRARY))
        .output()
        .unwrap_or_else(|error| panic!("failed to run cc: {error}"));
    assert!(output.status.success(), "cc {SOURCE}: {output:?}");
}

/// Returns the environment variables that load the library into a node.
pub(crate) fn environment(cluster_dir: &Path, id: u32) -> Vec<(&'static str, OsString)> {
    // The library compares the prefix with resolved paths.
    let cluster_dir = cluster_dir.canonicalize().expect("the directory exists");
    let prefix = cluster_dir.join(format!("node-{id}/data"));
    vec![
        ("LD_PRELOAD", cluster_dir.join(LIBRARY).into()),
        ("KLAMM_STALL_FLAG", flag(&cluster_dir, id).into()),
        ("KLAMM_STALL_PREFIX", prefix.into()),
    ]
}

fn set_delay(cluster_dir: &Path, id: u32, delay: Duration) {
    let written = std::fs::write(flag(cluster_dir, id), delay.as_micros().to_string());
    written.expect("the temporary directory is writable");
}

fn flag(cluster_dir: &Path, id: u32) -> PathBuf {
    cluster_dir.join(format!("node-{id}/disk-stalled"))
}

#[cfg(test)]
mod tests {
    use std::process::Child;
    use std::time::Instant;

    use klamm_testkit::eventually_blocking;

    use super::*;

    const WRITE: &str = "syswrite F, 'x'";
    /// A system call that libc's wrapper does not see, as klamm's log makes it.
    const RAW_PWRITEV: &str = "require 'syscall.ph'; \
        syscall SYS_pwritev(), fileno F, $v = pack('pQ', $x = 'x', 1), 1, 0, 0";

    /// Starts a process that writes one byte to a log file and then one to a segment.
    fn start_writer(cluster_dir: &Path, write: &str) -> Child {
        Command::new("perl")
            .args(["-e", &format!("for (@ARGV) {{ open F, '>', $_; {write} }}")])
            .args(["server.log", "data/segment"])
            .current_dir(cluster_dir.join("node-1"))
            .envs(environment(cluster_dir, 1))
            .spawn()
            .expect("perl should start")
    }

    #[test]
    fn slow_disk_delays_a_write() {
        let dir = tempfile::tempdir().expect("a temporary directory should be created");
        let data = dir.path().join("node-1/data");
        std::fs::create_dir_all(&data).expect("the log directory should be created");
        let delay = Duration::from_millis(1_200);
        compile(dir.path());
        set_delay(dir.path(), 1, delay);
        let start = Instant::now();
        let mut writer = start_writer(dir.path(), WRITE);
        assert!(writer.wait().is_ok_and(|status| status.success()));
        assert!(start.elapsed() >= delay);
        let segment = std::fs::read(data.join("segment"));
        assert_eq!(segment.expect("the segment should be readable"), b"x");
    }

    #[test]
    fn stall_blocks_only_writes_to_log_directories() {
        assert_stalled_only_in_log_directory(WRITE);
    }

    #[test]
    fn stall_blocks_a_raw_pwritev_system_call() {
        assert_stalled_only_in_log_directory(RAW_PWRITEV);
    }

    fn assert_stalled_only_in_log_directory(write: &str) {
        let dir = tempfile::tempdir().expect("a temporary directory should be created");
        let node = dir.path().join("node-1");
        std::fs::create_dir_all(node.join("data")).expect("the log directory should be created");
        compile(dir.path());
        std::fs::write(flag(dir.path(), 1), "").expect("the stall flag file should be created");
        let mut writer = start_writer(dir.path(), write);
        let size = |name| node.join(name).metadata().ok().map(|file| file.len());
        eventually_blocking("the segment", || size("data/segment"));
        assert_eq!(
            [size("server.log"), size("data/segment")],
            [Some(1), Some(0)]
        );

        std::fs::remove_file(flag(dir.path(), 1)).expect("the stall flag file should be removed");
        assert!(writer.wait().is_ok_and(|status| status.success()));
        assert_eq!(size("data/segment"), Some(1));
    }
}
