//! A small file system that a test can fill.

use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::{Node, Nodes, Process, Spec};

const WRITABLE: &str = "the volume is writable";
const SIZE: usize = 32 << 20;

/// A tmpfs that holds one node's first log directory. Any other directory gets one too. They are
/// mounted in a private namespace, so they need no privileges and disappear with the cluster. Only
/// the node can open its [`Nodes::data_dirs`].
#[derive(Debug)]
pub struct Volume {
    /// Keeps the namespace while the node is stopped.
    _holder: Process,
    /// A file beside the log directory, as this process reaches it.
    filler: PathBuf,
}

impl Spec {
    /// Puts the log directory of an Apache Kafka node on [`Nodes::volume`]. This needs user
    /// namespaces.
    #[must_use]
    pub fn small_volume(mut self, id: u32) -> Self {
        self.small_volume = Some(id);
        self
    }
}

impl Nodes {
    /// The volume of [`Spec::small_volume`].
    ///
    /// # Panics
    /// If the cluster was started without one.
    pub fn volume(&self) -> &Volume {
        self.volume.as_ref().expect("use Spec::small_volume")
    }
}

impl Volume {
    /// Mounts a volume for each of the `data_dirs`, and makes `node` start in its namespace.
    pub(crate) fn mount_for(node: &mut Node, data_dirs: &[PathBuf]) -> Self {
        let mut mount_points = Vec::new();
        for dir in data_dirs {
            let mount_point = dir.with_extension("volume");
            fs::create_dir(&mount_point).expect(WRITABLE);
            symlink(mount_point.join("data"), dir).expect(WRITABLE);
            mount_points.push(mount_point);
        }

        let script = format!(
            r#"for dir; do mount -t tmpfs -o size={SIZE} volume "$dir" && mkdir "$dir/data" || exit
            done; echo; exec cat"#
        );
        let mut holder = Process::spawn(
            Command::new("unshare")
                .args(["--map-root-user", "--mount", "sh", "-c", &script, "sh"])
                .args(&mount_points)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped()),
        );
        let stdout = holder.0.stdout.as_mut().expect("stdout is piped");
        let is_mounted = BufReader::new(stdout).lines().next().is_some();
        assert!(is_mounted, "failed to mount a tmpfs in a user namespace");

        let holder_id = holder.0.id();
        let enter = format!("nsenter --target {holder_id} --user --mount --preserve-credentials");
        node.launch.wrapper = enter.split(' ').map(String::from).collect();
        Self {
            _holder: holder,
            filler: format!("/proc/{holder_id}/root{}/filler", mount_points[0].display()).into(),
        }
    }

    /// Adds up to this share of the volume to a file outside the log directory.
    ///
    /// # Panics
    /// If the write fails for another reason than a full volume.
    pub fn fill(&self, percent: usize) {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.filler);
        let written = file
            .expect(WRITABLE)
            .write_all(&vec![0; SIZE * percent / 100]);
        if let Err(error) = written {
            assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
        }
    }

    /// Deletes the file that [`Self::fill`] has written.
    ///
    /// # Panics
    /// If there is none.
    pub fn free(&self) {
        fs::remove_file(&self.filler).expect("the volume has been filled");
    }
}
