//! Where nodes keep their data.

use std::path::{Path, PathBuf};

use crate::{Nodes, Spec};

impl Spec {
    /// Gives a broker a second log directory.
    #[must_use]
    pub fn second_dir(mut self, broker: u32) -> Self {
        self.second_dirs.push(broker);
        self
    }

    /// Kafka's `log.dirs` for a node whose files are in `dir`.
    pub(crate) fn log_dirs(&self, id: u32, dir: &Path) -> String {
        let dirs = self.data_dirs(id, dir).into_iter();
        let dirs: Vec<String> = dirs.map(|dir| dir.display().to_string()).collect();
        dirs.join(",")
    }

    fn data_dirs(&self, id: u32, dir: &Path) -> Vec<PathBuf> {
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

    /// The directory in which a node has the directories of its partitions; of two the first, which
    /// has the metadata.
    pub fn data_dir(&self, id: u32) -> PathBuf {
        self.data_dirs(id).swap_remove(0)
    }

    /// All of them.
    pub fn data_dirs(&self, id: u32) -> Vec<PathBuf> {
        let dir = self.dir().join(format!("node-{id}"));
        self.spec.data_dirs(id, &dir)
    }
}

/// The id that a node has given to one of them, from its `meta.properties`.
///
/// # Panics
/// If there is none.
pub fn directory_id(dir: &Path) -> String {
    let text = std::fs::read_to_string(dir.join("meta.properties"));
    let text = text.expect("a node has written it");
    let mut lines = text.lines();
    let id = lines.find_map(|line| line.strip_prefix("directory.id="));
    id.expect("a directory has an id").to_owned()
}
