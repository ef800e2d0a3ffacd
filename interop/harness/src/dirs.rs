//! The nodes' log directories.

use std::path::{Path, PathBuf};

use crate::{Nodes, Spec};

impl Spec {
    /// Gives a broker a second log directory.
    #[must_use]
    pub fn second_dir(mut self, broker: u32) -> Self {
        self.second_dirs.push(broker);
        self
    }

    /// Moves the brokers' metadata logs out of their log directories, so that a broker with a
    /// stalled disk still fetches metadata.
    #[must_use]
    pub fn separate_metadata_dir(mut self) -> Self {
        self.separate_metadata_dir = true;
        self
    }

    /// Kafka's `log.dirs` for a node whose files are in `dir`.
    pub(crate) fn log_dirs(&self, id: u32, dir: &Path) -> String {
        let dirs = self.data_dirs(id, dir).into_iter();
        let dirs: Vec<String> = dirs.map(|dir| dir.display().to_string()).collect();
        dirs.join(",")
    }

    pub(crate) fn data_dirs(&self, id: u32, dir: &Path) -> Vec<PathBuf> {
        let second = self.second_dirs.contains(&id).then_some("data-2");
        let names = std::iter::once("data").chain(second);
        names.map(|name| dir.join(name)).collect()
    }
}

impl Nodes {
    /// The path of a node's properties file.
    pub fn config_file(&self, id: u32) -> PathBuf {
        self.dir().join(format!("node-{id}/server.properties"))
    }

    /// A node's log directory. If it has two, this is the first, which holds the metadata log.
    pub fn data_dir(&self, id: u32) -> PathBuf {
        self.data_dirs(id).swap_remove(0)
    }

    /// All log directories of a node.
    pub fn data_dirs(&self, id: u32) -> Vec<PathBuf> {
        let dir = self.dir().join(format!("node-{id}"));
        self.spec.data_dirs(id, &dir)
    }
}

/// The id of a log directory, from its `meta.properties`.
///
/// # Panics
/// If the directory has no id.
pub fn directory_id(dir: &Path) -> String {
    let text = std::fs::read_to_string(dir.join("meta.properties"));
    let text = text.expect("the directory is formatted");
    let mut lines = text.lines();
    let id = lines.find_map(|line| line.strip_prefix("directory.id="));
    id.expect("a directory has an id").to_owned()
}
