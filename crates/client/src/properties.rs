//! Loads Kafka properties files from disk and resolves their config providers.

pub(crate) mod librdkafka;

use std::fs::File;
use std::io::{self};
use std::path::{Path, PathBuf};

pub use klamm_config::Properties;
use klamm_config::{Lookup, PropertiesError, decode_commented, read_limited};

/// Size limit of a properties file, and of each file that a config provider reads.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// A properties file could not be loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The file is unreadable, larger than 4 MiB, or not text.
    #[error("failed to read {}: {cause}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// The file has a syntax error.
    #[error(transparent)]
    Syntax(#[from] PropertiesError),
    /// A line of a file for librdkafka is not in kcat's syntax.
    #[error("{file}:{line}: expected KEY=VALUE, because {key} makes this a file for librdkafka")]
    #[non_exhaustive]
    LibrdkafkaSyntax {
        /// The file.
        file: String,
        /// The line; the first is 1.
        line: usize,
        /// A key in the file that only librdkafka has.
        key: String,
    },
}

/// Reads a properties file and [resolves](Properties::resolve) its config provider references
/// against the process environment and the file system. This function blocks.
pub fn load(path: impl AsRef<Path>) -> Result<Properties, LoadError> {
    load_with_overrides(path, &[])
}

/// Like [`load`], for a client's file. It reads a file for librdkafka as kcat does, and
/// `metadata.broker.list` as `bootstrap.servers`.
pub fn load_client(path: impl AsRef<Path>) -> Result<Properties, LoadError> {
    let path = path.as_ref();
    let properties = librdkafka::parse(&path.display().to_string(), &read(path)?)?;
    Ok(properties.resolve(&System))
}

/// Like [`load`], but applies the key-value pairs in `overrides` on top of the file. Config
/// provider references in the overrides are resolved too.
pub fn load_with_overrides(
    path: impl AsRef<Path>,
    overrides: &[(String, String)],
) -> Result<Properties, LoadError> {
    let path = path.as_ref();
    let mut properties = Properties::parse(&path.display().to_string(), &read(path)?)?;
    for (key, value) in overrides {
        properties.set(key, value);
    }
    Ok(properties.resolve(&System))
}

fn read(path: &Path) -> Result<String, LoadError> {
    System.read(path).map_err(|cause| LoadError::Read {
        path: path.to_owned(),
        cause,
    })
}

struct System;

impl Lookup for System {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        let bytes = read_limited(File::open(path)?, MAX_FILE_BYTES)?;
        decode_commented(&bytes)
            .map(String::from)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        path.canonicalize()
    }
}
