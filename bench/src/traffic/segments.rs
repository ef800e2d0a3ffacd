//! Adds up the segment files of a replica.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use crate::Result;

/// All segments that a replica has ever had, provided that the broker keeps the deleted files.
pub(super) struct Segments {
    pub(super) bytes: u64,
    /// The number of segments that retention has deleted.
    pub(super) deleted: usize,
}

impl Segments {
    pub(super) fn scan(dir: &Path) -> Result<Self> {
        // A deletion renames the file, which one listing can then miss, or show under both names.
        let mut segments = BTreeMap::new();
        for entry in fs::read_dir(dir)?.chain(fs::read_dir(dir)?) {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some((base_offset, suffix)) = name.split_once(".log") else {
                continue;
            };

            let bytes = match entry.metadata() {
                Ok(metadata) => metadata.len(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error.into()),
            };
            segments.insert(base_offset.to_owned(), (bytes, suffix == ".deleted"));
        }

        Ok(Self {
            bytes: segments.values().map(|(bytes, _)| bytes).sum(),
            deleted: segments.values().filter(|(_, is_gone)| *is_gone).count(),
        })
    }
}
